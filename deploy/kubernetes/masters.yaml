# More replicas are not more masters: add each one with `trimast master add`, see docs/changing-masters.md.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: trimast
  labels: {app.kubernetes.io/name: trimast, app.kubernetes.io/component: master}
spec:
  serviceName: trimast-masters
  replicas: 3
  # A new cluster begins when all masters run, so none may wait for another one to be ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: trimast, app.kubernetes.io/component: master}
  template:
    metadata:
      labels: {app.kubernetes.io/name: trimast, app.kubernetes.io/component: master}
    spec:
      # The variables of services begin with TRIMAST_ as well.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          # DoNotSchedule, if there are always enough nodes: masters that share one fail together.
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: trimast, app.kubernetes.io/component: master}
      containers:
        - name: master
          image: trimast
          args: [master, run]
          env:
            - name: TRIMAST_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: TRIMAST_CLUSTER, value: trimast}
            - {name: TRIMAST_SUPERVISOR, value: external}
            - {name: TRIMAST_HOST, value: 0.0.0.0}
            - {name: TRIMAST_BACKUP_DIR, value: /var/lib/trimast/backups}
            # Its certificate; the first one is in the secret.
            - {name: TRIMAST_IDENTITY, value: /var/lib/trimast/identity}
            - {name: TRIMAST_JOIN, value: /etc/trimast/masters/$(TRIMAST_ID)}
            # For `kubectl exec trimast-0 -- trimast tasks`.
            - {name: TRIMAST_MASTERS, value: "trimast-0.trimast-masters:5052,trimast-1.trimast-masters:5052,trimast-2.trimast-masters:5052"}
            - {name: TRIMAST_HOST_NAMES, value: "trimast.trimast,trimast.trimast.svc,trimast.trimast.svc.cluster.local"}
            - name: TRIMAST_PEERS
              value: "\
                trimast-0=trimast-0.trimast-masters:5053/trimast-0.trimast-masters:5052/trimast-0.trimast-masters:5050,\
                trimast-1=trimast-1.trimast-masters:5053/trimast-1.trimast-masters:5052/trimast-1.trimast-masters:5050,\
                trimast-2=trimast-2.trimast-masters:5053/trimast-2.trimast-masters:5052/trimast-2.trimast-masters:5050"
          ports:
            - {name: http, containerPort: 5050}
            - {name: grpc, containerPort: 5052}
            - {name: raft, containerPort: 5053}
          # An update waits for this before it restarts the next master.
          readinessProbe:
            httpGet: {path: /ready, port: http, scheme: HTTPS}
            periodSeconds: 2
          livenessProbe:
            httpGet: {path: /health, port: http, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Reading a large log takes its time.
          startupProbe:
            httpGet: {path: /health, port: http, scheme: HTTPS}
            periodSeconds: 2
            failureThreshold: 300
          resources:
            requests: {cpu: 500m, memory: 512Mi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /var/lib/trimast}
            - {name: masters, mountPath: /etc/trimast/masters, readOnly: true}
      volumes:
        - name: masters
          secret: {secretName: trimast-masters, defaultMode: 0440}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: 5Gi}}
---
# The names of the single masters. They find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: trimast-masters
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: trimast, app.kubernetes.io/component: master}
  ports:
    - {name: http, port: 5050}
    - {name: grpc, port: 5052}
    - {name: raft, port: 5053}
---
# For agents, frameworks and people: any master that is ready. It names the leader to them.
apiVersion: v1
kind: Service
metadata:
  name: trimast
spec:
  selector: {app.kubernetes.io/name: trimast, app.kubernetes.io/component: master}
  ports:
    - {name: http, port: 5050}
    - {name: grpc, port: 5052}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: trimast
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: trimast, app.kubernetes.io/component: master}

# An agent on each node. Tasks run in its container, so they end with it: OnDelete lets you choose when.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: trimast-agent
  labels: {app.kubernetes.io/name: trimast, app.kubernetes.io/component: agent}
spec:
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels: {app.kubernetes.io/name: trimast, app.kubernetes.io/component: agent}
  template:
    metadata:
      labels: {app.kubernetes.io/name: trimast, app.kubernetes.io/component: agent}
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      # The first process of the Pod reaps what tasks leave behind.
      shareProcessNamespace: true
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: agent
          image: trimast
          args: [agent, run]
          env:
            - {name: TRIMAST_MASTERS, value: "trimast:5052"}
            # Each Pod joins as a new agent, and gets its certificate from the masters.
            - {name: TRIMAST_IDENTITY, value: /var/lib/trimast/identity}
            - {name: TRIMAST_JOIN, value: /etc/trimast/agents/token}
            - name: TRIMAST_HOSTNAME
              valueFrom: {fieldRef: {fieldPath: status.podIP}}
            - {name: TRIMAST_HTTP_HOST, value: 0.0.0.0}
            # What tasks get: the limits below, less 256 MiB for the agent.
            - {name: TRIMAST_RESOURCES, value: "cpus:2;mem:3840;disk:10240"}
          ports:
            - {name: http, containerPort: 5051}
          readinessProbe:
            httpGet: {path: /ready, port: http, scheme: HTTPS}
            periodSeconds: 5
          livenessProbe:
            httpGet: {path: /health, port: http, scheme: HTTPS}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          resources:
            requests: {cpu: "2", memory: 4Gi, ephemeral-storage: 11Gi}
            limits: {cpu: "2", memory: 4Gi, ephemeral-storage: 11Gi}
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: work, mountPath: /var/lib/trimast}
            - {name: agents, mountPath: /etc/trimast/agents, readOnly: true}
      volumes:
        - {name: work, emptyDir: {sizeLimit: 11Gi}}
        - name: agents
          secret: {secretName: trimast-agents, defaultMode: 0440}

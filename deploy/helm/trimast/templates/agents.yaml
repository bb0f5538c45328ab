{{- $name := printf "%s-agent" .Release.Name }}
{{- $agents := .Values.agents }}
# The volume keeps the certificate and the id of an agent, and the Service keeps its host name.
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "trimast.metadata" (list . $name) | nindent 2 }}
spec:
  serviceName: {{ $name }}
  replicas: {{ int $agents.replicas }}
  podManagementPolicy: Parallel
  updateStrategy: {type: {{ $agents.updateStrategy }}}
  selector:
    matchLabels: {{- include "trimast.agents" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "trimast.agents" . | nindent 8 }}
    spec:
      {{- include "trimast.pod" (list . $agents) | nindent 6 }}
      automountServiceAccountToken: false
      # The agent gives its tasks up to 60 s, and then reports their exits.
      terminationGracePeriodSeconds: 90
      # Process 1 of the Pod reaps the processes that tasks leave behind.
      shareProcessNamespace: true
      topologySpreadConstraints:
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - topologyKey: {{ . }}
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "trimast.agents" $ | nindent 14 }}
        {{- end }}
      containers:
        - name: agent
          {{- include "trimast.image" . | nindent 10 }}
          # Tasks must reach their sandboxes, but must not change the volume, which may have mode 0777.
          command:
            - sh
            - -ec
            - |
              chown 0:0 /var/lib/trimast
              chmod 0711 /var/lib/trimast
              chmod 1777 /tmp
              exec trimast agent run
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - {name: TRIMAST_MOVED_FROM, value: anywhere}
            - {name: TRIMAST_HOSTNAME, value: "$(POD_NAME).{{ $name }}.{{ .Release.Namespace }}.svc"}
            - {name: TRIMAST_HTTP_HOST, value: 0.0.0.0}
            - {name: TRIMAST_MASTERS, value: "{{ .Release.Name }}.{{ .Release.Namespace }}.svc:5052"}
            - {name: TRIMAST_JOIN, value: /etc/trimast/token}
            - {name: TRIMAST_IDENTITY, value: /var/lib/trimast/identity}
            - {name: TRIMAST_RESOURCES, value: "cpus:{{ int $agents.cpus }};mem:{{ int $agents.memoryMiB }};disk:{{ int $agents.diskMiB }};ports:[31000-32000]"}
            # No task survives its Pod, so a new Pod may have any resources.
            - {name: TRIMAST_RECONFIGURATION, value: any}
            {{- with $agents.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: http, containerPort: 5051}
          {{- include "trimast.probes" . | nindent 10 }}
          resources:
            {{- range list "requests" "limits" }}
            {{ . }}: {cpu: {{ int $agents.cpus | quote }}, memory: {{ add $agents.memoryMiB 256 }}Mi}
            {{- end }}
          # The agent is root so that it can run tasks under other uids, which cannot read its key or the token.
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
              add: [CHOWN, DAC_OVERRIDE, FOWNER, KILL, SETGID, SETPCAP, SETUID]
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: data, mountPath: /var/lib/trimast}
            - {name: token, mountPath: /etc/trimast, readOnly: true}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - name: token
          secret: {secretName: {{ .Release.Name }}-agents, defaultMode: 0400}
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - {{ include "trimast.claim" $agents.storage | indent 6 | trim }}
---
apiVersion: v1
kind: Service
metadata: {{- include "trimast.metadata" (list . $name) | nindent 2 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "trimast.agents" . | nindent 4 }}
  ports:
    - {name: http, port: 5051}

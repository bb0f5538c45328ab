{{- /* The Pods of a StatefulSet all mount the same Secrets, so each master has a StatefulSet of its own. */}}
{{- $release := .Release.Name }}
{{- $domain := printf "%s.svc" .Release.Namespace }}
{{- $backupClaim := include "trimast.backupClaim" . }}
{{- range $id := .Values.masters.ids }}
{{- $name := printf "%s-%s" $release $id }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {{- include "trimast.metadata" (list $ $name) | nindent 2 }}
spec:
  serviceName: {{ $name }}
  replicas: 1
  # Otherwise all masters would restart at once. The Job in rolling-update.yaml restarts one at a time.
  updateStrategy: {type: OnDelete}
  selector:
    matchLabels:
      {{- include "trimast.masters" $ | nindent 6 }}
      trimast-master: {{ $id }}
  template:
    metadata:
      labels:
        {{- include "trimast.masters" $ | nindent 8 }}
        trimast-master: {{ $id }}
    spec:
      {{- include "trimast.pod" (list $ $.Values.masters) | nindent 6 }}
      automountServiceAccountToken: false
      # Process 1 cannot freeze itself in a drill.
      shareProcessNamespace: true
      securityContext:
        fsGroup: 10001
        # The default policy would make the key readable by the group, and the master would refuse it.
        fsGroupChangePolicy: OnRootMismatch
      {{- if $.Values.masters.requireSeparateNodes }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "trimast.masters" $ | nindent 18 }}
      {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ ternary "DoNotSchedule" "ScheduleAnyway" $.Values.masters.requireSeparateZones }}
          labelSelector:
            matchLabels: {{- include "trimast.masters" $ | nindent 14 }}
      containers:
        - name: master
          {{- include "trimast.image" $ | nindent 10 }}
          command:
            - sh
            - -c
            - | {{- $.Files.Get "files/run_master.sh" | nindent 14 }}
            - run_master.sh
            - {{ $name }}
          env:
            - {name: TRIMAST_ID, value: {{ $id }}}
            - {name: TRIMAST_CLUSTER, value: {{ $release | quote }}}
            - {name: TRIMAST_HOST, value: 0.0.0.0}
            - {name: TRIMAST_ADVERTISE, value: {{ $name }}.{{ $domain }}}
            - {name: TRIMAST_HOST_NAMES, value: "{{ $release }}.{{ $.Release.Namespace }},{{ $release }}.{{ $domain }},{{ $release }}.{{ $domain }}.cluster.local"}
            - {name: TRIMAST_SUPERVISOR, value: external}
            - {name: TRIMAST_JOIN, value: /etc/trimast/identity}
            # These are the directories that `trimast join` and `trimast init --restore` write.
            - {name: TRIMAST_IDENTITY, value: /var/lib/trimast/master/identity}
            - {name: TRIMAST_DATA_DIR, value: /var/lib/trimast/master/data}
            # These two are for commands that run with `kubectl exec`.
            - {name: TRIMAST_MASTERS, value: "{{ $name }}.{{ $domain }}:5050"}
            - {name: HOME, value: /tmp}
            {{- if $.Values.backup.enabled }}
            - {name: TRIMAST_BACKUP_DIR, value: {{ empty $backupClaim | ternary "/var/lib/trimast/master/backups" "/var/backups/trimast" }}}
            {{- with $.Values.backup.store }}
            - {name: TRIMAST_BACKUP_STORE, value: {{ . | quote }}}
            {{- end }}
            - {name: TRIMAST_BACKUP_INTERVAL_MS, value: {{ mul $.Values.backup.intervalMinutes 60000 | quote }}}
            - {name: TRIMAST_BACKUPS_KEPT, value: {{ int $.Values.backup.kept | quote }}}
            {{- end }}
            {{- with $.Values.masters.env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: http, containerPort: 5050}
            - {name: grpc, containerPort: 5052}
            - {name: raft, containerPort: 5053}
          {{- include "trimast.probes" $ | nindent 10 }}
          resources: {{- toYaml $.Values.masters.resources | nindent 12 }}
          securityContext: {{- include "trimast.restricted" $ | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/trimast}
            - {name: identity, mountPath: /etc/trimast, readOnly: true}
            - {name: tmp, mountPath: /tmp}
            {{- if $backupClaim }}
            - {name: backups, mountPath: /var/backups/trimast}
            {{- end }}
      volumes:
        - name: identity
          # Only the first start needs the Secret.
          secret: {secretName: {{ $name }}, optional: true, defaultMode: 0440}
        - {name: tmp, emptyDir: {}}
        {{- if $backupClaim }}
        - name: backups
          persistentVolumeClaim:
            claimName: {{ $backupClaim | quote }}
        {{- end }}
  volumeClaimTemplates:
    - {{ include "trimast.claim" $.Values.masters.storage | indent 6 | trim }}
---
# The address of this master. Its cluster IP outlives the Pod, so DNS caches are never stale.
# Masters must find each other before they are ready.
apiVersion: v1
kind: Service
metadata: {{- include "trimast.metadata" (list $ $name) | nindent 2 }}
spec:
  publishNotReadyAddresses: true
  selector:
    {{- include "trimast.masters" $ | nindent 4 }}
    trimast-master: {{ $id }}
  ports:
    - {name: http, port: 5050}
    - {name: grpc, port: 5052}
    - {name: raft, port: 5053}
{{- end }}
---
# Agents and clients connect to any master that is ready, and learn the leader from it.
apiVersion: v1
kind: Service
metadata: {{- include "trimast.metadata" (list . $release) | nindent 2 }}
spec:
  selector: {{- include "trimast.masters" . | nindent 4 }}
  ports:
    - {name: http, port: 5050}
    - {name: grpc, port: 5052}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {{- include "trimast.metadata" (list . (printf "%s-masters" $release)) | nindent 2 }}
spec:
  minAvailable: {{ sub (len .Values.masters.ids) 1 }}
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "trimast.masters" . | nindent 6 }}

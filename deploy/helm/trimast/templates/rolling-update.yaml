{{- $name := printf "%s-rolling-update" .Release.Name }}
{{- $sets := list }}
{{- $pods := list }}
{{- range .Values.masters.ids }}
{{- $sets = append $sets (printf "%s-%s" $.Release.Name .) }}
{{- $pods = append $pods (printf "%s-%s-0" $.Release.Name .) }}
{{- end }}
# After an upgrade or a rollback, this Job evicts the outdated masters one at a time.
# After an installation it waits for them, since Helm takes any StatefulSet with OnDelete for ready.
apiVersion: batch/v1
kind: Job
metadata:
  {{- include "trimast.metadata" (list . $name) | nindent 2 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  activeDeadlineSeconds: 1800
  template:
    metadata:
      labels:
        {{- include "trimast.release" . | nindent 8 }}
        app.kubernetes.io/component: rolling-update
    spec:
      {{- include "trimast.pod" (list . .Values.masters) | nindent 6 }}
      serviceAccountName: {{ $name }}
      restartPolicy: Never
      terminationGracePeriodSeconds: 1
      containers:
        - name: rolling-update
          {{- include "trimast.image" . | nindent 10 }}
          command:
            - python3
            - -c
            - | {{- .Files.Get "files/rolling_update.py" | nindent 14 }}
          args: {{ toJson $sets }}
          env:
            - {name: IS_INSTALLATION, value: {{ .Release.IsInstall | quote }}}
          resources:
            requests: {cpu: 10m, memory: 64Mi}
            limits: {memory: 64Mi}
          securityContext: {{- include "trimast.restricted" . | nindent 12 }}
---
apiVersion: v1
kind: ServiceAccount
metadata: {{- include "trimast.metadata" (list . $name) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {{- include "trimast.metadata" (list . $name) | nindent 2 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: {{ toJson $sets }}, verbs: [get]}
  - {apiGroups: [""], resources: [services], resourceNames: {{ toJson $sets }}, verbs: [get]}
  - {apiGroups: [""], resources: [pods], resourceNames: {{ toJson $pods }}, verbs: [get]}
  - {apiGroups: [""], resources: [pods/eviction], resourceNames: {{ toJson $pods }}, verbs: [create]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {{- include "trimast.metadata" (list . $name) | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ .Release.Namespace | quote }}}

{{- $name := include "trimast.backupClaim" . }}
{{- if and $name (not .Values.backup.existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "trimast.metadata" (list . $name) | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteMany]
  storageClassName: {{ .Values.backup.storageClass | quote }}
  resources:
    requests: {storage: {{ .Values.backup.size }}}
{{- end }}

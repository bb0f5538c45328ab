{{- if and .Values.backup.enabled (not .Values.backup.existingClaim) }}
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  {{- include "trimast.metadata" (list . (printf "%s-backups" .Release.Name)) | nindent 2 }}
  annotations: {helm.sh/resource-policy: keep}
spec:
  accessModes: [ReadWriteMany]
  storageClassName: {{ required "backups need a ReadWriteMany volume: set backup.storageClass or backup.existingClaim, or backup.enabled=false" .Values.backup.storageClass | quote }}
  resources:
    requests: {storage: {{ .Values.backup.size }}}
{{- end }}

{{/* The labels of all Pods of a release. */}}
{{- define "trimast.release" -}}
app.kubernetes.io/name: trimast
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "trimast.masters" -}}
{{ include "trimast.release" . }}
app.kubernetes.io/component: master
{{- end }}

{{- define "trimast.agents" -}}
{{ include "trimast.release" . }}
app.kubernetes.io/component: agent
{{- end }}

{{/* The metadata of an object. The arguments are the root context and the name. */}}
{{- define "trimast.metadata" -}}
{{- $root := first . -}}
name: {{ last . }}
namespace: {{ $root.Release.Namespace | quote }}
labels:
  {{- include "trimast.release" $root | nindent 2 }}
  app.kubernetes.io/version: {{ $root.Chart.AppVersion | quote }}
  app.kubernetes.io/managed-by: {{ $root.Release.Service }}
{{- end }}

{{- define "trimast.image" -}}
{{- $image := .Values.image -}}
{{- $repository := required "image.repository is required: build the image, and push it to your registry" $image.repository -}}
{{- if $image.digest -}}
image: {{ printf "%s@%s" $repository $image.digest | quote }}
{{- else -}}
image: {{ printf "%s:%s" $repository ($image.tag | default .Chart.AppVersion) | quote }}
{{- end }}
imagePullPolicy: {{ $image.pullPolicy }}
{{- end }}

{{/* Fields of every Pod. The arguments are the root context and the values of the component. */}}
{{- define "trimast.pod" -}}
{{- $values := last . -}}
# The variables of Services would begin with TRIMAST_, like the settings.
enableServiceLinks: false
{{- with (first .).Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ . | quote }}
  {{- end }}
{{- end }}
{{- with $values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with $values.priorityClassName }}
priorityClassName: {{ . | quote }}
{{- end }}
{{- end }}

{{/* The security context of a container that meets the Pod Security Standard "restricted". */}}
{{- define "trimast.restricted" -}}
runAsNonRoot: true
runAsUser: 10001
runAsGroup: 10001
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
seccompProfile: {type: RuntimeDefault}
{{- end }}

{{- define "trimast.probes" -}}
# Recovery from a large log can take minutes.
startupProbe:
  httpGet: {path: /health, port: http, scheme: HTTPS}
  periodSeconds: 2
  failureThreshold: 900
readinessProbe:
  httpGet: {path: /ready, port: http, scheme: HTTPS}
  periodSeconds: 2
  timeoutSeconds: 2
livenessProbe:
  httpGet: {path: /health, port: http, scheme: HTTPS}
  periodSeconds: 10
  timeoutSeconds: 5
  failureThreshold: 6
{{- end }}

{{/* The name of the claim for backups, or nothing if the masters share no volume. */}}
{{- define "trimast.backupClaim" -}}
{{- $backup := .Values.backup -}}
{{- if $backup.enabled -}}
{{- if or $backup.existingClaim $backup.storageClass -}}
{{- $backup.existingClaim | default (printf "%s-backups" .Release.Name) -}}
{{- else if not $backup.store -}}
{{- fail "backups need a ReadWriteMany volume or a store: set backup.storageClass, backup.existingClaim or backup.store, or backup.enabled=false" -}}
{{- end -}}
{{- end -}}
{{- end }}

{{/* The claim template of a StatefulSet. The argument is the `storage` of the component. */}}
{{- define "trimast.claim" -}}
metadata: {name: data}
spec:
  accessModes: [ReadWriteOnce]
  {{- with .storageClass }}
  storageClassName: {{ . | quote }}
  {{- end }}
  resources:
    requests: {storage: {{ .size }}}
{{- end }}

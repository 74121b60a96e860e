{{- /* See "Changing the chart's size" in docs/design/packaging.md. */}}
{{- if include "mortarmq.joins" . }}
{{- $name := include "mortarmq.name" . }}
{{- $hooks := dict "prepare" "pre-upgrade,pre-rollback" "finish" "post-install,post-upgrade,post-rollback" }}
{{- range $step, $events := $hooks }}
---
apiVersion: batch/v1
kind: Job
metadata:
  # Both hooks have one name, so that Helm ends an unfinished change before it begins the next.
  name: {{ $name }}-scale
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "mortarmq.labels" $ | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec: {{- include "mortarmq.scaleJob" (dict "root" $ "step" $step) | nindent 2 }}
{{- end }}
{{- if gt (int .Values.replicas) 1 }}
---
# This is no hook: with --wait those run once all pods are ready, and a new pod must join for that.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-invite-{{ .Release.Revision }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "mortarmq.labels" . | nindent 4 }}
spec: {{- include "mortarmq.scaleJob" (dict "root" . "step" "invite") | nindent 2 }}
{{- end }}
{{- end }}

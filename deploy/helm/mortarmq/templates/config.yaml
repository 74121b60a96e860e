apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "mortarmq.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "mortarmq.labels" . | nindent 4 }}
data:
  replicas: {{ quote .Values.replicas }} # for the hook before the next upgrade or rollback
  mortarmq.json: |
    {{- include "mortarmq.config" . | nindent 4 }}

# For clients. Any node will do: a follower names the leader, or relays to it.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "mortarmq.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "mortarmq.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "mortarmq.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 7180, targetPort: http}
    - {name: client, port: 7188, targetPort: client}
    - {name: admin, port: 7190, targetPort: admin}
---
# Gives each node its host name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "mortarmq.name" . }}-nodes
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
    app.kubernetes.io/component: broker
spec:
  clusterIP: None
  # No node is ready before it has found another.
  publishNotReadyAddresses: true
  selector: {{- include "mortarmq.selector" . | nindent 4 }}
  ports:
    - {name: client, port: 7188, targetPort: client}
    - {name: peer, port: 7189, targetPort: peer}
    - {name: admin, port: 7190, targetPort: admin}

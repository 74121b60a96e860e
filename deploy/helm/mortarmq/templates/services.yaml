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
  {{- with .Values.service.loadBalancerSourceRanges }}
  {{- if ne $.Values.service.type "LoadBalancer" }}
    {{- fail "service.loadBalancerSourceRanges has no effect unless service.type is LoadBalancer" }}
  {{- end }}
  loadBalancerSourceRanges: {{ toJson . }}
  {{- end }}
  selector: {{- include "mortarmq.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 7180, targetPort: http}
    - {name: client, port: 7188, targetPort: client}
    {{- if dig "admin" true .Values.service }}
    - {name: admin, port: 7190, targetPort: admin}
    {{- end }}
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

{{- $policy := .Values.networkPolicy | default dict }}
{{- if $policy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "mortarmq.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "mortarmq.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "mortarmq.selector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    # The other nodes, the backup and the hooks.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: mortarmq
              app.kubernetes.io/instance: {{ .Release.Name | quote }}
    {{- range $key, $ports := dict "clients" (list 7180 7188) "admin" (list 7190) "peers" (list 7189) }}
    {{- /* A rule with an empty "from" would admit everybody. */}}
    {{- with get $policy $key }}
    - from: {{ toJson . }}
      ports:
        {{- range $ports }}
        - port: {{ . }}
        {{- end }}
    {{- end }}
    {{- end }}
{{- if and (.Values.standby).join (not $policy.peers) }}
  {{- fail "networkPolicy.peers: list the first site, or its leader cannot reach this standby" }}
{{- end }}
{{- end }}

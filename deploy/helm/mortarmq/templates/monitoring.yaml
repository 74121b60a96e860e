{{- $name := include "mortarmq.name" . }}
{{- $labels := merge (dict) .Values.monitoring.labels (include "mortarmq.labels" . | fromYaml) }}
{{- if .Values.monitoring.serviceMonitor }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  # The Service of the nodes, which also lists those that are not ready.
  selector:
    matchLabels: {{- include "mortarmq.selector" . | nindent 6 }}
  endpoints:
    - port: admin
      interval: 15s
      authorization:
        credentials: {name: {{ include "mortarmq.secret" . | quote }}, key: monitor-token}
      {{- with .Values.tls.secretName }}
      scheme: https
      tlsConfig:
        serverName: {{ $name }}
        ca: {secret: {name: {{ quote . }}, key: ca.crt}}
      {{- end }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ $name }}}
        # A pod keeps its name through a restart, and not its address.
        - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
{{- end }}

{{- if .Values.monitoring.rules }}
{{- $text := .Files.Get "monitoring/alerts.yaml" | required "monitoring/alerts.yaml is missing: the chart's symbolic link was lost" }}
{{- $file := replace `job=~".*mortarmq.*"` (printf `job=%q, namespace=%q` $name .Release.Namespace) $text | fromYaml }}
{{- $rules := list }}
{{- $unknown := .Values.monitoring.disabledAlerts }}
{{- range (first $file.groups).rules }}
  {{- if has .alert $unknown }}{{ $unknown = without $unknown .alert }}{{ else }}{{ $rules = append $rules . }}{{ end }}
{{- end }}
{{- with $unknown }}{{ fail (printf "monitoring.disabledAlerts: there is no alert %s" (first .)) }}{{ end }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  groups:
    - name: mortarmq
      rules: {{- toYaml $rules | nindent 8 }}
{{- end }}

{{- if .Values.monitoring.dashboard }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-dashboard
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "mortarmq.labels" . | nindent 4 }}
    grafana_dashboard: "1"
data:
  mortarmq.json: |
    {{- .Files.Get "monitoring/dashboard.json" | required "monitoring/dashboard.json is missing: the chart's symbolic link was lost" | nindent 4 }}
{{- end }}

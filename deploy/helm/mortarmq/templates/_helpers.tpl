{{/* The name of the StatefulSet and the Service. A CronJob's has at most 52 characters. */}}
{{- define "mortarmq.name" -}}
{{- ternary .Release.Name (printf "%s-mortarmq" .Release.Name) (contains "mortarmq" .Release.Name) | trunc 45 | trimSuffix "-" -}}
{{- end }}

{{- define "mortarmq.selector" -}}
app.kubernetes.io/name: mortarmq
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/component: broker
{{- end }}

{{- define "mortarmq.labels" -}}
app.kubernetes.io/name: mortarmq
app.kubernetes.io/instance: {{ .Release.Name | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | quote }}
{{- end }}

{{- define "mortarmq.secret" -}}
{{- .Values.auth.existingSecret | default (include "mortarmq.name" .) -}}
{{- end }}

{{/* What follows a pod's name in its host name. */}}
{{- define "mortarmq.domain" -}}
{{- printf "%s-nodes.%s.svc.%s" (include "mortarmq.name" .) .Release.Namespace .Values.clusterDomain -}}
{{- end }}

{{/* The host names of all nodes, with spaces between them. */}}
{{- define "mortarmq.hosts" -}}
{{- range $i := until (int .Values.replicas) -}}
{{ if $i }} {{ end }}{{ include "mortarmq.name" $ }}-{{ $i }}.{{ include "mortarmq.domain" $ }}
{{- end -}}
{{- end }}

{{/* The broker's configuration file. A node takes its id from its host name. */}}
{{- define "mortarmq.config" -}}
{{- /* The root of a volume has lost+found, and restore needs an empty directory. */ -}}
{{- $own := dict "data_dir" "/data/mortarmq" "users_file" "/etc/mortarmq/auth/users.json" -}}
{{- $own = merge $own (dict "listen_client" "0.0.0.0:7188" "listen_http" "0.0.0.0:7180" "listen_admin" "0.0.0.0:7190") -}}
{{- $cluster := gt (int .Values.replicas) 1 -}}
{{- if $cluster -}}
  {{- $peers := list -}}
  {{- range $i, $host := splitList " " (include "mortarmq.hosts" .) -}}
    {{- $peers = append $peers (dict "id" (add1 $i) "addr" (printf "%s:7189" $host) "client_addr" (printf "%s:7188" $host)) -}}
  {{- end -}}
  {{- $own = merge $own (dict "peers" $peers "listen_peer" "0.0.0.0:7189" "cluster_secret_file" "/etc/mortarmq/auth/cluster-secret") -}}
{{- end -}}
{{- if .Values.tls.secretName -}}
  {{- $own = merge $own (dict "tls_cert_file" "/etc/mortarmq/tls/tls.crt" "tls_key_file" "/etc/mortarmq/tls/tls.key") -}}
  {{- if $cluster -}}
    {{- $own = merge $own (dict "tls_peer_cert_file" $own.tls_cert_file "tls_peer_key_file" $own.tls_key_file "tls_peer_ca_file" "/etc/mortarmq/tls/ca.crt") -}}
  {{- end -}}
{{- end -}}
{{- range $key, $value := .Values.config -}}
  {{- if or (hasKey $own $key) (has $key (list "node_id" "peers")) -}}
    {{- fail (printf "config.%s: the chart sets this key itself" $key) -}}
  {{- end -}}
  {{- $_ := set $own $key $value -}}
{{- end -}}
{{- toPrettyJson $own -}}
{{- end }}

{{/* What the pods of the broker and of the backup have in common. */}}
{{- define "mortarmq.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext: {{- toYaml .Values.podSecurityContext | nindent 2 }}
{{- with .Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- with .Values.nodeSelector }}
nodeSelector: {{- toYaml . | nindent 2 }}
{{- end }}
{{- with .Values.tolerations }}
tolerations: {{- toYaml . | nindent 2 }}
{{- end }}
{{- end }}

{{/* What all containers have in common. */}}
{{- define "mortarmq.container" -}}
image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
imagePullPolicy: {{ .Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
resources: {{- toYaml .Values.resources | nindent 2 }}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
{{- end }}

{{/* The variables with which the command line works as the user admin. */}}
{{- define "mortarmq.credentials" -}}
- {name: MORTARMQ_TOKEN_FILE, value: /etc/mortarmq/auth/admin-token}
{{- if .Values.tls.secretName }}
- {name: MORTARMQ_TLS_CA_FILE, value: /etc/mortarmq/tls/ca.crt}
{{- end }}
{{- end }}

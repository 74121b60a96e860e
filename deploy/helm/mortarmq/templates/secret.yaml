{{- if and .Values.auth.existingSecret (or .Values.auth.users .Values.auth.issuers .Values.auth.issuerFiles) }}
  {{- fail "auth.users has no effect with auth.existingSecret, and neither have auth.issuers and auth.issuerFiles: put them into that Secret" }}
{{- end }}
{{- if not .Values.auth.existingSecret }}
{{- include "mortarmq.checkUsers" . }}
{{- /* An upgrade keeps what the installation has drawn. */}}
{{- $old := (lookup "v1" "Secret" .Release.Namespace (include "mortarmq.name" .)).data | default dict }}
{{- $data := dict }}
{{- range $key := list "admin-token" "monitor-token" "cluster-secret" }}
  {{- $_ := set $data $key (get $old $key | b64dec | trim | default (randAlphaNum 43)) }}
{{- end }}
{{- $all := list ">" }}
{{- $admin := dict "name" "admin" "digests" (list (get $data "admin-token" | sha256sum)) }}
{{- $admin = merge $admin (dict "publish" $all "consume" $all "create" $all "delete" $all "operate" $all) }}
{{- $monitor := dict "name" "monitor" "digests" (list (get $data "monitor-token" | sha256sum)) "monitor" true }}
{{- $file := dict "users" (concat (list $admin $monitor) .Values.auth.users) }}
{{- with .Values.auth.issuers }}{{ $_ := set $file "issuers" . }}{{ end }}
{{- $_ := set $data "users.json" (toRawJson $file) }}
{{- $data = merge $data (.Values.auth.issuerFiles | default dict) }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "mortarmq.name" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "mortarmq.labels" . | nindent 4 }}
data:
  {{- range $key, $value := $data }}
  {{ $key }}: {{ b64enc $value }}
  {{- end }}
{{- if and (or .Values.auth.users .Values.auth.issuers) (dig "check" true .Values.auth) }}
---
{{ include "mortarmq.checkHook" (dict "root" . "files" (omit $data "admin-token" "monitor-token" "cluster-secret")) }}
{{- end }}
{{- end }}

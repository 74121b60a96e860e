{{/*
The hook in which the new image checks the new users. Running nodes would keep their old users,
so the upgrade would seem to work, and no node could start again. It takes the chart's context as
root, and the files. See "Checking the chart's users" in docs/design/packaging.md.
*/}}
{{- define "mortarmq.checkHook" -}}
{{- $root := .root -}}
{{- $name := printf "%s-check" (include "mortarmq.name" $root) -}}
{{- /* Before an install, a parent chart has not made the pod's account or pull secret yet. */ -}}
{{- $events := ternary "post-install,pre-upgrade" "pre-install,pre-upgrade" (contains "/charts/" $root.Template.BasePath) -}}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels: {{- include "mortarmq.labels" $root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-weight: "-2"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  {{- range $key, $value := .files }}
  {{ $key }}: {{ b64enc $value }}
  {{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}
  namespace: {{ $root.Release.Namespace | quote }}
  labels: {{- include "mortarmq.labels" $root | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $events }}
    helm.sh/hook-weight: "-1" # before a change of size demotes a node
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  ttlSecondsAfterFinished: 3600
  template:
    metadata:
      labels:
        {{- $labels := dict "app.kubernetes.io/name" "mortarmq" "app.kubernetes.io/instance" $root.Release.Name "app.kubernetes.io/component" "check" }}
        {{- /* It needs no network, and a mesh's proxy could keep it from ending. */}}
        {{- merge $labels (dict "sidecar.istio.io/inject" "false") ($root.Values.podLabels | default dict) | toYaml | nindent 8 }}
      annotations: {linkerd.io/inject: disabled}
    spec:
      {{- include "mortarmq.pod" $root | nindent 6 }}
      {{- include "mortarmq.account" $root.Values.serviceAccountName | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: check
          {{- include "mortarmq.hookContainer" $root | nindent 10 }}
          command: [mortarmqd, --check-config, --users-file, /etc/mortarmq/auth/users.json]
          volumeMounts: {{- include "mortarmq.adminMounts" $root | nindent 12 }}
      volumes:
        - {name: auth, secret: {secretName: {{ $name }}}}
        {{- /* An issuer's ca_file may name it. */}}
        {{- with $root.Values.tls.secretName }}
        - {name: tls, secret: {secretName: {{ quote . }}, optional: true}}
        {{- end }}
{{- end }}

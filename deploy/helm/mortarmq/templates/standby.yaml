{{- $name := include "mortarmq.name" . }}
{{- $standby := .Values.standby | default dict }}
{{- with lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- $id := ternary "" (toString $standby.nodeId) (empty $standby.join) }}
  {{- if ne $id (dig "metadata" "annotations" "mortarmq/standby" "" .) }}
    {{- fail "standby: an upgrade cannot add or remove standby.join, or change standby.nodeId. See \"Promote the standby\" in docs/operate/kubernetes.md" }}
  {{- end }}
{{- end }}
{{- if not $standby.join }}
  {{- if or $standby.advertise $standby.loadBalancer }}
    {{- fail "standby.join: list the voters, or this release would be a cluster of its own" }}
  {{- end }}
{{- else if or (ne (int .Values.replicas) 1) .Values.growable }}
  {{- fail "standby.join: a standby needs replicas=1 and growable=false" }}
{{- else if not .Values.auth.existingSecret }}
  {{- fail "auth.existingSecret: a standby needs a copy of the first site's Secret, with its users and its cluster-secret" }}
{{- else if or .Values.restore.url .Values.restore.claimName }}
  {{- fail "restore: a standby copies its data from the voters, and never starts from a backup" }}
{{- else }}
# The template for "kubectl create job --from". It never runs by itself: it is
# suspended, and February has no 31st day.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name | trunc 44 | trimSuffix "-" }}-promote
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "mortarmq.labels" . | nindent 4 }}
spec:
  suspend: true
  schedule: "0 0 31 2 *"
  jobTemplate:
    spec:
      # A Job that was refused, or still waits for the volume, must not promote the node later.
      backoffLimit: 0
      activeDeadlineSeconds: 900
      template:
        metadata:
          labels:
            app.kubernetes.io/name: mortarmq
            app.kubernetes.io/instance: {{ .Release.Name | quote }}
            app.kubernetes.io/component: promote
            {{- /* A firewall that selects by label must let it ask the voters. */}}
            {{- with .Values.podLabels }}{{ toYaml . | nindent 12 }}{{ end }}
        spec:
          {{- include "mortarmq.pod" . | nindent 10 }}
          {{- include "mortarmq.account" .Values.serviceAccountName | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: promote
              {{- include "mortarmq.container" . | nindent 14 }}
              command: [mortarmqd, promote]
              args: ["--yes=$(PROMOTE_YES)", "--force=$(PROMOTE_FORCE)"]
              env:
                - {name: MORTARMQD_CONFIG, value: /etc/mortarmq/config/mortarmq.json}
                {{- with .Values.extraEnv }}{{ toYaml . | nindent 16 }}{{ end }}
                - {name: PROMOTE_YES, value: "false"}
                - {name: PROMOTE_FORCE, value: "false"}
              volumeMounts: {{- include "mortarmq.nodeMounts" . | nindent 16 }}
          volumes:
            - {name: data, persistentVolumeClaim: {claimName: data-{{ $name }}-0}}
            {{- include "mortarmq.nodeVolumes" . | nindent 12 }}
{{- if $standby.loadBalancer }}
{{- $_ := required "standby.advertise: give the host name that leads to the load balancer" $standby.advertise }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-peer
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "mortarmq.labels" . | nindent 4 }}
  {{- with $standby.loadBalancerAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: LoadBalancer
  # A NetworkPolicy needs the voters' own source addresses.
  externalTrafficPolicy: Local
  # The standby is not ready before the leader has reached it.
  publishNotReadyAddresses: true
  selector: {{- include "mortarmq.selector" . | nindent 4 }}
  ports:
    - {name: peer, port: 7189, targetPort: peer}
{{- end }}
{{- end }}

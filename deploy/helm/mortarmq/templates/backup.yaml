{{- with .Values.backup }}
{{- if .claimName }}
{{- if and (eq .claimName $.Values.restore.claimName) (eq .directory $.Values.restore.directory) }}
  {{- fail "backup.directory: a restored broker needs a new directory for its backups" }}
{{- end }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "mortarmq.name" $ }}-backup
  namespace: {{ $.Release.Namespace | quote }}
  labels: {{- include "mortarmq.labels" $ | nindent 4 }}
spec:
  schedule: {{ quote .schedule }}
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      template:
        metadata:
          labels:
            app.kubernetes.io/name: mortarmq
            app.kubernetes.io/instance: {{ $.Release.Name | quote }}
            app.kubernetes.io/component: backup
        spec:
          {{- include "mortarmq.pod" $ | nindent 10 }}
          restartPolicy: Never
          containers:
            - name: backup
              {{- include "mortarmq.container" $ | nindent 14 }}
              command: [mortarmq, backup, {{ printf "/backup/%s" .directory | quote }}]
              args: {{ toJson .extraArgs }}
              env:
                - {name: MORTARMQ_ADMIN, value: "{{ include "mortarmq.hosts" $ | replace " " ":7190," }}:7190"}
                {{- include "mortarmq.credentials" $ | nindent 16 }}
              volumeMounts:
                - {name: backup, mountPath: /backup}
                - {name: auth, mountPath: /etc/mortarmq/auth, readOnly: true}
                {{- if $.Values.tls.secretName }}
                - {name: tls, mountPath: /etc/mortarmq/tls, readOnly: true}
                {{- end }}
          volumes:
            - {name: backup, persistentVolumeClaim: {claimName: {{ quote .claimName }}}}
            - name: auth
              secret:
                secretName: {{ include "mortarmq.secret" $ | quote }}
                items: [{key: admin-token, path: admin-token}]
            {{- with $.Values.tls.secretName }}
            - name: tls
              secret:
                secretName: {{ quote . }}
                items: [{key: ca.crt, path: ca.crt}]
            {{- end }}
{{- end }}
{{- end }}

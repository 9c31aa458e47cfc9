{{- if .Values.backup.schedule }}
{{- $name := include "tidings.name" . }}
{{- $backup := list . "backup" }}
{{- $brokers := list . "broker" -}}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ $name }}-backup
  labels: {{- include "tidings.labels" $backup | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 2
      # A backup that hangs would prevent all later ones. After this time, its token has expired too.
      activeDeadlineSeconds: 21600
      template:
        metadata:
          labels: {{ include "tidings.podLabels" $backup }}
        spec:
          restartPolicy: Never
          {{- include "tidings.backupPod" . | nindent 10 }}
          volumes:
            - {name: data, emptyDir: {}}
            {{- include "tidings.volumes" $brokers | trim | nindent 12 }}
          containers:
            - name: backup
              {{- include "tidings.container" $brokers | nindent 14 }}
              command: [sh, -c, {{ print (.Files.Get "scripts/sign-in.sh") (.Files.Get "scripts/backup.sh") | toJson }}, backup]
              env:
                - {name: TO, value: {{ quote .Values.backup.to }}}
                - {name: URLS, value: {{ include "tidings.brokerURLs" . | quote }}}
                {{- include "tidings.signIn" . | trim | nindent 16 }}
                {{- include "tidings.items" .Values.extraEnv | trim | nindent 16 }}
              {{- with .Values.backup.secret }}
              envFrom:
                - secretRef: {name: {{ quote . }}}
              {{- end }}
              resources: {requests: {cpu: 100m, memory: 64Mi}, limits: {memory: 1Gi}}
{{- end }}

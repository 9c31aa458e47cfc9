{{- with .Values.backup.continuous }}
{{- if .to }}
{{- $name := include "tidings.name" $ }}
{{- $backup := list $ "continuous-backup" }}
{{- $selector := include "tidings.selector" $backup | fromYaml | toJson }}
{{- $brokers := list $ "broker" }}
{{- $container := include "tidings.container" $brokers | fromYaml }}
{{- $token := dict "name" "token" "mountPath" "/run/token" -}}
# Leads to the edges, because a restarted broker is not ready while another one is missing. The Service for clients can require TLS.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-backup-source
  labels: {{- include "tidings.labels" $backup | nindent 4 }}
spec:
  selector: {{- include "tidings.selector" (list $ "edge") | nindent 4 }}
  ports:
    - {name: http, port: 8080, targetPort: http}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-backup
  labels: {{- include "tidings.labels" $backup | nindent 4 }}
spec:
  replicas: 1
  # A second command would exit if the store has no conditional writes.
  strategy: {type: Recreate}
  selector:
    matchLabels: {{ $selector }}
  template:
    metadata:
      labels: {{ include "tidings.podLabels" $backup }}
    spec:
      {{- include "tidings.backupPod" $ | nindent 6 }}
      volumes:
        - {name: token, emptyDir: {medium: Memory}}
        {{- if $.Values.access.enabled }}
        - {name: access, secret: {secretName: {{ quote $.Values.access.secret }}, defaultMode: 0440}}
        {{- end }}
        {{- include "tidings.items" $.Values.extraVolumes | trim | nindent 8 }}
      {{- if $.Values.access.enabled }}
      # Only this container sees the secret that signs tokens. The next one gets a token that can change nothing.
      initContainers:
        - name: token
          {{- toYaml (omit $container "volumeMounts") | nindent 10 }}
          volumeMounts: {{ list $token (dict "name" "access" "mountPath" "/run/secrets/access" "readOnly" true) | toJson }}
          command: [sh, -c, {{ $.Files.Get "scripts/backup-token.sh" | toJson }}]
          env:
            - {name: TOKEN_FILE, value: /run/token/token}
            {{- include "tidings.signIn" $ | trim | nindent 12 }}
          resources: {{ .resources | default dict | toJson }}
      {{- end }}
      containers:
        - name: backup
          {{- toYaml (omit $container "volumeMounts") | nindent 10 }}
          volumeMounts: {{ append $.Values.extraVolumeMounts $token | toJson }}
          command: [sh, -c, {{ $.Files.Get "scripts/continuous-backup.sh" | toJson }}, backup]
          args: [--keep, {{ .keep | default "7d" | quote }}, --metrics, "*:9464", --url, "http://{{ $name }}-backup-source:8080", {{ quote .to }}]
          env:
            - {name: TOKEN_FILE, value: /run/token/token}
            {{- include "tidings.items" $.Values.extraEnv | trim | nindent 12 }}
          {{- with $.Values.backup.secret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          ports:
            - {name: metrics, containerPort: 9464}
          resources: {{ .resources | default dict | toJson }}
{{- if $.Values.serviceMonitor.enabled }}
{{- $metrics := list $ "backup-metrics" }}
---
# A job of its own, because the alerts take every target of the cluster's job for a node.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-backup-metrics
  labels:
    {{- include "tidings.labels" $metrics | nindent 4 }}
    tidings/job: {{ $.Release.Name }}-backup
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ $selector }}
  ports:
    - {name: metrics, port: 9464, targetPort: metrics}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}-backup
  labels: {{ merge (include "tidings.labels" $metrics | fromYaml) $.Values.serviceMonitor.labels | toJson }}
spec:
  jobLabel: tidings/job
  selector:
    matchLabels: {{- include "tidings.selector" $metrics | nindent 6 }}
  endpoints:
    - {port: metrics, path: /metrics, interval: {{ $.Values.serviceMonitor.interval }}}
{{- end }}
{{- end }}
{{- end }}

{{- if .Values.serviceMonitor.enabled }}
{{- $name := include "tidings.name" . }}
{{- $metrics := list . "metrics" -}}
# One Service for brokers and edges, because the alerts and the dashboard expect one job for each cluster.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-metrics
  labels: {{- include "tidings.labels" $metrics | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{ omit (include "tidings.selector" $metrics | fromYaml) "app.kubernetes.io/component" | toJson }}
  ports:
    - {name: http, port: 8080, targetPort: http}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels: {{ merge (include "tidings.labels" $metrics | fromYaml) .Values.serviceMonitor.labels | toJson }}
spec:
  jobLabel: app.kubernetes.io/instance
  selector:
    matchLabels: {{- include "tidings.selector" $metrics | nindent 6 }}
  endpoints:
    - port: http
      path: /metrics
      interval: {{ .Values.serviceMonitor.interval }}
      {{- with .Values.serviceMonitor.tokenSecret }}
      authorization:
        credentials: {name: {{ quote . }}, key: token}
      {{- end }}
{{- end }}

{{- $name := include "tidings.name" . }}
{{- $edges := list . "edge" -}}
# The Service for clients. It needs no session affinity: any edge handles any request.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "tidings.labels" $edges | nindent 4 }}
  annotations: {{ toJson .Values.service.annotations }}
spec:
  type: {{ .Values.service.type }}
  ipFamilyPolicy: {{ .Values.service.ipFamilyPolicy | default "SingleStack" }}
  selector: {{- include "tidings.selector" $edges | nindent 4 }}
  ports:
    {{- if .Values.tls.secret }}
    - {name: https, port: 443, targetPort: https, appProtocol: https}
    - {name: mqtts, port: 8883, targetPort: mqtts}
    - {name: redis-tls, port: 6380, targetPort: redis-tls}
    {{- else }}
    - {name: http, port: 80, targetPort: http, appProtocol: http}
    - {name: mqtt, port: 1883, targetPort: mqtt}
    - {name: redis, port: 6379, targetPort: redis}
    {{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-edge
  labels: {{- include "tidings.labels" $edges | nindent 4 }}
spec:
  {{- if not .Values.edges.autoscaling.enabled }}
  replicas: {{ .Values.edges.replicas }}
  {{- end }}
  strategy:
    rollingUpdate: {maxSurge: 25%, maxUnavailable: 0}
  selector:
    matchLabels: {{- include "tidings.selector" $edges | nindent 6 }}
  template:
    {{- include "tidings.node" $edges | nindent 4 }}
          startupProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 2, failureThreshold: 60}
          # A stopping node accepts no new connections, but the Service still sends some for a moment.
          lifecycle: {preStop: {sleep: {seconds: 5}}}
          ports:
            - {name: http, containerPort: 8080}
            {{- if .Values.tls.secret }}
            - {name: https, containerPort: 8443}
            - {name: mqtts, containerPort: 8883}
            - {name: redis-tls, containerPort: 6380}
            {{- else }}
            - {name: mqtt, containerPort: 1883}
            - {name: redis, containerPort: 6379}
            {{- end }}
            - {name: cluster, containerPort: 7400}
            - {name: gossip, containerPort: 7400, protocol: UDP}
---
{{ include "tidings.budget" $edges }}
{{- if .Values.edges.autoscaling.enabled }}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ $name }}-edge
  labels: {{- include "tidings.labels" $edges | nindent 4 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: {{ $name }}-edge}
  minReplicas: {{ .Values.edges.replicas }}
  maxReplicas: {{ .Values.edges.autoscaling.maxReplicas }}
  metrics:
    - type: Resource
      resource: {name: cpu, target: {type: Utilization, averageUtilization: {{ .Values.edges.autoscaling.cpuPercent }}}}
  behavior:
    # The clients of a removed edge move to the others. Their load must show before the next one goes.
    scaleDown:
      policies:
        - {type: Pods, value: 1, periodSeconds: 120}
{{- end }}

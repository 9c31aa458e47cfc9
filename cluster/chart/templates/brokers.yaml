{{- $name := printf "%s-broker" (include "tidings.name" .) }}
{{- $brokers := list . "broker" -}}
# One DNS name for all brokers, and one for each. They must find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{- include "tidings.labels" $brokers | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "tidings.selector" $brokers | nindent 4 }}
  ports:
    - {name: cluster, port: 7400, protocol: TCP}
    - {name: gossip, port: 7400, protocol: UDP}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "tidings.labels" $brokers | nindent 4 }}
  annotations: {tidings/storage: {{ include "tidings.storage" . | quote }}}
spec:
  serviceName: {{ $name }}
  replicas: {{ .Values.brokers.replicas }}
  # No broker becomes ready alone. Updates still replace one pod after the other.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {{- include "tidings.selector" $brokers | nindent 6 }}
  template:
    {{- include "tidings.node" $brokers | nindent 4 }}
          envFrom:
            - configMapRef: {name: {{ include "tidings.name" . }}-settings}
          # A new pod is ready only when every shard has all its replicas again. So a rollout or a node drain takes the next broker
          # only when that is safe. Copying can take long, and a restart would not help, so the probe practically never gives up.
          startupProbe: {httpGet: {path: "/readyz/cluster?wait=5", port: http}, periodSeconds: 2, timeoutSeconds: 15, failureThreshold: 1000000}
          ports:
            - {name: http, containerPort: 8080}
            - {name: cluster, containerPort: 7400}
            - {name: gossip, containerPort: 7400, protocol: UDP}
      initContainers:
        - name: reuse-volume
          {{- include "tidings.container" $brokers | nindent 10 }}
          command: [sh, -c, {{ .Files.Get "scripts/reuse-volume.sh" | toJson }}]
          env:
            - {name: TIDINGS_DATA, value: /var/lib/tidings}
          resources: {{ toJson .Values.brokers.resources }}
        {{- if .Values.access.confirmOpening }}
        - name: open
          {{- include "tidings.container" $brokers | nindent 10 }}
          command: [tidings, access, open, --data, /var/lib/tidings]
          resources: {{ toJson .Values.brokers.resources }}
        {{- end }}
  volumeClaimTemplates:
    - metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ .Values.brokers.storage.size }}}}
        {{- with .Values.brokers.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
---
{{ include "tidings.budget" $brokers }}

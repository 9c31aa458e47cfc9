{{- if .Values.networkPolicy.enabled }}
{{- $policy := list . "network" }}
{{- $release := omit (include "tidings.selector" $policy | fromYaml) "app.kubernetes.io/component" | toJson }}
{{- $nodes := printf "{matchLabels: %s, matchExpressions: [{key: app.kubernetes.io/component, operator: In, values: [broker, edge]}]}" $release -}}
# Outgoing connections stay open: nodes call webhooks, OpenID providers and your application.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "tidings.name" . }}
  labels: {{- include "tidings.labels" $policy | nindent 4 }}
spec:
  podSelector: {{ $nodes }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 7400, protocol: TCP}, {port: 7400, protocol: UDP}]
      from: [{podSelector: {{ $nodes }}}]
    # The chart's Jobs.
    - ports: [{port: 8080}]
      from: [{podSelector: {matchLabels: {{ $release }}}}]
    - ports: [{port: 8080}, {{ if .Values.tls.secret }}{port: 8443}, {port: 8883}, {port: 6380}{{ else }}{port: 1883}, {port: 6379}{{ end }}]
      {{- with .Values.networkPolicy.from }}
      from: {{ toJson . }}
      {{- end }}
{{- end }}

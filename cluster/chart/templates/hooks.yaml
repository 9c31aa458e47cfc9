{{- $name := include "tidings.name" . }}
{{- $hook := list . "hook" }}
{{- $brokers := list . "broker" }}
{{- $options := include "tidings.options" $brokers | fromYaml }}
{{- $resources := "{requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 256Mi}}" -}}
# Helm changes nothing unless these Jobs succeed.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-check
  labels: {{- include "tidings.labels" $hook | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install,pre-upgrade,pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "tidings.selector" $hook | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- include "tidings.pod" $brokers | nindent 6 }}
      volumes:
        - {name: data, emptyDir: {}}
        # Optional, so that the pod starts and can say which Secret is missing.
        {{- range $volume, $source := include "tidings.secrets" . | fromYaml }}
        - {name: {{ $volume }}, secret: {secretName: {{ quote $source.secret }}, defaultMode: 0440, optional: true}}
        {{- end }}
      containers:
        {{- range $role := list "broker" "edge" }}
        {{- $nodes := list $ $role }}
        - name: {{ $role }}
          {{- include "tidings.container" $nodes | nindent 10 }}
          command: [sh, -c, {{ $.Files.Get "scripts/check.sh" | toJson }}, check]
          args: {{ include "tidings.arguments" $nodes | fromYamlArray | toJson }}
          env:
            {{- include "tidings.environment" $nodes | nindent 12 }}
            - name: SECRETS
              value: >-
                {{- range $volume, $source := include "tidings.secretsOf" $nodes | fromYaml }}
                {{- range $key, $_ := $source.keys }}
                {{ $source.secret }}=/run/secrets/{{ $volume }}/{{ $key }}
                {{- end }}
                {{- end }}
          resources: {{ $resources }}
        {{- end }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-hand-over
  labels: {{- include "tidings.labels" $hook | nindent 4 }}
  annotations:
    helm.sh/hook: pre-upgrade,pre-rollback
    helm.sh/hook-weight: "1"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{- include "tidings.selector" $hook | nindent 8 }}
    spec:
      restartPolicy: Never
      {{- include "tidings.pod" $brokers | nindent 6 }}
      volumes:
        - {name: data, emptyDir: {}}
        {{- range $volume, $source := include "tidings.secretsOf" $brokers | fromYaml }}
        - {name: {{ $volume }}, secret: {secretName: {{ quote $source.secret }}, defaultMode: 0440}}
        {{- end }}
      containers:
        - name: hand-over
          {{- include "tidings.container" $brokers | nindent 10 }}
          command: [sh, -c, {{ .Files.Get "scripts/hand-over.sh" | toJson }}]
          env:
            - {name: BROKERS, value: {{ $name }}-broker}
            - {name: COUNT, value: "{{ .Values.brokers.replicas }}"}
            {{- if .Values.access.enabled }}
            - {name: TOKEN_SECRET, value: /run/secrets/access/token-secret}
            - {name: ISSUER, value: {{ get $options "jwt-issuer" | quote }}}
            - {name: AUDIENCE, value: {{ get $options "jwt-audience" | quote }}}
            {{- end }}
          resources: {{ $resources }}

{{- $name := include "tidings.name" . }}
{{- $hook := list . "hook" }}
{{- $brokers := list . "broker" }}
{{- $resources := "{requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 256Mi}}" -}}
# Helm changes nothing unless these Jobs succeed.
# Brokers leave in a hook, because preStop cannot tell scaling from a restart, and the grace period would limit the copying.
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
        {{- include "tidings.items" .Values.extraVolumes | trim | nindent 8 }}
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
        {{- include "tidings.volumes" $brokers | trim | nindent 8 }}
      containers:
        - name: hand-over
          {{- include "tidings.container" $brokers | nindent 10 }}
          command: [sh, -c, {{ print (.Files.Get "scripts/sign-in.sh") (.Files.Get "scripts/hand-over.sh") | toJson }}, helm]
          env:
            - {name: BROKERS, value: {{ $name }}-broker}
            - {name: COUNT, value: "{{ .Values.brokers.replicas }}"}
            {{- include "tidings.signIn" . | trim | nindent 12 }}
            {{- include "tidings.items" .Values.extraEnv | trim | nindent 12 }}
          resources: {{ $resources }}

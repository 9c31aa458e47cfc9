{{- $name := include "tidings.name" . }}
{{- $hook := list . "hook" }}
{{- $brokers := list . "broker" }}
{{- $resources := "{requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 256Mi}}" -}}
# Helm changes nothing unless the Jobs that run before it succeed.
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
      labels: {{ include "tidings.podLabels" $hook }}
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
            {{- if eq $role "broker" }}
            {{- range $variable, $value := include "tidings.firstSettings" $ | fromYaml }}
            - {name: {{ $variable }}, value: {{ quote $value }}}
            {{- end }}
            {{- end }}
            - name: SECRETS
              value: >-
                {{- range $volume, $source := include "tidings.secretsOf" $nodes | fromYaml }}
                {{- range $key, $_ := $source.keys }}
                {{ $source.secret }}=/run/secrets/{{ $volume }}/{{ $key }}
                {{- end }}
                {{- end }}
          resources: {{ $resources }}
        {{- end }}
{{- $settings := include "tidings.settings" . }}
{{- $apply := dict "URLS" (include "tidings.brokerURLs" .) "SETTINGS" $settings "DIGEST" (sha256sum $settings | trunc 8) "CONFIRMED" .Values.confirmDeletion }}
{{- $leave := dict "BROKERS" (printf "%s-broker" $name) "COUNT" .Values.brokers.replicas }}
{{- $before := "pre-upgrade,pre-rollback" }}
{{- $jobs := list
  (dict "name" "settings" "script" "settings" "events" $before "env" (merge (dict "STAGE" "before") $apply))
  (dict "name" "hand-over" "script" "hand-over" "events" $before "env" $leave)
  (dict "name" "finish" "script" "settings" "events" "post-install,post-upgrade,post-rollback" "env" (merge (dict "STAGE" "after") $apply)) }}
{{- if not .Values.access.enabled }}
{{- $jobs = prepend $jobs (dict "name" "access" "script" "keep-access" "events" (ternary $before "pre-rollback" (not .Values.access.confirmOpening)) "env" (dict "URLS" $apply.URLS)) }}
{{- end }}
{{- if gt (int .Values.shards.count) 1 }}
{{- $split := dict "URLS" $apply.URLS "COUNT" .Values.shards.count "TOGETHER" (join "," .Values.shards.together) }}
{{- $jobs = append $jobs (dict "name" "split" "script" "split" "events" "post-install,post-upgrade" "env" $split) }}
{{- end }}
{{- range $index, $job := $jobs }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-{{ $job.name }}
  labels: {{- include "tidings.labels" $hook | nindent 4 }}
  annotations:
    helm.sh/hook: {{ $job.events }}
    helm.sh/hook-weight: "{{ add1 $index }}"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  backoffLimit: 0
  template:
    metadata:
      labels: {{ include "tidings.podLabels" $hook }}
    spec:
      restartPolicy: Never
      {{- include "tidings.pod" $brokers | nindent 6 }}
      volumes:
        - {name: data, emptyDir: {}}
        {{- include "tidings.volumes" $brokers | trim | nindent 8 }}
      containers:
        - name: {{ $job.name }}
          {{- include "tidings.container" $brokers | nindent 10 }}
          {{- $needsCluster := ternary ($.Files.Get "scripts/needs-cluster.sh") "" (hasPrefix "post-" $job.events) }}
          command: [sh, -c, {{ print ($.Files.Get "scripts/sign-in.sh") $needsCluster ($.Files.Get (printf "scripts/%s.sh" $job.script)) | toJson }}, helm]
          env:
            {{- range $variable, $value := $job.env }}
            - {name: {{ $variable }}, value: {{ default "" $value | quote }}}
            {{- end }}
            {{- include "tidings.signIn" $ | trim | nindent 12 }}
            {{- include "tidings.items" $.Values.extraEnv | trim | nindent 12 }}
          resources: {{ $resources }}
{{- end }}

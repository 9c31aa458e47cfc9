{{/* The name of the Service, and the prefix of all other names. It leaves room for what Kubernetes appends to the names of pods. */}}
{{- define "tidings.name" -}}
{{ ternary .Release.Name (printf "%s-tidings" .Release.Name) (contains "tidings" .Release.Name) | trunc 40 | trimSuffix "-" }}
{{- end }}

{{/* Templates that take a list expect the root context and a component, such as broker or edge. */}}
{{- define "tidings.selector" -}}
app.kubernetes.io/name: tidings
app.kubernetes.io/instance: {{ (first .).Release.Name | quote }}
app.kubernetes.io/component: {{ last . }}
{{- end }}

{{- define "tidings.labels" -}}
{{ include "tidings.selector" . }}
app.kubernetes.io/managed-by: {{ (first .).Release.Service }}
app.kubernetes.io/version: {{ (first .).Chart.AppVersion | quote }}
{{- end }}

{{/* The labels of a pod. Those of the selector win. */}}
{{- define "tidings.podLabels" -}}
{{ merge (include "tidings.selector" . | fromYaml) ((first .).Values.podLabels | default dict) | toJson }}
{{- end }}

{{/* It is empty for a cluster without a name. */}}
{{- define "tidings.clusterName" -}}
{{ dig "cluster-name" (printf "%s/%s" .Release.Namespace .Release.Name | trunc 64) .Values.options }}
{{- end }}

{{/* The options of a role, as YAML. Numbers become text here, because Helm would print a large one as 1e+06. */}}
{{- define "tidings.options" -}}
{{- $values := (first .).Values }}
{{- $options := dict }}
{{- range $given := list $values.options (index $values (printf "%ss" (last .))).options }}
{{- range $name, $value := $given }}
{{- $_ := set $options $name (ternary $value (toString (int64 $value)) (kindIs "string" $value)) }}
{{- end }}
{{- end }}
{{- /* Jobs connect to brokers by name. */}}
{{- if and (eq (last .) "broker") $options.hosts }}
{{- $_ := set $options "hosts" (printf "%s,*.%s-broker" $options.hosts (include "tidings.name" (first .))) }}
{{- end }}
{{- toYaml $options }}
{{- end }}

{{- define "tidings.arguments" -}}
{{- range $name, $value := omit (include "tidings.options" . | fromYaml) "cluster-name" }}
- {{ printf "--%s=%s" $name $value | quote }}
{{- end }}
{{- end }}

{{/* The volume's values as they were given. Kubernetes rewrites a size such as 1024Mi, so the claim template cannot be compared. */}}
{{- define "tidings.storage" -}}
size={{ .Values.brokers.storage.size }},className={{ .Values.brokers.storage.className }}
{{- end }}

{{/* The settings of the cluster, as JSON with texts. */}}
{{- define "tidings.settings" -}}
{{- $settings := dict "replicas" "3" }}
{{- range $name, $value := .Values.settings }}
{{- if not (kindIs "invalid" $value) }}
{{- $_ := set $settings $name (ternary $value (toString (int64 $value)) (kindIs "string" $value)) }}
{{- end }}
{{- end }}
{{- toRawJson $settings }}
{{- end }}

{{- define "tidings.replicasPerShard" -}}
{{ (include "tidings.settings" . | fromJson).replicas }}
{{- end }}

{{/* The variables with which brokers form a cluster, as YAML. Further brokers join the cluster that the first ones form. */}}
{{- define "tidings.firstSettings" -}}
TIDINGS_BOOTSTRAP: manual
TIDINGS_BOOTSTRAP_EXPECT: {{ include "tidings.replicasPerShard" . | quote }}
{{- range $name, $value := include "tidings.settings" . | fromJson }}
TIDINGS_{{ upper $name | replace "-" "_" }}: {{ quote $value }}
{{- end }}
{{- end }}

{{/* For Jobs. The Service for clients can require TLS. */}}
{{- define "tidings.brokerURLs" -}}
{{- $brokers := printf "%s-broker" (include "tidings.name" .) }}
{{- range until (int .Values.brokers.replicas) }}http://{{ $brokers }}-{{ . }}.{{ $brokers }}:8080 {{ end }}
{{- end }}

{{/* The files that nodes read from Secrets, as YAML: for each volume its Secret, and the variable for each key. */}}
{{- define "tidings.secrets" -}}
cluster:
  secret: {{ .Values.clusterSecret | quote }}
  keys: {cluster-secret: TIDINGS_CLUSTER_SECRET_FILE}
{{- if .Values.access.enabled }}
access:
  secret: {{ .Values.access.secret | quote }}
  keys:
    rules: TIDINGS_ACCESS
    token-secret: TIDINGS_JWT_SECRET_FILE
    {{- if .Values.access.passwords }}
    passwords: TIDINGS_PASSWORD_FILE
    {{- end }}
    {{- if .Values.access.applications }}
    applications: TIDINGS_APPLICATIONS
    {{- end }}
{{- end }}
{{- if .Values.postgres.secret }}
postgres:
  secret: {{ .Values.postgres.secret | quote }}
  keys: {url: TIDINGS_POSTGRES_FILE}
{{- end }}
{{- if .Values.tls.secret }}
tls:
  secret: {{ .Values.tls.secret | quote }}
  keys: {tls.crt: TIDINGS_CERTIFICATE, tls.key: TIDINGS_KEY{{ if .Values.tls.clientCertificates }}, ca.crt: TIDINGS_CLIENT_CA{{ end }}}
{{- end }}
{{- end }}

{{/* The Secrets that a role needs. Only edges serve clients, so brokers do not get the private key. Only brokers read the database. */}}
{{- define "tidings.secretsOf" -}}
{{- $secrets := include "tidings.secrets" (first .) | fromYaml }}
{{- toYaml (omit $secrets (ternary "tls" "postgres" (eq (last .) "broker"))) }}
{{- end }}

{{- define "tidings.environment" -}}
{{- $ := first . }}
{{- $role := last . -}}
- {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
- {name: TIDINGS_NODE, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
- {name: TIDINGS_EVENT_LOOPS, valueFrom: {resourceFieldRef: {resource: requests.cpu, divisor: "1"}}}
- {name: TIDINGS_ROLE, value: {{ $role }}}
- {name: TIDINGS_HTTP, value: "*:8080"}
- {name: TIDINGS_CLUSTER, value: "*:7400"}
- {name: TIDINGS_CLUSTER_NAME, value: {{ include "tidings.clusterName" $ | quote }}}
- {name: TIDINGS_ADVERTISE, value: "[$(POD_IP)]:7400"}
- {name: TIDINGS_JOIN, value: "{{ include "tidings.name" $ }}-broker:7400"}
- {name: TIDINGS_DRAIN_WINDOW, value: "{{ $.Values.drainSeconds }}s"}
{{- if eq $role "broker" }}
- {name: TIDINGS_DATA, value: /var/lib/tidings}
{{- /* Kubernetes copies this label from the machine to the pod, since version 1.35. Without it, the variable is empty and has no effect. */}}
- {name: TIDINGS_RACK, valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}}
- {name: TIDINGS_MQTT, value: "off"}
- {name: TIDINGS_REDIS, value: "off"}
{{- if $.Values.postgres.secret }}
- {name: TIDINGS_POSTGRES_TOPICS, value: {{ join "," $.Values.postgres.topics | required "postgres.topics must name the topics to which the database may publish" | quote }}}
{{- end }}
{{- else if $.Values.tls.secret }}
- {name: TIDINGS_HTTPS, value: "*:8443"}
- {name: TIDINGS_MQTTS, value: "*:8883"}
- {name: TIDINGS_REDIS_TLS, value: "*:6380"}
- {name: TIDINGS_MQTT, value: "off"}
- {name: TIDINGS_REDIS, value: "off"}
{{- else }}
- {name: TIDINGS_MQTT, value: "*:1883"}
- {name: TIDINGS_REDIS, value: "*:6379"}
{{- end }}
{{- if not $.Values.access.enabled }}
- {name: TIDINGS_AUTH, value: none}
- {name: TIDINGS_HOSTS, value: {{ compact (list (printf "*.%s-broker" (include "tidings.name" $)) $.Values.ingress.host) | join "," | quote }}}
{{- end }}
{{- range $volume, $source := include "tidings.secretsOf" . | fromYaml }}
{{- range $key, $variable := $source.keys }}
- {name: {{ $variable }}, value: /run/secrets/{{ $volume }}/{{ $key }}}
{{- end }}
{{- end }}
{{- include "tidings.items" $.Values.extraEnv }}
{{- end }}

{{/* The items of a list, to continue another list. */}}
{{- define "tidings.items" -}}
{{- range . }}
- {{ toJson . }}
{{- end }}
{{- end }}

{{/* The volumes that the containers of a role mount, except the data directory. */}}
{{- define "tidings.volumes" -}}
{{- range $volume, $source := include "tidings.secretsOf" . | fromYaml }}
- {name: {{ $volume }}, secret: {secretName: {{ quote $source.secret }}, defaultMode: 0440}}
{{- end }}
{{- include "tidings.items" (first .).Values.extraVolumes }}
{{- end }}

{{/* The variables of scripts/sign-in.sh. */}}
{{- define "tidings.signIn" -}}
{{- if .Values.access.enabled }}
{{- $options := include "tidings.options" (list . "broker") | fromYaml }}
- {name: TOKEN_SECRET, value: /run/secrets/access/token-secret}
- {name: ISSUER, value: {{ get $options "jwt-issuer" | quote }}}
- {name: AUDIENCE, value: {{ get $options "jwt-audience" | quote }}}
{{- end }}
{{- end }}

{{/* What all containers of a role have in common. */}}
{{- define "tidings.container" -}}
{{- $ := first . -}}
image: "{{ $.Values.image.repository }}:{{ $.Values.image.tag | default $.Chart.AppVersion }}{{ with $.Values.image.digest }}@{{ . }}{{ end }}"
imagePullPolicy: {{ $.Values.image.pullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities: {drop: [ALL]}
volumeMounts:
  {{- range $volume, $_ := include "tidings.secretsOf" . | fromYaml }}
  - {name: {{ $volume }}, mountPath: /run/secrets/{{ $volume }}, readOnly: true}
  {{- end }}
  {{- if eq (last .) "broker" }}
  - {name: data, mountPath: /var/lib/tidings}
  {{- end }}
  {{- include "tidings.items" $.Values.extraVolumeMounts | trim | nindent 2 }}
{{- end }}

{{/* What all pods of a role have in common. After 'helm upgrade --reuse-values', newer values lack their defaults. */}}
{{- define "tidings.pod" -}}
{{- $ := first . }}
{{- $own := index $.Values (printf "%ss" (last .)) -}}
{{- /* The variables that Kubernetes sets for the Service 'tidings' would look like options. */ -}}
enableServiceLinks: false
automountServiceAccountToken: false
{{- with $.Values.serviceAccountName }}
serviceAccountName: {{ quote . }}
{{- end }}
{{- $user := ternary $.Values.podSecurityContext (dict "runAsUser" 7400 "runAsGroup" 7400 "fsGroup" 7400) (hasKey $.Values "podSecurityContext") }}
{{- $restricted := dict "runAsNonRoot" true "fsGroupChangePolicy" "OnRootMismatch" "seccompProfile" (dict "type" "RuntimeDefault") }}
securityContext: {{ mergeOverwrite $restricted $user | toJson }}
{{- with $.Values.image.pullSecrets }}
imagePullSecrets:
  {{- range . }}
  - name: {{ quote . }}
  {{- end }}
{{- end }}
{{- range $field := list "nodeSelector" "tolerations" "priorityClassName" }}
{{- with index $own $field }}
{{ $field }}: {{ toJson . }}
{{- end }}
{{- end }}
{{- end }}

{{/* The same for the pods that take backups, which can have a service account of their own. */}}
{{- define "tidings.backupPod" -}}
{{- $pod := include "tidings.pod" (list . "broker") | fromYaml }}
{{- with .Values.backup.serviceAccountName }}{{ $_ := set $pod "serviceAccountName" . }}{{ end }}
{{- toYaml $pod }}
{{- end }}

{{/* The pod template of a role, up to the fields of its container that differ between roles. */}}
{{- define "tidings.node" -}}
{{- $ := first . }}
{{- $own := index $.Values (printf "%ss" (last .)) }}
{{- $selector := include "tidings.selector" . | fromYaml | toJson -}}
metadata:
  labels: {{ include "tidings.podLabels" . }}
  {{- with $own.podAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- include "tidings.pod" . | nindent 2 }}
  {{- /* 5 s of preStop, draining, up to 20 s to close the log, and 5 s to spare. */}}
  terminationGracePeriodSeconds: {{ add $.Values.drainSeconds 30 }}
  affinity:
    podAntiAffinity:
      {{- if eq $own.spread "required" }}
      requiredDuringSchedulingIgnoredDuringExecution:
        - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {{ $selector }}}}
      {{- else }}
      preferredDuringSchedulingIgnoredDuringExecution:
        - weight: 100
          podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {{ $selector }}}}
      {{- end }}
  topologySpreadConstraints:
    - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: ScheduleAnyway, labelSelector: {matchLabels: {{ $selector }}}}
  volumes:
    {{- include "tidings.volumes" . | trim | nindent 4 }}
  containers:
    - name: tidings
      {{- include "tidings.container" . | nindent 6 }}
      args:
        - serve
        {{- include "tidings.arguments" . | trim | nindent 8 }}
      env:
        {{- include "tidings.environment" . | nindent 8 }}
      resources: {{ toJson $own.resources }}
      livenessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 10, timeoutSeconds: 5, failureThreshold: 6}
      readinessProbe: {httpGet: {path: /readyz, port: http}, periodSeconds: 2, timeoutSeconds: 3, failureThreshold: 3}
{{- end }}

{{- define "tidings.budget" -}}
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "tidings.name" (first .) }}-{{ last . }}
  labels: {{- include "tidings.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "tidings.selector" . | nindent 6 }}
{{- end }}

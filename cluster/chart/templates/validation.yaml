{{- /* Mistakes that the schema cannot express. */}}
{{- $name := include "tidings.name" . }}
{{- if not (regexMatch "^[a-z][-a-z0-9]*$" $name) }}
{{- fail (printf "'%s' cannot be the name of a Service. Choose a release name that begins with a letter and has no dot." $name) }}
{{- end }}
{{- /* Kubernetes would refuse this only after Helm has changed the edges. */}}
{{- $brokers := lookup "apps/v1" "StatefulSet" .Release.Namespace (printf "%s-broker" $name) }}
{{- $installed := $brokers | dig "metadata" "annotations" "tidings/storage" "" }}
{{- if and $installed (ne $installed (include "tidings.storage" .)) }}
{{- fail (printf "Kubernetes does not allow changing brokers.storage after the installation. Keep %s." $installed) }}
{{- end }}
{{- $perShard := include "tidings.replicasPerShard" . | int }}
{{- if lt (int .Values.brokers.replicas) $perShard }}
{{- fail (printf "brokers.replicas is %d, but each shard has %d replicas. Use more brokers, or lower settings.replicas." (int .Values.brokers.replicas) $perShard) }}
{{- end }}
{{- if or (hasKey .Values.brokers.options "cluster-name") (hasKey .Values.edges.options "cluster-name") }}
{{- fail "All nodes need the same cluster-name. Set it in options." }}
{{- end }}
{{- if and .Values.edges.autoscaling.enabled (gt (int .Values.edges.replicas) (int .Values.edges.autoscaling.maxReplicas)) }}
{{- fail "edges.replicas is higher than edges.autoscaling.maxReplicas. Raise the maximum." }}
{{- end }}
{{- if and .Values.tls.clientCertificates (not .Values.tls.secret) }}
{{- fail "tls.clientCertificates needs tls.secret." }}
{{- end }}
{{- if and .Values.serviceMonitor.enabled .Values.access.enabled (not .Values.serviceMonitor.tokenSecret) }}
{{- fail "With access control, Prometheus needs a token. Set serviceMonitor.tokenSecret." }}
{{- end }}
{{- if and .Values.prometheusRule.enabled (not .Values.serviceMonitor.enabled) }}
{{- fail "The alerts need the metrics. Set serviceMonitor.enabled too." }}
{{- end }}
{{- if and .Values.access.confirmOpening .Values.access.enabled }}
{{- fail "access.confirmOpening would let a later mistake open the cluster. Remove it, or set access.enabled=false." }}
{{- end }}
{{- if and .Values.access.applications (not .Values.access.enabled) }}
{{- fail "Applications need access control. Set access.enabled." }}
{{- end }}
{{- if and .Values.ingress.host (not .Values.ingress.tlsSecret) (not .Values.ingress.withoutTLS) }}
{{- fail "Without TLS, the Ingress would expose tokens and passwords. Set ingress.tlsSecret, or ingress.withoutTLS if something else encrypts." }}
{{- end }}
{{- with .Values.backup }}
{{- $continuous := dig "continuous" "to" "" . }}
{{- if ne (empty .schedule) (empty .to) }}
{{- fail "Regular backups need backup.schedule and backup.to. Set both, or neither. For a continuous backup, set backup.continuous.to instead." }}
{{- end }}
{{- if and .secret (not (or .to $continuous)) }}
{{- fail "backup.secret alone takes no backup. Set a place in backup.continuous.to or backup.to." }}
{{- end }}
{{- if and .to (eq (trimSuffix "/" .to) (trimSuffix "/" $continuous)) }}
{{- fail "The lifecycle rule for backup.to would damage the continuous backup. Give backup.continuous.to a place of its own." }}
{{- end }}
{{- end }}
{{- range $role := list "broker" "edge" }}
{{- $given := include "tidings.options" (list $ $role) | fromYaml | keys }}
{{- range $.Values.extraEnv }}
{{- if hasPrefix "TIDINGS_" .name }}
{{- $given = append $given (trimPrefix "TIDINGS_" .name | lower | replace "_" "-") }}
{{- end }}
{{- end }}
{{- range $option := $given }}
{{- if has $option (splitList " " "retention topic-retention unstored presence-events max-message replicas replace-after durability edge-timeout") }}
{{- fail (printf "'%s' is a setting of the cluster. Remove it from the options and extraEnv, and set settings.%s." $option $option) }}
{{- end }}
{{- if eq $option "config" }}
{{- fail "The chart cannot see the settings in a configuration file, and would undo them. Move the file's content to settings and options." }}
{{- end }}
{{- if has $option (splitList " " "role node http https mqtt mqtts redis redis-tls cluster advertise join bootstrap bootstrap-expect data drain-window auth access applications jwt-secret-file password-file cluster-secret-file certificate key client-ca") }}
{{- fail (printf "The chart sets the option '%s' itself. Remove it from the options and extraEnv; values.yaml describes the values to use instead." $option) }}
{{- end }}
{{- end }}
{{- end }}

{{- $name := include "tidings.name" . }}
{{- $labels := include "tidings.labels" (list . "hook") }}
{{- $volume := false }}
{{- range $index := until (int .Values.brokers.replicas) }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-broker-%d" $name $index) }}{{ $volume = true }}{{ end }}
{{- end }}
{{- if not (or .Values.existingCluster $volume) -}}
# A cluster keeps the name of its installation. As a hook, this is not touched by upgrades, and one of an older chart gets no name.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-name
  labels: {{- $labels | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-delete-policy: before-hook-creation
data:
  name: {{ get (include "tidings.options" (list . "broker") | fromYaml) "cluster-name" | default (printf "%s/%s" .Release.Namespace .Release.Name | trunc 64) | quote }}
{{- if not .Values.restore.from }}
---
# While this exists, the first broker runs 'tidings init'.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-init
  labels: {{- $labels | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install
    helm.sh/hook-delete-policy: before-hook-creation
data:
  create: "yes"
{{- end }}
{{- end }}
---
# Removes that permission, after the Jobs have seen the cluster work. A hook can only delete what it has replaced.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-init
  labels: {{- $labels | nindent 4 }}
  annotations:
    helm.sh/hook: post-install,post-upgrade,post-rollback
    helm.sh/hook-weight: "100"
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
data:
  create: "no"

{{- if .Values.prometheusRule.enabled }}
{{- /* The file is that of the Compose cluster. Here, the job has the name of the release. */}}
{{- $backupJob := printf `job="%s-backup"` .Release.Name }}
{{- $text := .Files.Get "alerts.yaml" | replace `job="tidings-backup"` $backupJob | replace `job="tidings"` (printf "job=%q" .Release.Name) }}
{{- /* An external label would change all series of a Prometheus that other applications share. */}}
{{- with .Values.prometheusRule.docsURL }}
{{- $text = regexReplaceAllLiteral `[{]{2} or [$]externalLabels.tidings_docs "[^"]*" [}]{2}` $text (trimSuffix "/" .) }}
{{- end }}
{{- $groups := (fromYaml $text).groups }}
{{- $unknown := .Values.prometheusRule.without -}}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "tidings.name" . }}
  labels: {{ merge (include "tidings.labels" (list . "metrics") | fromYaml) .Values.prometheusRule.labels | toJson }}
spec:
  groups:
    {{- range required "The chart has no alerts.yaml. In the repository it is a link: copy the chart with 'cp -rL'." $groups }}
    - name: {{ .name }}
      rules:
        {{- range .rules }}
        {{- $unknown = without $unknown .alert }}
        {{- /* A pod that has never been scheduled is no target. */}}
        {{- if and (eq .alert "TidingsBackupBehind") (dig "continuous" "to" "" $.Values.backup) }}
        {{- $_ := set . "expr" (printf "%s or absent(up{%s})" .expr $backupJob) }}
        {{- end }}
        {{- if not (has .alert $.Values.prometheusRule.without) }}
        - {{ toJson . }}
        {{- end }}
        {{- end }}
    {{- end }}
{{- with $unknown }}
{{- fail (printf "There is no alert '%s'. Remove it from prometheusRule.without." (first .)) }}
{{- end }}
{{- end }}

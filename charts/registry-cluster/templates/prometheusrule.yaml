{{- with (.Values.monitoring).prometheusRule }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "registry-cluster.name" $ }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- merge dict (.labels | default dict) (include "registry-cluster.labels" $ | fromYaml) | toYaml | nindent 4 }}
{{- $values := . }}
{{- $selector := printf "job=%q" (include "registry-cluster.job" $) }}
{{- $group := first ($.Files.Get "files/alerts.yaml" | replace `job="registry"` $selector | fromYaml).groups }}
{{- $unmatched := .disabled | default list }}
{{- $rules := list }}
{{- range $group.rules }}
{{- if has .alert $unmatched }}
{{- $unmatched = without $unmatched .alert }}
{{- else }}
{{- $_ := mergeOverwrite .labels (dict "namespace" $.Release.Namespace) ($values.alertLabels | default dict) }}
{{- if $values.runbookURL }}
{{- $_ := set .annotations "runbook_url" (printf "%s#%s" $values.runbookURL (lower .alert)) }}
{{- end }}
{{- $rules = append $rules . }}
{{- end }}
{{- end }}
{{- if $unmatched }}
{{- fail (printf "monitoring.prometheusRule.disabled: no alert is named %s" (join ", " $unmatched)) }}
{{- end }}
spec:
  groups:
    - name: {{ $group.name }}
      rules:
        {{- toYaml $rules | nindent 8 }}
{{- end }}
{{- end }}

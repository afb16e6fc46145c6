{{- define "registry-cluster.name" -}}
{{- .Values.name | default .Release.Name -}}
{{- end -}}

{{/* Recursively removes null and empty values from a map. */}}
{{- define "registry-cluster.prune" -}}
{{- range $key, $value := . -}}
{{- if kindIs "map" $value -}}
{{- include "registry-cluster.prune" $value -}}
{{- end -}}
{{- if or (kindIs "invalid" $value) (and (or (kindIs "map" $value) (kindIs "slice" $value)) (empty $value)) -}}
{{- $_ := unset $ $key -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{/* Not empty if the cluster accepts TLS. */}}
{{- define "registry-cluster.tls" -}}
{{- if has (.Values.security | default dict).mode (list "Permissive" "Strict") }}true{{ end -}}
{{- end -}}

{{- define "registry-cluster.labels" -}}
app.kubernetes.io/name: registry
app.kubernetes.io/instance: {{ include "registry-cluster.name" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimAll "-_." }}
{{- end -}}

{{/* The Prometheus job label of the members. */}}
{{- define "registry-cluster.job" -}}
{{ .Release.Namespace }}/{{ include "registry-cluster.name" . }}
{{- end -}}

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

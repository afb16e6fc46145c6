{{- /* A template, because Helm never upgrades files in crds/. crdgen generates the files. */ -}}
{{- if .Values.crds.create }}
{{- range list "registryclusters" "registrypolicies" }}
{{- $crd := $.Files.Get (printf "files/%s.registry.dev.yaml" .) | fromYaml }}
{{- $labels := include "registry-operator.labels" $ | fromYaml }}
{{- $_ := set $crd.metadata "labels" (merge $labels ($crd.metadata.labels | default dict)) }}
{{- if $.Values.crds.keep }}
{{- $keep := dict "helm.sh/resource-policy" "keep" "argocd.argoproj.io/sync-options" "Prune=false,Delete=false" }}
{{- $_ := set $crd.metadata "annotations" (merge $keep ($crd.metadata.annotations | default dict)) }}
{{- end }}
---
{{ toYaml $crd }}
{{- end }}
{{- end }}

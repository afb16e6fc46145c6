{{- /* Renders only values that are set, so CRD defaults apply and kubectl scale can own `replicas`. */ -}}
{{- $spec := omit (deepCopy .Values) "name" "labels" "annotations" "monitoring" "test" "global" }}
{{- include "registry-cluster.prune" $spec }}
apiVersion: registry.dev/v1alpha1
kind: RegistryCluster
metadata:
  name: {{ include "registry-cluster.name" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "registry-cluster.labels" . | nindent 4 }}
    {{- with .Values.labels }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  {{- with .Values.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
{{- if $spec }}
spec:
  {{- toYaml $spec | nindent 2 }}
{{- else }}
spec: {}
{{- end }}

{{- with (.Values.monitoring).podMonitor }}
{{- if .enabled }}
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ include "registry-cluster.name" $ }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- merge dict (.labels | default dict) (include "registry-cluster.labels" $ | fromYaml) | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels:
      app.kubernetes.io/name: registry
      registry.dev/cluster: {{ include "registry-cluster.name" $ | quote }}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      interval: {{ .interval | default "30s" }}
      relabelings:
        - action: replace
          targetLabel: job
          replacement: {{ include "registry-cluster.job" $ }}
        # Unlike its address, a member's name survives a restart.
        - action: replace
          targetLabel: instance
          sourceLabels: [__meta_kubernetes_pod_name]
{{- end }}
{{- end }}

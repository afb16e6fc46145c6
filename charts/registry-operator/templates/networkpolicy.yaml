{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "registry-operator.fullname" . }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "registry-operator.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "registry-operator.selector" . | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    # Metrics and probes.
    - ports:
        - port: http
  egress:
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
    # The API server cannot be matched by a pod selector.
    - ports:
        {{- range .Values.networkPolicy.apiServerPorts }}
        - port: {{ . }}
        {{- end }}
    # The admin API of members.
    - to:
        - namespaceSelector: {}
          podSelector:
            matchLabels:
              app.kubernetes.io/name: registry
      ports:
        - port: 9080
        {{- if (.Values.sync).enabled }}
        # Their client API.
        - port: 8080
        {{- end }}
{{- end }}

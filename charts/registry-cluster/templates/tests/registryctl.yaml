{{- $name := include "registry-cluster.name" . }}
{{- $pod := .Values.podTemplate | default dict }}
{{- $local := printf "registry.dev/registry:%s" (.Chart.AppVersion | replace "+" "_") }}
{{- $image := .Values.test.image | default .Values.image | default $local }}
{{- $pullPolicy := .Values.imagePullPolicy | default "" }}
{{- /* The project does not own registry.dev, so images with that name must be loaded, not pulled. */}}
{{- $forced := and (eq $pullPolicy "Always") (or .Values.test.image .Values.image) }}
{{- if and (hasPrefix "registry.dev/" $image) (not $forced) }}
{{- $pullPolicy = "Never" }}
{{- end }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-test
  namespace: {{ .Release.Namespace }}
  labels:
    app.kubernetes.io/name: registry-test
    app.kubernetes.io/instance: {{ $name }}
    # A sidecar can keep the pod from completing, so it joins a mesh only if the cluster does.
    sidecar.istio.io/inject: {{ dig "sidecar.istio.io/inject" "false" ($pod.labels | default dict) | quote }}
  annotations:
    linkerd.io/inject: {{ dig "linkerd.io/inject" "disabled" ($pod.annotations | default dict) | quote }}
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  # Retry until the cluster is available.
  restartPolicy: OnFailure
  activeDeadlineSeconds: 240
  automountServiceAccountToken: false
  enableServiceLinks: false
  {{- with .Values.imagePullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  securityContext:
    runAsNonRoot: true
    {{- range $id, $value := $pod.securityContext }}
    {{- if not (kindIs "invalid" $value) }}
    {{ $id }}: {{ int64 $value }}
    {{- end }}
    {{- end }}
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: registryctl
      image: {{ $image }}
      {{- with $pullPolicy }}
      imagePullPolicy: {{ . }}
      {{- end }}
      # A linearizable read, which requires a quorum.
      command: [/bin/registryctl, --endpoints={{ $name }}.{{ .Release.Namespace }}.svc:8080, --timeout=60s, services]
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: [ALL]
      resources:
        requests:
          cpu: 10m
          memory: 16Mi
        limits:
          memory: 64Mi
  {{- if include "registry-cluster.tls" . }}
      args: [--namespace={{ .Release.Namespace }}, --ca-file=/registry/ca.crt, --token-file=/registry/token]
      volumeMounts:
        - {name: registry, mountPath: /registry, readOnly: true}
  volumes:
    - name: registry
      projected:
        sources:
          - configMap:
              name: {{ $name }}.{{ .Release.Namespace }}.ca
          - serviceAccountToken:
              audience: {{ $name }}.{{ .Release.Namespace }}.svc
              path: token
  {{- end }}

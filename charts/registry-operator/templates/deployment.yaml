{{- $name := include "registry-operator.fullname" . }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace }}
  labels:
    {{- include "registry-operator.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  revisionHistoryLimit: 3
  # The old pod stays until the new one is ready, so a bad image causes no outage.
  strategy:
    type: RollingUpdate
    rollingUpdate:
      maxSurge: 1
      maxUnavailable: 0
  selector:
    matchLabels:
      {{- include "registry-operator.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "registry-operator.selector" . | nindent 8 }}
        {{- with .Values.commonLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        kubectl.kubernetes.io/default-container: operator
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "registry-operator.serviceAccount" . }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . }}
        {{- end }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      # Time to finish the current step and release the Lease.
      terminationGracePeriodSeconds: 30
      securityContext:
        {{- include "registry-operator.podSecurityContext" . | nindent 8 }}
      containers:
        - name: operator
          image: {{ include "registry-operator.image" . }}
          imagePullPolicy: {{ include "registry-operator.pullPolicy" . }}
          command: [/bin/registry-operator]
          {{- if or .Values.watchNamespaces .Values.extraArgs }}
          args:
            {{- range .Values.watchNamespaces }}
            - --watch-namespace={{ . }}
            {{- end }}
            {{- range .Values.extraArgs }}
            - {{ . | quote }}
            {{- end }}
          {{- end }}
          env:
            # A restarted container keeps its Lease.
            - name: REGISTRY_OPERATOR_IDENTITY
              valueFrom:
                fieldRef:
                  # Explicit, or server-side apply conflicts with the defaulted value.
                  apiVersion: v1
                  fieldPath: metadata.name
            - name: REGISTRY_OPERATOR_NODE_IMAGE
              value: {{ .Values.nodeImage | default (include "registry-operator.image" .) }}
            - name: REGISTRY_OPERATOR_POD_IDS
              value: {{ .Values.nodePodIDs | default "auto" }}
            - name: REGISTRY_OPERATOR_CLUSTER_DOMAIN
              value: {{ .Values.clusterDomain }}
            - name: REGISTRY_OPERATOR_LOG
              value: {{ .Values.log.filter | quote }}
            - name: REGISTRY_OPERATOR_LOG_FORMAT
              value: {{ .Values.log.format }}
            {{- if (.Values.sync).enabled }}
            - name: REGISTRY_OPERATOR_SYNC
              value: "true"
            {{- with .Values.sync.importNetworks }}
            - name: REGISTRY_OPERATOR_SYNC_IMPORT_NETWORK
              value: {{ join "," . | quote }}
            {{- end }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: http
              containerPort: 8080
          # Independent of the API server, whose outage a restart cannot fix.
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 3
            failureThreshold: 3
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 3
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      topologySpreadConstraints:
        {{- if .Values.topologySpreadConstraints }}
        {{- toYaml .Values.topologySpreadConstraints | nindent 8 }}
        {{- else }}
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "registry-operator.selector" . | nindent 14 }}
        {{- end }}

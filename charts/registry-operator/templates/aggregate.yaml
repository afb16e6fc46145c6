{{- if and .Values.rbac.create .Values.rbac.aggregate }}
{{- $name := include "registry-operator.fullname" . }}
# The built-in edit and admin roles include view.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-view
  labels:
    {{- include "registry-operator.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [registry.dev]
    resources: [registryclusters, registryclusters/status, registryclusters/scale, registrypolicies]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-edit
  labels:
    {{- include "registry-operator.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [registry.dev]
    resources: [registryclusters]
    verbs: [create, update, patch, delete, deletecollection]
  - apiGroups: [registry.dev]
    resources: [registryclusters/scale]
    verbs: [update, patch]
---
# Like RoleBindings, policies grant access, so the edit role cannot write them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-admin
  labels:
    {{- include "registry-operator.labels" . | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [registry.dev]
    resources: [registrypolicies]
    verbs: [create, update, patch, delete, deletecollection]
{{- end }}

# Three members that require TLS and authorize every request. See docs/kubernetes/security.md.
apiVersion: registry.dev/v1alpha1
kind: RegistryCluster
metadata:
  name: registry
  labels:
    app.kubernetes.io/name: registry
    app.kubernetes.io/instance: registry
spec:
  security:
    mode: Strict

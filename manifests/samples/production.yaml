# Three members on separate nodes. Set `image` to your own copy, and scale by editing `replicas`.
# The operator derives the quotas from the memory limit and reports them in `status.quotas`.
# Clients need TLS and a ServiceAccount token: see docs/kubernetes/security.md.
apiVersion: registry.dev/v1alpha1
kind: RegistryCluster
metadata:
  name: registry
  labels:
    app.kubernetes.io/name: registry
    app.kubernetes.io/instance: registry
spec:
  antiAffinity: Required
  image: registry.dev/registry:0.2.0
  podDisruptionBudget:
    enabled: true
  replicas: 3
  resources:
    limits:
      memory: 1Gi
    requests:
      cpu: 500m
      memory: 1Gi
  security:
    mode: Strict
  storage:
    retention:
      whenDeleted: Retain
      whenScaled: Retain
    size: 20Gi

# Three members on separate nodes. Set `image` to your own copy, and scale by editing `replicas`.
# The operator derives the quotas from the memory limit and reports them in `status.quotas`.
# Clients need TLS and a ServiceAccount token: see docs/kubernetes/security.md.
name: registry
replicas: 3
image: registry.dev/registry:0.2.0
storage:
  size: 20Gi
  retention:
    whenDeleted: Retain
    whenScaled: Retain
resources:
  requests:
    cpu: 500m
    memory: 1Gi
  # No CPU limit: throttling delays heartbeats and requests.
  limits:
    memory: 1Gi
antiAffinity: Required
podDisruptionBudget:
  enabled: true
security:
  mode: Strict

# Three members that require TLS and authorize every request. See docs/kubernetes/security.md.
name: registry
security:
  mode: Strict

apiVersion: v2
name: registry-operator
description: The registry operator and the RegistryCluster CRD
type: application
version: 0.2.0
appVersion: 0.2.0
# See docs/kubernetes/platforms.md.
kubeVersion: ">=1.30.0-0"
keywords: [service-registry, service-discovery, raft, operator]
annotations:
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Seamless Upgrades
  artifacthub.io/crds: |
    - kind: RegistryCluster
      version: v1alpha1
      name: registryclusters.registry.dev
      displayName: Registry cluster
      description: A Raft-replicated service registry with one to seven members

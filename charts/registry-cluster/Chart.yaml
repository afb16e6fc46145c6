apiVersion: v2
name: registry-cluster
description: A service registry cluster managed by the registry operator
type: application
version: 0.2.0
appVersion: 0.2.0
kubeVersion: ">=1.30.0-0"
keywords: [service-registry, service-discovery, raft]
annotations:
  artifacthub.io/license: Apache-2.0

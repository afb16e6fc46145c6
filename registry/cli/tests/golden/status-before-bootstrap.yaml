header:
  nodeId: registry-node-1
source: STATUS_SOURCE_NODE
members:
- nodeId: registry-node-1

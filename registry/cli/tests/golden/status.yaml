header:
  revision: "42"
  term: "3"
  epoch: "12345678901234567890"
  role: NODE_ROLE_FOLLOWER
  nodeId: registry-node-2
  leaderEndpoint: 127.0.0.1:8080
  clusterId: 6ba7b810-9dad-11d1-80b4-00c04fd430c8
source: STATUS_SOURCE_LEADER
clusterId: 6ba7b810-9dad-11d1-80b4-00c04fd430c8
leaderId: registry-node-1
term: "3"
members:
- nodeId: registry-node-1
  raftId: "1"
  clientEndpoint: 127.0.0.1:8080
  peerEndpoint: 127.0.0.1:9080
  role: NODE_ROLE_LEADER
  kind: MEMBER_KIND_VOTER
  health: MEMBER_HEALTH_HEALTHY
  lagEntries: "0"
  lastContact: 0s
  appliedIndex: "108"
  version: "0.1.0"
- nodeId: registry-node-2
  raftId: "2"
  clientEndpoint: 127.0.0.1:8081
  peerEndpoint: 127.0.0.1:9081
  role: NODE_ROLE_FOLLOWER
  kind: MEMBER_KIND_VOTER
  health: MEMBER_HEALTH_HEALTHY
  lagEntries: "0"
  lastContact: 0.035s
  appliedIndex: "108"
  version: "0.1.0"
- nodeId: registry-node-3
  raftId: "3"
  clientEndpoint: 127.0.0.1:8082
  peerEndpoint: 127.0.0.1:9082
  kind: MEMBER_KIND_VOTER
  health: MEMBER_HEALTH_DEAD
  lastContact: 400s
  detail: not heard for 6 min; start it, or replace it
quorum:
  available: true
  voters: 3
  needed: 2
  reachable: 2
revision: "42"
epoch: "12345678901234567890"
serviceCount: 2
instances:
  total: 3
  up: 2
  draining: 1
  protected: 1
leaseCount: 3
watchCount: 1
voterSets:
- raftIds:
  - "1"
  - "2"
  - "3"
featureLevel: 2
securityMode: SECURITY_MODE_DISABLED

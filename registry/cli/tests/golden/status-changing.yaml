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
  detail: "its state differs from the leader's after the same log: report this, and replace its disk"
  stopping: true
  stateDiffers: true
- nodeId: registry-node-3
  raftId: "3"
  clientEndpoint: 127.0.0.1:8082
  peerEndpoint: 127.0.0.1:9082
  kind: MEMBER_KIND_VOTER
  health: MEMBER_HEALTH_QUARANTINED
  lagEntries: "0"
  lastContact: 0.035s
  appliedIndex: "108"
  version: "0.1.0"
  detail: the log is gone
- nodeId: registry-node-4
  raftId: "4"
  clientEndpoint: 127.0.0.1:8083
  peerEndpoint: 127.0.0.1:9083
  role: NODE_ROLE_LEARNER
  kind: MEMBER_KIND_LEARNER
  health: MEMBER_HEALTH_LAGGING
  lagEntries: "20000"
  lastContact: 0.035s
  appliedIndex: "108"
  version: "0.1.0"
  detail: "it receives a snapshot: 40 % are there"
  snapshotPercent: 40
- nodeId: registry-node-5
  raftId: "5"
  clientEndpoint: 127.0.0.1:8084
  peerEndpoint: 127.0.0.1:9084
  role: NODE_ROLE_LEARNER
  kind: MEMBER_KIND_JOINING
  health: MEMBER_HEALTH_LAGGING
  lastContact: 0.035s
  appliedIndex: "108"
  version: "0.1.0"
  detail: it is being admitted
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
- raftIds:
  - "1"
  - "2"
  - "4"
featureLevel: 2
securityMode: SECURITY_MODE_DISABLED

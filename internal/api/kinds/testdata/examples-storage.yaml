apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata: {name: fast, creationTimestamp: "2026-01-02T02:00:00Z", annotations: {storageclass.kubernetes.io/is-default-class: "true"}}
provisioner: disks.example.com
parameters: {speed: high}
allowVolumeExpansion: true
volumeBindingMode: WaitForFirstConsumer
allowedTopologies: [{matchLabelExpressions: [{key: topology.kubernetes.io/zone, values: [a, b]}]}]
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttachment
metadata: {name: at-1, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {attacher: disks.example.com, nodeName: n1, source: {persistentVolumeName: pv-1}}
status: {attached: true}
---
apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: disks.example.com, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {volumeLifecycleModes: [Persistent, Ephemeral], tokenRequests: [{audience: a, expirationSeconds: 600}, {audience: b}], serviceAccountTokenInSecrets: true}
---
apiVersion: storage.k8s.io/v1
kind: CSINode
metadata: {name: far-away, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {drivers: [{name: disks.example.com, nodeID: n1, topologyKeys: [topology.kubernetes.io/zone], allocatable: {count: 4}}]}
---
apiVersion: storage.k8s.io/v1
kind: CSIStorageCapacity
metadata: {name: cap-1, namespace: shop, creationTimestamp: "2026-01-02T02:00:00Z"}
storageClassName: fast
nodeTopology: {matchLabels: {topology.kubernetes.io/zone: a}}
capacity: 100Gi
---
apiVersion: storage.k8s.io/v1
kind: VolumeAttributesClass
metadata: {name: gold, creationTimestamp: "2026-01-02T02:00:00Z"}
driverName: disks.example.com
parameters: {iops: "9000"}
---
apiVersion: scheduling.k8s.io/v1
kind: PriorityClass
metadata: {name: high, creationTimestamp: "2026-01-02T02:00:00Z"}
value: 1000
globalDefault: true
description: Before others.
---
apiVersion: node.k8s.io/v1
kind: RuntimeClass
metadata: {name: sandboxed, creationTimestamp: "2026-01-02T02:00:00Z"}
handler: box
overhead: {podFixed: {cpu: 100m, memory: 64Mi}}
scheduling: {nodeSelector: {box: "yes"}, tolerations: [{key: box, value: "yes", effect: NoSchedule}]}

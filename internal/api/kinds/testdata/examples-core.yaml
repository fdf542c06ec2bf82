apiVersion: v1
kind: Endpoints
metadata: {name: web, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
subsets:
- addresses: [{ip: 10.244.0.7, nodeName: n1}, {ip: 10.244.0.8}]
  notReadyAddresses: [{ip: 10.244.0.9}]
  ports: [{name: http, port: 80}, {name: dns, port: 53, protocol: UDP}]
---
apiVersion: v1
kind: Endpoints
metadata: {name: none, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
---
apiVersion: v1
kind: LimitRange
metadata: {name: sane, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  limits:
  - type: Container
    max: {cpu: "2", memory: 1Gi}
    min: {cpu: 100m, memory: 64Mi}
    default: {cpu: 500m}
    defaultRequest: {cpu: 200m}
    maxLimitRequestRatio: {cpu: "10"}
  - {type: Pod, max: {cpu: "4"}}
  - {type: PersistentVolumeClaim, min: {storage: 1Gi}}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  capacity: {storage: 10Gi}
  accessModes: [ReadWriteOnce, ReadOnlyMany]
  storageClassName: fast
  claimRef: {namespace: demo, name: data}
  hostPath: {path: /srv/disk}
status: {phase: Bound}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: fixed, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  capacity: {storage: 1Gi}
  accessModes: [ReadWriteOncePod]
  persistentVolumeReclaimPolicy: Delete
  local: {path: /mnt/a}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n1]}]}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 10Gi}}
  storageClassName: fast
  volumeName: disk
status: {phase: Bound, capacity: {storage: 10Gi}, accessModes: [ReadWriteOnce]}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: waits, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  accessModes: [ReadWriteMany]
  resources: {requests: {storage: 1Gi}}
  volumeMode: Block
---
apiVersion: v1
kind: PodTemplate
metadata: {name: form, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
template:
  metadata: {labels: {app: form}}
  spec: {containers: [{name: a, image: "a:1"}, {name: b, image: "b:1"}]}
---
apiVersion: v1
kind: ReplicationController
metadata: {name: old, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  replicas: 3
  template:
    metadata: {labels: {app: old}}
    spec: {containers: [{name: a, image: "a:1"}]}
status: {replicas: 2, readyReplicas: 1}
---
apiVersion: v1
kind: ResourceQuota
metadata: {name: share, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  hard: {pods: "10", requests.cpu: "4", limits.memory: 8Gi}
  scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In, values: [high]}]}
status:
  hard: {pods: "10", requests.cpu: "4", limits.memory: 8Gi}
  used: {pods: "1", requests.cpu: 500m, limits.memory: "0"}
---
apiVersion: v1
kind: ComponentStatus
metadata: {name: etcd-0}
conditions: [{type: Healthy, status: "True", message: ok}]

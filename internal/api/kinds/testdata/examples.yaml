apiVersion: v1
kind: Namespace
metadata: {name: demo, creationTimestamp: "2026-01-02T03:03:05Z"}
spec: {finalizers: [kubernetes]}
status: {phase: Active}
---
apiVersion: v1
kind: Node
metadata:
  name: n1
  creationTimestamp: "2026-01-01T03:04:05Z"
  labels: {node-role.kubernetes.io/worker: "", node-role.kubernetes.io/edge: "", kubernetes.io/hostname: n1}
spec: {podCIDR: 10.244.0.0/24, unschedulable: true}
status:
  capacity: {cpu: "4", memory: 8Gi, pods: "110"}
  conditions: [{type: MemoryPressure, status: "False"}, {type: Ready, status: "True"}]
  addresses: [{type: Hostname, address: n1}, {type: InternalIP, address: 192.0.2.1}]
  nodeInfo: {kubeletVersion: v1.34.1+wherry.1, osImage: Debian GNU/Linux 12 (bookworm), kernelVersion: 6.1.0, containerRuntimeVersion: wherry://1}
---
apiVersion: v1
kind: Node
metadata: {name: n2, creationTimestamp: "2026-01-02T03:04:00Z"}
status: {conditions: [{type: Ready, status: Unknown}]}
---
apiVersion: v1
kind: Pod
metadata: {name: web-1, namespace: demo, creationTimestamp: "2026-01-02T02:04:05Z"}
spec:
  nodeName: n1
  readinessGates: [{conditionType: example.com/ok}]
  containers: [{name: web, image: "web:1", ports: [{containerPort: 80}]}]
status:
  phase: Running
  podIP: 10.244.0.7
  podIPs: [{ip: 10.244.0.7}]
  conditions: [{type: example.com/ok, status: "True"}]
  containerStatuses: [{name: web, ready: true, state: {running: {startedAt: "2026-01-02T02:04:06Z"}}}]
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  clusterIP: 10.96.3.4
  selector: {app: web, tier: front}
  ports: [{name: http, port: 80, targetPort: 8080}, {name: dns, port: 53, protocol: UDP}]
---
apiVersion: v1
kind: Service
metadata: {name: front, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  type: LoadBalancer
  clusterIP: 10.96.3.5
  ports: [{port: 80, nodePort: 30080}]
---
apiVersion: v1
kind: Service
metadata: {name: outside, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec: {type: ExternalName, externalName: example.com}
---
apiVersion: v1
kind: Event
metadata: {name: web-1.17, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
involvedObject: {kind: Pod, namespace: demo, name: web-1, fieldPath: "spec.containers{web}"}
reason: Pulled
message: "Container image \"web:1\" already present\n"
type: Normal
count: 3
firstTimestamp: "2026-01-02T02:54:05Z"
lastTimestamp: "2026-01-02T03:02:05Z"
source: {component: noded, host: n1}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: conf, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
data: {a: b, c: d}
binaryData: {e: AAE=}
---
apiVersion: v1
kind: Secret
metadata: {name: key, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
stringData: {password: hush}
---
apiVersion: v1
kind: ServiceAccount
metadata: {name: default, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: demo, creationTimestamp: "2025-12-02T03:04:05Z"}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: "web:1"}, {name: log, image: "log:2"}]}
status: {replicas: 3, readyReplicas: 2, updatedReplicas: 1, availableReplicas: 2}
---
apiVersion: apps/v1
kind: ReplicaSet
metadata: {name: web-5d4f, namespace: demo}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: "web:1"}]}
status: {replicas: 1}
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web-x1, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
addressType: IPv4
ports: [{name: http, port: 8080}, {name: dns, port: 53, protocol: UDP}]
endpoints:
- {addresses: [10.244.0.7]}
- {addresses: [10.244.0.8]}
- {addresses: [10.244.1.2]}
- {addresses: [10.244.1.3]}
---
apiVersion: coordination.k8s.io/v1
kind: Lease
metadata: {name: n1, namespace: kube-node-lease, creationTimestamp: "2026-01-02T03:04:05Z"}
spec: {holderIdentity: n1, leaseDurationSeconds: 40, renewTime: "2026-01-02T03:04:05.000000Z"}

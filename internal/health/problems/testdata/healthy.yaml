# A healthy cluster at noon: an Ingress, its Service, Deployment, pod and claim, and two nodes. The objects have short names, by
# which the cases change them. The test adds the namespace shop, the creation time, and the UID KIND/NAME.
observed:
  members:
  - {name: c1, voter: true, answers: true, leader: true, version: v1}
settings: {kind: ConfigMap, metadata: {name: wherry, namespace: kube-system}, data: {backup-schedule: never}}
namespace: {kind: Namespace, metadata: {name: shop}}
n1:
  kind: Node
  metadata: {name: n1, labels: {kubernetes.io/hostname: n1}}
  status: &node {conditions: [{type: Ready, status: "True"}], allocatable: {cpu: 2, memory: 4Gi}}
n2: {kind: Node, metadata: {name: n2}, status: *node}
class: {kind: StorageClass, metadata: {name: local}, provisioner: local.wherry.dev, volumeBindingMode: WaitForFirstConsumer}
volume:
  kind: PersistentVolume
  metadata: {name: v}
  spec:
    csi: {driver: local.wherry.dev}
    claimRef: {namespace: shop, name: data, uid: PersistentVolumeClaim/data}
    nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n1]}]}]}}
claim:
  kind: PersistentVolumeClaim
  metadata: {name: data}
  spec: {volumeName: v, storageClassName: local}
  status: {phase: Bound, capacity: {storage: 1Gi}}
deployment:
  kind: Deployment
  metadata: {name: web}
  spec: {template: {metadata: {labels: {app: web}}}}
  status: {replicas: 1, updatedReplicas: 1}
set: {kind: ReplicaSet, metadata: {name: web-1, ownerReferences: [{apiVersion: apps/v1, kind: Deployment, name: web, uid: Deployment/web, controller: true}]}}
pod:
  kind: Pod
  metadata: {name: web-1-a, labels: {app: web}, ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-1, uid: ReplicaSet/web-1, controller: true}]}
  spec:
    nodeName: n1
    containers: [{name: main, image: "web:1", resources: {limits: {memory: 64Mi}, requests: {cpu: 1}}}]
    volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
  status: {phase: Running, conditions: [{type: Ready, status: "True"}]}
service: {kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80, protocol: TCP}]}}
slice:
  kind: EndpointSlice
  metadata: {name: web, labels: {kubernetes.io/service-name: web}}
  addressType: IPv4
  ports: [{name: "", port: 80, protocol: TCP}]
  endpoints: [{addresses: [10.244.0.2]}]
ingress:
  kind: Ingress
  metadata: {name: web}
  spec: {rules: [{host: shop.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}
  status: {loadBalancer: {ingress: [{ip: 10.0.0.1}]}}

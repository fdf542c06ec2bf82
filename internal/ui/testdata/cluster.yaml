# The objects of the fake API by resource, at midnight on 2000-01-01. The test adds the namespace shop, the UID
# RESOURCE/NAME, and a creation time of one hour ago. The word SECRET must not reach any page.
nodes:
- metadata: {name: n1}
  status:
    addresses: [{address: 10.0.0.1}]
    capacity: {cpu: 2, memory: 4Gi}
    conditions: [&ready {type: Ready, status: "True"}]
    nodeInfo: {osImage: Debian, kubeletVersion: v1}
- {metadata: {name: n2}, spec: {unschedulable: true}, status: {conditions: [*ready]}}
- {metadata: {name: n3}}
deployments:
- metadata:
    name: web
    annotations: {note: "<script>hello", applied: '{"value":"SECRET"}'}
  spec:
    replicas: 2
    selector: {matchLabels: {app: web}}
    template:
      metadata: {labels: {app: web}}
      spec: &web
        nodeName: n1
        initContainers: [{name: setup}]
        containers:
        - {name: main, image: "registry.example/team/web:2@sha256:0", args: [SECRET], env: [{name: KEY, value: SECRET}]}
  status: {readyReplicas: 1}
- {metadata: {name: stopped}, spec: {replicas: 0}}
replicasets:
- metadata:
    name: web-1
    labels: {app: web}
    annotations: {deployment.kubernetes.io/revision: "1"}
    ownerReferences: &ofWeb [{kind: Deployment, uid: deployments/web, controller: true}]
  spec: {template: {spec: {containers: [{image: "web:1"}]}}}
- metadata:
    name: web-2
    labels: {app: web}
    annotations: {deployment.kubernetes.io/revision: "2", kubernetes.io/change-cause: wherry set env KEY=SECRET}
    ownerReferences: *ofWeb
  spec: {template: {spec: *web}}
- {metadata: {name: foreign, labels: {app: web}}}
statefulsets:
- metadata: {name: db}
  spec: {selector: {matchLabels: {app: db}}, template: {metadata: {labels: {app: db}}}}
  status: {readyReplicas: 1}
controllerrevisions:
- metadata: {name: db-1, labels: {app: db}, ownerReferences: &ofDB [{kind: StatefulSet, uid: statefulsets/db, controller: true}]}
  revision: 7
  data: {spec: {template: {spec: {containers: [{image: "db:7"}]}}}}
daemonsets:
- {metadata: {name: agent}, status: {numberReady: 2, desiredNumberScheduled: 3}}
cronjobs:
- {metadata: {name: nightly}, status: {lastSuccessfulTime: "1999-12-31T21:00:00Z"}}
- {metadata: {name: paused}, spec: {suspend: true}}
- {metadata: {name: new}}
jobs:
- {metadata: {name: nightly-1, ownerReferences: [{kind: CronJob, uid: cronjobs/nightly, controller: true}]}}
- {metadata: {name: import}, spec: {completions: 3}, status: {active: 1, succeeded: 2}}
- {metadata: {name: done}, status: {succeeded: 1}}
pods:
- metadata: {name: web-2-a, labels: &ofSet {app: web, pod-template-hash: "2"}, ownerReferences: &ofWeb2 [{kind: ReplicaSet, uid: replicasets/web-2, controller: true}]}
  spec: *web
  status: &running {phase: Running, conditions: [*ready]}
- metadata: {name: web-2-b, labels: *ofSet, ownerReferences: *ofWeb2}
  spec: *web
  status: {phase: Running, containerStatuses: [{restartCount: 4, state: {waiting: {reason: CrashLoopBackOff}}}]}
- {metadata: {name: foreign-a, labels: *ofSet, ownerReferences: [{kind: ReplicaSet, uid: replicasets/foreign, controller: true}]}, spec: &plain {containers: [{name: main}]}}
- {metadata: {name: db-0, labels: {app: db}, ownerReferences: *ofDB}, spec: *plain, status: *running}
- {metadata: {name: nightly-1-a, ownerReferences: [{kind: Job, uid: jobs/nightly-1, controller: true}]}, spec: *plain, status: {phase: Succeeded}}
- {metadata: {name: debug}, spec: *plain, status: {phase: Running}}
services:
- {metadata: {name: web}, spec: {selector: {app: web}}}
- metadata: {name: db}
  spec: {selector: {app: db}, ports: [{port: 5432}, {port: 443}, {port: 9000, name: http}]}
  status: {loadBalancer: {ingress: [{ip: 10.0.0.9}]}}
- {metadata: {name: manual}, spec: {ports: [{port: 80}]}, status: {loadBalancer: {ingress: [{ip: 10.0.0.8}]}}}
ingresses:
- metadata: {name: web}
  spec:
    tls: [{}]
    rules:
    - {host: shop.example, http: &paths {paths: [{path: /, backend: &backend {service: {name: web}}}]}}
    - {host: shop.example, http: {paths: [{path: /api(/|$)(.*), backend: *backend}, {path: /, backend: *backend}]}}
    - {host: "*.shop.example", http: *paths}
    - {http: *paths}
  status: {loadBalancer: {ingress: [{ip: "fd00::1"}]}}
persistentvolumeclaims:
- {metadata: {name: data}, status: {phase: Bound, capacity: {storage: 1Gi}}}
- {metadata: {name: spare}, status: {phase: Pending}}
events:
- {metadata: {name: a}, involvedObject: {name: web, uid: deployments/web}, type: Normal, reason: Scaled, lastTimestamp: "1999-12-31T23:59:00Z"}
- {metadata: {name: b}, involvedObject: {kind: Pod, name: web-1-gone}, type: Warning, reason: Failed, count: 3, message: 'start: exec: "SECRET": not found'}
- {metadata: {name: c}, involvedObject: {kind: Pod, name: foreign-a}, type: Warning, reason: Unrelated}
- {metadata: {name: d}, involvedObject: {kind: Pod, name: db-1}, type: Normal, reason: Killing}
- {metadata: {name: e, namespace: default}, involvedObject: {kind: Node, name: n1}, type: Normal, reason: Rebooted}

# The rarer branches of the rules. Each case is a merge patch for healthy.yaml, after the patch of the case in
# cases.yaml that "like" names. edges.txt has all findings of each case, including the quiet ones.
member that is no voter is lost without a leader:
  observed: {noLeader: true, members: [{name: c1, voter: true, answers: true}, {name: c2}]}
member shares the full disk of its node:
  like: node with disk pressure
  observed: {members: [{name: n1, voter: true, answers: true, unwritable: its disk is full}]}
member with three troubles: {observed: {members: [{name: c1, answers: true, slow: slow, authenticationInvalid: true, issuerFailure: down}]}}
node has just become not ready:
  n2: {status: {conditions: [{type: Ready, status: "False", lastTransitionTime: &now "2030-01-01T12:00:00Z"}]}}
node has never reported: {n2: {status: {conditions: null}}}
node with a stale assignment:
  n2: {status: {conditions: [&ready {type: Ready, status: "True"}, {type: AssignmentStale, reason: AssignmentStale, status: "True", message: behind}]}}
node with another version:
  n2: {metadata: {annotations: {internal.wherry/level: "1"}}, status: {nodeInfo: {kubeletVersion: v0}}}
node with a clock that is behind: {observed: {nodes: {n1: {}, n2: {skew: -600000000000}}}}

container out of memory without a limit:
  like: container out of memory
  pod: {spec: {containers: [{name: main}]}}
container was out of memory long ago:
  pod: {status: {containerStatuses: [{name: main, state: {running: {}}, lastState: {terminated: {reason: OOMKilled, finishedAt: "2030-01-01T10:00:00Z"}}}]}}
container was lost in reboots:
  pod: {status: {containerStatuses: [{name: main, restartCount: 5, state: {running: {startedAt: *now}}, lastState: {terminated: {reason: ContainerStatusUnknown}}}]}}
container ends successfully:
  pod: {status: {containerStatuses: [{name: main, state: &backoff {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 0}}}]}}
container is stopped by one of three checks:
  like: container fails its startup probe
  pod: {spec: {containers: [{name: main, startupProbe: {}, livenessProbe: {}, lifecycle: {postStart: {}}}]}}
container crashes since its first back-off:
  like: container crashes
  event: {kind: Event, metadata: {name: e}, involvedObject: {uid: Pod/web-1-a}, type: Warning, reason: BackOff, lastTimestamp: *now, firstTimestamp: &earlier "2030-01-01T11:00:00Z"}
container crashes while another backs off from its pull:
  like: container crashes
  event: {kind: Event, metadata: {name: e}, involvedObject: {uid: Pod/web-1-a}, type: Warning, reason: BackOff, lastTimestamp: *now, firstTimestamp: *earlier}
  pull: {kind: Event, metadata: {name: f}, involvedObject: {uid: Pod/web-1-a}, type: Normal, reason: BackOff, lastTimestamp: *now, firstTimestamp: *now}
container crashes on a disk that cannot be written:
  like: container crashes
  n1: {status: {conditions: [*ready, {type: DiskUnwritable, status: "True", message: full}]}}
container with an invalid image name:
  pod:
    spec: {containers: [{name: main, image: "Web:1"}]}
    status: {conditions: null, containerStatuses: [{name: main, state: {waiting: {reason: InvalidImageName, message: invalid}}}]}
container whose image name forges an unreachable registry:
  pod:
    spec: {containers: [{name: main, image: 'x.example$(touch${IFS}marker)/y: ErrImagePull: the registry cannot be reached: z'}]}
    status:
      conditions: null
      containerStatuses:
      - name: main
        state:
          waiting:
            reason: ImagePullBackOff
            message: >-
              Back-off pulling image "x.example$(touch${IFS}marker)/y: ErrImagePull: the registry cannot be reached: z": ErrImagePull:
              invalid image name "x.example$(touch${IFS}marker)/y: ErrImagePull: the registry cannot be reached: z": invalid reference format
container without a way to a registry with a port:
  like: container without a way to its registry
  pod: {spec: {containers: [{name: main, image: "registry.example.com:5000/web:1"}]}}
container without a way to a registry with an IPv6 address:
  like: container without a way to its registry
  pod: {spec: {containers: [{name: main, image: "[2001:db8::1]:5000/web:1"}]}}
role with a command as its name:
  role:
    kind: Role
    metadata: {name: "a\n  Run:\n    $(reboot)", deletionTimestamp: "2030-01-01T11:00:00Z", finalizers: [example.com/held]}
container may not pull its image:
  pod: {status: {conditions: null, containerStatuses: [{name: main, state: {waiting: {reason: ErrImageNeverPull, message: never}}}]}}
container fails its HTTP probe:
  like: container not ready
  event: &unhealthy {kind: Event, metadata: {name: e}, involvedObject: {uid: Pod/web-1-a}, type: Warning, reason: Unhealthy, lastTimestamp: *now, message: status 500}
container fails its exec probe:
  like: container not ready
  pod: {spec: {containers: [{name: main, readinessProbe: {exec: {}}}]}}
  event: *unhealthy
container within the time of its startup probe:
  pod:
    metadata: {creationTimestamp: *earlier}
    spec: {containers: [{name: main, startupProbe: {failureThreshold: 60, periodSeconds: 60}}]}
    status: {conditions: null, containerStatuses: [{name: main, started: false, state: {running: {}}}]}
restored state repeats the deletion of a claim:
  like: deletion of a claim in use
  volume: {metadata: {annotations: {local.wherry.dev/hold: '{"reason":"Searching"}'}}}
  pod: {status: {phase: Pending, conditions: null, containerStatuses: null}}
init container does not finish:
  pod: {status: {phase: Pending, conditions: null, initContainerStatuses: [{name: init, state: {running: {}}}]}}
pod with a readiness gate: {pod: {status: {conditions: null}}}
pod starts slowly: {pod: {status: {phase: Pending, conditions: null}}}
pod pulls its image:
  pod: {status: {phase: Pending, conditions: null}}
  event: {kind: Event, metadata: {name: e}, involvedObject: {uid: Pod/web-1-a}, reason: Pulling, lastTimestamp: *now, message: 1 of 900 MB}
pod waits for a Service after its ConfigMap has come:
  like: pod that waits for a Service
  site: {kind: ConfigMap, metadata: {name: site}}
  event: {kind: Event, metadata: {name: e}, involvedObject: {uid: Pod/web-1-a}, type: Warning, reason: FailedMount, lastTimestamp: *now,
    message: configmap "site" not found}
pod waits for a stopped workload:
  like: pod that waits for a Service
  db: {kind: Deployment, metadata: {name: db}, spec: {replicas: 0, template: {metadata: {labels: {app: db}}}}}
  dbService: {kind: Service, metadata: {name: db}, spec: {selector: {app: db}}}
pod waits for its own Service: {like: pod that waits for a Service, pod: {metadata: {annotations: {wherry.dev/start-after: web}}}, slice: null}
pod with two failing containers:
  pod:
    status:
      conditions: null
      containerStatuses:
      - {name: proxy, state: {waiting: {reason: ErrImagePull, message: not found}}}
      - {name: main, state: *backoff, lastState: {terminated: {exitCode: 3}}}
pod of the new revision crashes while the old pod has no image:
  like: container without its image
  deployment: {metadata: {annotations: &second {deployment.kubernetes.io/revision: "2"}}}
  newSet: {kind: ReplicaSet, metadata: {name: web-2, annotations: *second, ownerReferences: [{apiVersion: apps/v1, kind: Deployment, name: web, uid: Deployment/web, controller: true}]}}
  newPod:
    kind: Pod
    metadata: {name: web-2-a, ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-2, uid: ReplicaSet/web-2, controller: true}]}
    spec: {nodeName: n1}
    status: {phase: Running, containerStatuses: [{name: main, state: *backoff, lastState: {terminated: {exitCode: 3}}}]}
pod of a StatefulSet that has changed:
  like: container without its image
  db: {kind: StatefulSet, metadata: {name: db}, status: {updateRevision: db-2}}
  pod: {metadata: {ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: db, uid: StatefulSet/db, controller: true}]}}
pod without an owner cannot be resized:
  like: container out of memory
  pod: {metadata: {ownerReferences: null}}
pod without an owner gets another image:
  like: container without its image
  pod: {metadata: {ownerReferences: null}}
pod of a ReplicaSet without an owner:
  like: container without its image
  set: {metadata: {ownerReferences: null}}
pod of a StatefulSet:
  like: container without its image
  db: {kind: StatefulSet, metadata: {name: db}}
  pod: {metadata: {ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: db, uid: StatefulSet/db, controller: true}]}}
pods crash but one serves:
  like: container out of memory
  pod: {status: {conditions: null}}
  second: {kind: Pod, metadata: &sibling {name: web-1-b, ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web-1, uid: ReplicaSet/web-1, controller: true}]}, spec: {nodeName: n2}, status: {phase: Running, conditions: [*ready]}}
pods with an own cause come before those of a lost node:
  like: container crashes
  n2: {status: {conditions: [{type: Ready, status: Unknown, lastTransitionTime: *earlier}]}}
  second: {kind: Pod, metadata: *sibling, spec: {nodeName: n2}, status: {phase: Running}}

pod for another scheduler: {pod: {spec: {nodeName: null, schedulerName: other}, status: {phase: Pending, conditions: null}}}
pod with a scheduling gate: {pod: {spec: {nodeName: null, schedulingGates: [{name: g}]}, status: {phase: Pending, conditions: null}}}
pod without its device:
  like: pod too large
  pod:
    spec: {containers: [{name: main, resources: {requests: {example.com/tpu: 1}}}]}
    status: {conditions: [{type: PodScheduled, reason: Unschedulable, message: "0/2 nodes are available: 2 Insufficient example.com/tpu. preemption: no."}]}
pod too large as a whole: {like: pod too large, pod: {spec: {resources: {}}}}
pod has just been nominated: {like: pod too large, pod: {metadata: {creationTimestamp: *now}, status: {nominatedNodeName: n1}}}
pod kept off by disk pressure:
  like: pod kept off by a taint
  n1:
    spec: {taints: [{key: node.kubernetes.io/disk-pressure, effect: NoSchedule}]}
    status: {conditions: [*ready, {type: DiskPressure, status: "True"}]}

pods lack the requests that a quota counts:
  deployment: {status: &unspecified {conditions: [{type: ReplicaFailure, status: "True", message: "failed quota: small: must specify cpu"}]}}
  another: {kind: Deployment, metadata: {name: worker}, status: *unspecified}
pods exceed two quotas:
  like: pods refused
  another: {status: {conditions: [{type: ReplicaFailure, status: "True", message: "exceeded quota: other"}]}}
cronjob exceeds a quota:
  like: cronjob missed
  event: {kind: Event, metadata: {name: e}, involvedObject: {uid: CronJob/nightly}, reason: FailedCreate, lastTimestamp: *now, message: "exceeded quota: jobs"}
cronjob is suspended: {like: cronjob failed, cron: {spec: {suspend: true}}}
cronjob has succeeded since: {like: cronjob failed, cron: {status: {lastSuccessfulTime: *earlier}}}
job exceeds its deadline:
  like: job failed
  job: {status: {conditions: [{type: Failed, status: "True", reason: DeadlineExceeded, message: too long}]}}

deletion has just begun: {claim: {metadata: {deletionTimestamp: *now, finalizers: [example.com/a]}}}
deletion of two objects by one finalizer:
  a: {kind: ConfigMap, metadata: {name: a, deletionTimestamp: *earlier, finalizers: [foregroundDeletion, example.com/a]}}
  b: {kind: ConfigMap, metadata: {name: b, deletionTimestamp: *earlier, finalizers: [example.com/a]}}
deletion of a namespace while an API is down: {like: api down, namespace: {metadata: {deletionTimestamp: *earlier}}}
deletion of a pod whose DRA driver is gone:
  pod:
    metadata: {deletionTimestamp: *earlier}
    spec: {resourceClaims: [{name: gpu, resourceClaimName: gpu}]}
    status: {containerStatuses: [{name: main, state: {terminated: {}}}]}
  device claim: {kind: ResourceClaim, metadata: {name: gpu}, status: {allocation: {devices: {results: [{driver: gpu.example.com}]}}}}
deletion of a pod whose teardown fails:
  pod: {metadata: {deletionTimestamp: *earlier}}
  event: {kind: Event, metadata: {name: e}, involvedObject: {uid: Pod/web-1-a}, type: Warning, reason: FailedKillPod, lastTimestamp: *now, message: no driver}
deletion of a pod on a lost node: {like: node lost, pod: {metadata: {deletionTimestamp: *earlier}}}

service of another load balancer: {service: {spec: {type: LoadBalancer, loadBalancerClass: example.com/lb}}}
service whose pods come and go: {pod: null, slice: null}
ingress with a harmless mistake: {ingress: {metadata: {annotations: {nginx.ingress.kubernetes.io/proxy-read-timeout: soon}}}}
ingress with a snippet: {ingress: {metadata: {annotations: {nginx.ingress.kubernetes.io/server-snippet: deny all;}}}}
ingress behind a proxy without an address:
  proxy: {kind: Service, metadata: {name: ingressd, namespace: wherry-ingress}, spec: {type: LoadBalancer}}
certificate fails:
  like: certificate not issued
  ingress: {metadata: {creationTimestamp: *now}}
  event: {kind: Event, metadata: {name: e}, involvedObject: {uid: Ingress/web}, type: Warning, reason: CertificateFailed, lastTimestamp: *now, message: no DNS record}
webhook that is ignored:
  hook: {kind: ValidatingWebhookConfiguration, metadata: {name: policy}, webhooks: [{name: p.example.com, failurePolicy: Ignore, clientConfig: {service: {namespace: shop, name: gone}}}]}
webhook at a URL fails:
  like: webhook without its Service
  hook: {webhooks: [{name: p.example.com}]}

claim is full and does not grow:
  {like: claim nearly full, claim: {spec: {resources: {requests: {storage: 2Gi}}}}, volume: {spec: {capacity: {storage: 2Gi}}}}
claim that its node does not grow:
  claim: &requests2Gi {spec: {resources: {requests: {storage: 2Gi}}}}
  volume: &has2Gi {spec: {capacity: {storage: 2Gi}}}
  event: &resizeFailed {kind: Event, metadata: {name: e}, involvedObject: {uid: PersistentVolumeClaim/data}, reason: VolumeResizeFailed, message: no capability, lastTimestamp: "2030-01-01T11:58:00Z"}
  pod: {status: {startTime: "2030-01-01T11:00:00Z"}}
claim whose pods were restarted for its growth:
  {claim: *requests2Gi, volume: *has2Gi, event: *resizeFailed, pod: {status: {startTime: "2030-01-01T11:59:00Z"}}}
claim has failed again after an acknowledgement:
  {like: claim whose restore was given up, volume: {metadata: {annotations: {local.wherry.dev/acknowledged: b}}}}
new claim needs the space of other claims:
  like: new claim needs the space of its predecessor
  n1: {metadata: {annotations: {local.wherry.dev/unclaimed: &others '{"held":{"blog":700000000},"data":[{"volume":"a","namespace":"blog","claim":"a","bytes":400000000,"held":400000000},{"volume":"b","namespace":"blog","claim":"b-replaced","bytes":200000000,"held":200000000},{"volume":"c","namespace":"blog","claim":"c","bytes":100000000,"held":100000000}]}'}}}
new claim is too large even without the protected data:
  {like: new claim needs the space of its predecessor, claim: {spec: {resources: {requests: {storage: 2Gi}}}}}
new claim has room on another node:
  {like: new claim needs the space of its predecessor, n2: {metadata: {annotations: {local.wherry.dev/capacity: "2000000000"}}}}
new claim exceeds its quota with the protected data:
  like: new claim needs the space of its predecessor
  n1: {metadata: {annotations: {local.wherry.dev/capacity: "9000000000"}}}
  quota: {kind: ResourceQuota, metadata: {name: disk}, spec: {hard: {requests.storage: 1200Mi}}}
node refuses to create a volume in protected space:
  n1: &tight {metadata: {annotations: {local.wherry.dev/capacity: "900000000", local.wherry.dev/unclaimed: *others}}}
  volume: {spec: {capacity: {storage: 1Gi}}}
  pod: {status: {phase: Pending, conditions: null}}
  event: {kind: Event, metadata: {name: e}, involvedObject: {uid: Pod/web-1-a}, reason: FailedMount, lastTimestamp: "2030-01-01T11:59:00Z",
    message: "data that were deleted or replaced less than a day ago have the space"}
node refuses a move into protected space:
  n1: *tight
  volume:
    metadata: {annotations: {local.wherry.dev/transfer: '{"id":"a","kind":"Move","from":"n2","state":"Moving","problem":"data that were deleted or replaced less than a day ago have the space"}'}}
    spec: {capacity: {storage: 1Gi}}
claim has begun empty:
  n1: &predecessor {metadata: {annotations: {local.wherry.dev/unclaimed: '{"data":[{"volume":"old","namespace":"shop","claim":"data","bytes":9,"deleted":"2030-01-01T11:00:00Z"}]}'}}}
  claim: {spec: {volumeName: pvc-PersistentVolumeClaim/data}}
  volume: {metadata: {name: pvc-PersistentVolumeClaim/data}}
claim has begun empty on another node:
  n2: *predecessor
  claim: {spec: {volumeName: pvc-PersistentVolumeClaim/data}}
  volume: {metadata: {name: pvc-PersistentVolumeClaim/data}}
claim has got other data than its predecessor's: {n1: *predecessor}
node retains data:
  n1: {metadata: {annotations: {local.wherry.dev/unclaimed: '{"data":[{"volume":"d","namespace":"shop","claim":"data","bytes":9,"retained":true}]}'}}}
  n2: {metadata: {annotations: {local.wherry.dev/unclaimed: '{"data":[{"volume":"a","namespace":"shop","claim":"gone","bytes":9,"retained":true},{"volume":"b","namespace":"shop","claim":"data","bytes":9,"retained":true},{"volume":"c","bytes":9,"retained":true},{"volume":"$(reboot)","retained":true},{"volume":"v","retained":true}]}'}}}
  volume: {metadata: {annotations: {local.wherry.dev/copies: n2}}}
released volume has data:
  claim: null
  pod: {spec: {volumes: null}}
  volume: {metadata: {annotations: {local.wherry.dev/has-data: "true"}}, spec: {persistentVolumeReclaimPolicy: Retain, capacity: {storage: 1Gi}}, status: {phase: Released}}
claim gets no volume:
  claim: {spec: {volumeName: null}, status: null}
  event: {kind: Event, metadata: {name: e}, involvedObject: {uid: PersistentVolumeClaim/data}, type: Warning, reason: ProvisioningFailed, lastTimestamp: *now, message: too large}
claim that its class refuses:
  claim: {spec: {volumeName: null, accessModes: [ReadWriteMany]}, status: null}
  event: {kind: Event, metadata: {name: e}, involvedObject: {uid: PersistentVolumeClaim/data}, type: Warning, reason: ProvisioningFailed, lastTimestamp: *now, message: one node only}
claim names the retained volume of its predecessor:
  claim: {status: null}
  volume: {spec: {persistentVolumeReclaimPolicy: Retain, claimRef: {uid: former}}}
claim names the retained volume of another namespace:
  claim: {status: null}
  volume: {spec: {persistentVolumeReclaimPolicy: Retain, claimRef: {namespace: other, uid: former}}}
claim is being restored: {recovery: {volumes: [v]}}
backups are not wanted for the namespace: {settings: null, namespace: {metadata: {annotations: {wherry.dev/backup-schedule: never}}}}

node lost with the only copies of many claims:
  like: node lost
  settings: null
  series: {state: &recent {backup: {succeeded: "2030-01-01T09:00:00Z"}}, claim: *recent}
  ingress: null
  claim a: {kind: PersistentVolumeClaim, metadata: {name: a}, spec: {volumeName: a}, status: {phase: Bound}}
  volume a: {kind: PersistentVolume, metadata: {name: a, creationTimestamp: "2030-01-01T11:59:00Z"}, spec: {<<: &onN1 {csi: {driver: local.wherry.dev}, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n1]}]}]}}}, claimRef: {namespace: shop, name: a, uid: PersistentVolumeClaim/a}}}
  claim b: {kind: PersistentVolumeClaim, metadata: {name: b}, spec: {volumeName: b}, status: {phase: Bound}}
  volume b: {kind: PersistentVolume, metadata: {name: b, creationTimestamp: "2030-01-01T11:59:00Z"}, spec: {<<: *onN1, claimRef: {namespace: shop, name: b, uid: PersistentVolumeClaim/b}}}
  claim c: {kind: PersistentVolumeClaim, metadata: {name: c}, spec: {volumeName: c}, status: {phase: Bound}}
  volume c: {kind: PersistentVolume, metadata: {name: c, creationTimestamp: "2030-01-01T11:59:00Z"}, spec: {<<: *onN1, claimRef: {namespace: shop, name: c, uid: PersistentVolumeClaim/c}}}
  claim d: {kind: PersistentVolumeClaim, metadata: {name: d}, spec: {volumeName: d}, status: {phase: Bound}}
  volume d: {kind: PersistentVolume, metadata: {name: d, creationTimestamp: "2030-01-01T11:59:00Z"}, spec: {<<: *onN1, claimRef: {namespace: shop, name: d, uid: PersistentVolumeClaim/d}}}
node lost with the only copy of a claim that has a backup: {like: node lost, settings: null, series: {state: *recent, claim: *recent}}
replicated claim that fails over:
  like: replicated claim that stays suspended
  n1: &off {status: {conditions: [{type: Ready, status: Unknown, lastTransitionTime: "2030-01-01T11:50:00Z"}]}}
replicated claim that cannot fail over:
  like: replicated claim that stays suspended
  n1: *off
  claim: &waiting {status: {conditions: [{type: Replicated, reason: Waiting, lastTransitionTime: "2030-01-01T11:50:00Z", message: "Pod web-1-a cannot run on node n2."}]}}
replicated claim whose secondary is lost: {like: replicated claim whose secondary does not synchronize, n2: *off}
replicated claim whose secondary has left: {like: replicated claim whose secondary does not synchronize, n2: null}
replicated claim whose primary is lost: {like: replicated claim whose secondary does not synchronize, n1: *off, claim: *waiting}
replicated claim whose primary has left: {like: replicated claim whose secondary does not synchronize, n1: null, claim: *waiting}
replicated claim whose nodes are both lost: {like: replicated claim whose secondary does not synchronize, n1: *off, n2: *off, claim: *waiting}
replicated claim whose second copy is incomplete:
  like: replicated claim whose only current copy has failed
  volume: {metadata: {annotations: {local.wherry.dev/replication: '{"primary":"n1","secondary":"n2","failed":true}'}}}
replicated claim whose failed primary has a former secondary:
  like: replicated claim whose only current copy has failed
  volume: {metadata: {annotations: {local.wherry.dev/copies: "n1,n2,n3", local.wherry.dev/replication: '{"primary":"n1","secondary":"n3","failed":true}'}}}
replicated claim whose failed primary has a lost secondary: {like: replicated claim whose only current copy has failed, n2: *off}
replicated claim in sync whose nodes have both left: {like: replicated claim that stays suspended, n1: null, n2: null, claim: *waiting}
replicated claim whose primary has the wrong disk:
  like: replicated claim whose only current copy has failed
  volume: {metadata: {annotations: {local.wherry.dev/replication: '{"primary":"n1","secondary":"n2","reports":{"n1":{"diskFailed":true,"problem":"mount the right disk"},"n2":{"complete":true}}}'}}}
replicated claim whose node cannot verify:
  like: replicated claim whose only current copy has failed
  volume: {metadata: {annotations: {local.wherry.dev/replication: '{"primary":"n1","secondary":"n2","unverified":9,"primaryVerified":true,"reports":{"n2":{"problem":"a file is damaged"}}}'}}}
replicated claim that is being restored:
  like: replicated claim that stays suspended
  volume: {metadata: {annotations: {local.wherry.dev/transfer: '{"id":"a","kind":"Restore","state":"Restoring"}'}}}
replicated claim after a takeover:
  like: replicated claim whose only current copy has failed
  n1: *off
  volume: {metadata: {annotations: {local.wherry.dev/replication: '{"primary":"n1","secondary":"n2","inSync":true,"unverified":9,"secondaryVerified":true}'}}}
replicated claim that is degraded after a takeover:
  like: replicated claim whose secondary does not synchronize
  n2: *off
  volume: {metadata: {annotations: {local.wherry.dev/replication: '{"primary":"n1","secondary":"n2","unverified":9,"primaryVerified":true}'}}}
replicated claim whose nodes are both lost after a takeover:
  like: replicated claim whose only current copy has failed
  n1: *off
  n2: *off
  volume: {metadata: {annotations: {local.wherry.dev/replication: '{"primary":"n1","secondary":"n2","inSync":true,"unverified":9}'}}}
replicated claim in sync whose nodes are both lost: {like: replicated claim that stays suspended, n1: *off, n2: *off, claim: *waiting}
replicated claim whose primary reports a failed disk:
  like: replicated claim whose only current copy has failed
  volume: {metadata: {annotations: {local.wherry.dev/replication: '{"primary":"n1","secondary":"n2","reports":{"n1":{"diskFailed":true},"n2":{"complete":true}}}'}}}
replicated claim whose disks have both failed:
  like: replicated claim whose only current copy has failed
  volume: {metadata: {annotations: {local.wherry.dev/replication: '{"primary":"n1","secondary":"n2","failed":true,"reports":{"n2":{"complete":true,"diskFailed":true}}}'}}}
replicated claim that is suspended without its secondary: {like: replicated claim that stays suspended, n2: *off}
replicated claim with a voter and a standby:
  like: replicated claim with one member
  observed: {members: [{name: c1, voter: true, answers: true}, {name: c2, standby: true, answers: true}]}
replicated claim that synchronizes for long:
  like: replicated claim whose secondary does not synchronize
  claim: {status: {conditions: [{type: Replicated, reason: Syncing, lastTransitionTime: "2030-01-01T11:50:00Z", message: "40 % are done."}]}}
replicated claim without a second node:
  class: {parameters: {replicas: "2"}}
  claim: {spec: {volumeName: null}, status: null}
  n2: null
  event: {kind: Event, metadata: {name: e}, involvedObject: {uid: PersistentVolumeClaim/data}, type: Warning, reason: ProvisioningFailed, message: the cluster has one node, lastTimestamp: "2030-01-01T11:57:00Z"}

pod without its ResourceClaim:
  like: pod with a wrong nodeSelector
  pod: &wantsDevice {spec: {nodeSelector: null, resourceClaims: [{name: gpu, resourceClaimName: gpu}]}}
pod without its ResourceClaimTemplate:
  like: pod with a wrong nodeSelector
  pod: &wantsTemplate {spec: {resourceClaims: [{name: gpu, resourceClaimTemplateName: gpu}]}, status: {conditions: null}}
pod whose ResourceClaim is refused:
  like: pod with a wrong nodeSelector
  pod: *wantsTemplate
  template: {kind: ResourceClaimTemplate, metadata: {name: gpu}}
pod whose ResourceClaim exceeds a quota:
  like: pod with a wrong nodeSelector
  pod: *wantsTemplate
  template: {kind: ResourceClaimTemplate, metadata: {name: gpu}}
  event:
    kind: Event
    metadata: {name: e}
    involvedObject: {uid: Pod/web-1-a}
    type: Warning
    reason: FailedResourceClaimCreation
    lastTimestamp: *now
    message: 'PodResourceClaim gpu: resourceclaims.resource.k8s.io "gpu" is forbidden: exceeded quota: gpus, requested: n=1, used: n=1, limited: n=1'
device without its class:
  like: pod with a wrong nodeSelector
  pod: *wantsDevice
  device claim: &deviceClaim
    kind: ResourceClaim
    metadata: {name: gpu}
    spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu, count: 1, selectors: [{cel: {expression: "device.attributes['d'].big"}}]}}]}}
device of a template without its class:
  like: pod with a wrong nodeSelector
  pod:
    spec: {nodeSelector: null, resourceClaims: [{name: gpu, resourceClaimTemplateName: one-gpu}]}
    status: {resourceClaimStatuses: [{name: gpu, resourceClaimName: gpu}]}
  device claim: *deviceClaim
device without a driver:
  like: pod with a wrong nodeSelector
  pod: *wantsDevice
  device claim: *deviceClaim
  device class: &deviceClass
    {kind: DeviceClass, metadata: {name: gpu}, spec: {extendedResourceName: example.com/gpu, selectors: [{cel: {expression: "device.driver == 'd'"}}]}}
device of another driver:
  like: pod with a wrong nodeSelector
  pod: *wantsDevice
  device claim: *deviceClaim
  device class: *deviceClass
  devices: {kind: ResourceSlice, metadata: {name: s}, spec: {driver: other, devices: [{name: a}]}}
devices small, tainted or in use:
  like: pod with a wrong nodeSelector
  pod: *wantsDevice
  device claim: *deviceClaim
  device class: *deviceClass
  devices: &devices
    kind: ResourceSlice
    metadata: {name: s}
    spec: {driver: d, devices: [{name: a, attributes: {big: {bool: false}}}, {name: b, attributes: &big {big: {bool: true}}}, {name: c, attributes: *big}]}
  rule: {kind: DeviceTaintRule, metadata: {name: r}, spec: {deviceSelector: {device: b}, taint: {key: k, effect: NoSchedule}}}
  other claim: {kind: ResourceClaim, metadata: {name: other}, status: {allocation: {devices: {results: [{driver: d, device: c}]}}}}
device is free but the pod has a wrong nodeSelector:
  like: pod with a wrong nodeSelector
  pod: {spec: {resourceClaims: [{name: gpu, resourceClaimName: gpu}]}}
  device claim: *deviceClaim
  device class: *deviceClass
  devices: *devices
device is free but not on a suitable node:
  like: pod with a wrong nodeSelector
  device claim: *deviceClaim
  device class: *deviceClass
  devices: *devices
  pod: &noDevices
    spec: {nodeSelector: null, resourceClaims: [{name: gpu, resourceClaimName: gpu}]}
    status: {conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/2 nodes are available: 2 cannot allocate all claims."}]}
device on a tainted node:
  like: pod with a wrong nodeSelector
  n1: {spec: {taints: [{key: other, effect: NoSchedule}]}}
  n2: {spec: {taints: [{key: gpu, effect: NoSchedule}]}}
  pod:
    spec: {nodeSelector: null, resourceClaims: [{name: gpu, resourceClaimName: gpu}]}
    status: {conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/2 nodes are available: 2 node(s) had untolerated taint(s)."}]}
  device claim: *deviceClaim
  device class: *deviceClass
  devices: &deviceOnN2 {kind: ResourceSlice, metadata: {name: s}, spec: {driver: d, nodeName: n2, devices: [{name: b, attributes: *big}]}}
device for an extended resource on a tainted node:
  like: pod with a wrong nodeSelector
  n2: {spec: {taints: [{key: gpu, effect: NoSchedule}]}}
  pod:
    spec: {nodeSelector: null, containers: [{name: main, resources: {requests: {example.com/gpu: 1}}}]}
    status: {conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/2 nodes are available: 1 cannot allocate all claims."}]}
  device class: *deviceClass
  devices: *deviceOnN2
device of a plug-in is in use, and a node without it is cordoned:
  like: pod with a wrong nodeSelector
  n1: {spec: {unschedulable: true}}
  n2: {status: {allocatable: {example.com/gpu: 1}}}
  pod:
    spec: {nodeSelector: null, containers: [{name: main, resources: {requests: {example.com/gpu: 1}}}]}
    status: {conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/2 nodes are available: 1 Insufficient example.com/gpu, 1 node(s) were unschedulable."}]}
  device class: *deviceClass
device on a cordoned node:
  like: pod with a wrong nodeSelector
  n2: {spec: {unschedulable: true}}
  pod: *noDevices
  device claim: *deviceClaim
  device class: *deviceClass
  devices: *deviceOnN2
device is not on the cordoned node:
  like: pod with a wrong nodeSelector
  n1: {spec: {unschedulable: true}}
  pod: *noDevices
  device claim: *deviceClaim
  device class: *deviceClass
  devices: *deviceOnN2
device request for all devices of a node:
  like: pod with a wrong nodeSelector
  pod: *noDevices
  device claim: {kind: ResourceClaim, metadata: {name: gpu}, spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu, allocationMode: All}}]}}}
  device class: *deviceClass
  devices: *devices
device request whose second alternative has enough devices:
  like: pod with a wrong nodeSelector
  pod: *noDevices
  device claim:
    kind: ResourceClaim
    metadata: {name: gpu}
    spec: {devices: {requests: [{name: r, firstAvailable: [{deviceClassName: gpu, count: 4}, {deviceClassName: gpu, count: 2}]}]}}
  device class: *deviceClass
  devices: *devices
device request whose second alternative has no class:
  like: pod with a wrong nodeSelector
  pod: *wantsDevice
  device claim:
    kind: ResourceClaim
    metadata: {name: gpu}
    spec: {devices: {requests: [{name: r, firstAvailable: [{deviceClassName: gpu, count: 1}, {deviceClassName: gpus, count: 1}]}]}}
  device class: *deviceClass
  devices: *devices
device selector that fails:
  like: pod with a wrong nodeSelector
  device claim: *deviceClaim
  device class: *deviceClass
  devices: {kind: ResourceSlice, metadata: {name: s}, spec: {driver: d, devices: [{name: a}]}}
  pod:
    spec: {nodeSelector: null, resourceClaims: [{name: gpu, resourceClaimName: gpu}]}
    status: {conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: 'running "DynamicResources" filter plugin: no such key: big'}]}
device of a shared claim on another node:
  like: pod with a wrong nodeSelector
  device claim: &claimOnN2
    kind: ResourceClaim
    metadata: {name: gpu}
    status: {allocation: {nodeSelector: {nodeSelectorTerms: [{matchFields: [{key: metadata.name, operator: In, values: [n2]}]}]}}}
  pod:
    spec: {nodeSelector: null, volumes: [{name: data, persistentVolumeClaim: {claimName: data}}], resourceClaims: [{name: gpu, resourceClaimName: gpu}]}
    status: {conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/2 nodes are available: 1 resourceclaim not available on the node."}]}
device of a shared claim on a cordoned node:
  like: pod with a wrong nodeSelector
  n1: {spec: {unschedulable: true}}
  n2: {spec: {unschedulable: true}}
  pod:
    spec: {nodeSelector: null, resourceClaims: [{name: gpu, resourceClaimName: gpu}]}
    status: {conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/2 nodes are available: 2 node(s) were unschedulable."}]}
  device claim: *claimOnN2
device on a node without enough cpu:
  like: pod with a wrong nodeSelector
  device claim: *deviceClaim
  device class: *deviceClass
  devices: *deviceOnN2
  pod:
    spec: {nodeSelector: null, resourceClaims: [{name: gpu, resourceClaimName: gpu}], containers: [{name: main, resources: {requests: {cpu: 500m}}}]}
    status: {conditions: [{type: PodScheduled, status: "False", reason: Unschedulable, message: "0/2 nodes are available: 1 Insufficient cpu, 1 cannot allocate all claims."}]}
device is not on the node of the pod's volume:
  like: pod kept off by a taint
  n1: {spec: {taints: null}}
  pod: *noDevices
  device claim: *deviceClaim
  device class: *deviceClass
  devices: *deviceOnN2
device request for all devices while one is in use:
  like: pod with a wrong nodeSelector
  pod: *noDevices
  device claim: {kind: ResourceClaim, metadata: {name: gpu}, spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu, allocationMode: All}}]}}}
  device class: *deviceClass
  devices: *devices
  other claim: {kind: ResourceClaim, metadata: {name: other}, status: {allocation: {devices: {results: [{driver: d, device: c}]}}}}
device request for more than a node has:
  like: pod with a wrong nodeSelector
  pod: *noDevices
  device claim: {kind: ResourceClaim, metadata: {name: gpu}, spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu, count: 2}}]}}}
  device class: *deviceClass
  devices: *deviceOnN2
  more devices: {kind: ResourceSlice, metadata: {name: t}, spec: {driver: d, nodeName: n1, pool: {name: n1}, devices: [{name: a, taints: [{key: k, effect: NoSchedule}]}]}}
device that no selector matches:
  like: pod with a wrong nodeSelector
  pod: *noDevices
  device claim: *deviceClaim
  device class: *deviceClass
  devices: {kind: ResourceSlice, metadata: {name: s}, spec: {driver: d, devices: [{name: a, attributes: {big: {bool: false}}}]}}
device that is tainted:
  like: pod with a wrong nodeSelector
  pod: *noDevices
  device claim: *deviceClaim
  device class: *deviceClass
  devices: *deviceOnN2
  rule: {kind: DeviceTaintRule, metadata: {name: r}, spec: {deviceSelector: {device: b}, taint: {key: k, effect: NoSchedule}}}
device whose claim is being deleted:
  like: pod with a wrong nodeSelector
  pod: *wantsDevice
  device claim: {kind: ResourceClaim, metadata: {name: gpu, deletionTimestamp: *now, finalizers: [resource.kubernetes.io/delete-protection]}}
device of an extended resource exceeds a quota:
  like: pod with a wrong nodeSelector
  pod:
    status:
      conditions:
      - type: PodScheduled
        reason: SchedulerError
        message: 'running PreBind plugin "DynamicResources": resourceclaims.resource.k8s.io "gpu" is forbidden: exceeded quota: gpus, requested: n=1'
too few devices for an extended resource:
  like: pod with a wrong nodeSelector
  pod: {spec: {nodeSelector: null, containers: [{name: main, resources: {requests: {example.com/gpu: 4}}}]}}
  device class: *deviceClass
  devices: *devices
device that the driver has yet to attach:
  like: pod with a wrong nodeSelector
  pod: {spec: {nodeSelector: null, resourceClaims: [{name: gpu, resourceClaimName: gpu}]}, status: {conditions: null}}
  device claim:
    kind: ResourceClaim
    metadata: {name: gpu}
    status: {reservedFor: [{uid: Pod/web-1-a}], allocation: {devices: {results: [{bindingConditions: [Attached]}]}}}
pod that the scheduler cannot prepare:
  like: pod with a wrong nodeSelector
  pod: {status: {conditions: [{type: PodScheduled, reason: SchedulerError, message: device binding timeout}]}}
restore that runs:
  restore: {phase: Transferring, plan: {steps: [{claim: data}]}}
restore that was cancelled:
  restore: {phase: Dismissed, problem: a person has cancelled it, plan: {steps: [{claim: data}]}}
restore whose cancellation is stuck:
  restore: {phase: Cancelling, problem: it has a finalizer, plan: {steps: [{claim: data}]}}
restore that is stuck:
  restore: {phase: Transferring, problem: no disk, plan: {steps: [{claim: data}]}}
restore that is stuck halfway:
  restore: {phase: Transferring, mixed: true, problem: no disk, plan: {steps: [{claim: data}]}}
restore of two claims that is stuck:
  restore: {phase: Transferring, problem: no disk, plan: {steps: [{claim: data}, {claim: gone}]}}
restore that has failed without a change, beside a restore that is halfway:
  restores:
    all:
    - {id: A, phase: Transferring, mixed: true, plan: {steps: [{claim: data}, {claim: gone}]}}
    - {id: B, phase: Failed, problem: a webhook refuses}
restore that has failed without a change:
  restore: {phase: Failed, problem: a pack is damaged, plan: {steps: [{claim: data}]}}
restore that has failed halfway:
  restore: {phase: Failed, mixed: true, problem: a pack is damaged, plan: {steps: [{claim: data}]}}
restore that has failed before its claim exists:
  restore: {phase: Failed, problem: exceeded quota, plan: {steps: [{claim: gone}]}}
restores that have failed before their claims exist:
  restores:
    all:
    - {id: A, phase: Failed, problem: exceeded quota, plan: {steps: [{claim: gone}]}}
    - {id: B, phase: Failed, problem: a webhook refuses}

directory without backups:
  settings: null
  claim: null
  pod: &namesFiles
    metadata: {annotations: {wherry.dev/backup-directories: files}}
    spec:
      containers: [{name: main, volumeMounts: [{name: files, mountPath: /files}]}]
      volumes: [{name: files, hostPath: {path: /srv/files}}]
directory whose backup is overdue: &withFiles
  settings: null
  ingress: null
  pod: *namesFiles
  series: {state: *recent, claim: *recent}
directory whose backup and drill fail:
  <<: *withFiles
  directory: &filesSeries
    name: shop_files_1
    node: n1
    namespaceUID: Namespace/shop
    volumeUID: "da7fdd566e40d3b29dcba04f"
    directory: {namespace: shop, path: /srv/files}
    generations: [{time: "2030-01-01T09:00:00Z"}]
    backup: {inconsistent: true, error: "saved, but not consistent: files have changed"}
    drill: {failures: 1, error: a pack is damaged}
directory on a lost node: {<<: *withFiles, like: node lost}
directory that is being restored:
  pod: &awaitsFiles {<<: *namesFiles, status: {phase: Pending, conditions: []}}
  slice: {endpoints: []}
  restore: {phase: Transferring, plan: &filesPlan {steps: [{directory: {path: /srv/files}, target: {node: n1}}]}}
directory whose restore has failed beside others:
  pod: *awaitsFiles
  restores:
    all:
    - {phase: Transferring, plan: {steps: [{directory: {path: /srv/files/a}, target: {node: n1}}]}}
    - {phase: Failed, mixed: true, problem: a pack is damaged, plan: *filesPlan}
    - {phase: Failed, mixed: true, problem: no room, plan: {steps: [{directory: {path: /srv/files}, target: {node: n2}}]}}
directory with a command as its path:
  restore: {phase: Failed, problem: no room, plan: {steps: [{directory: {path: /srv/$(payload)}, target: {node: n1}}]}}
directory of a restored cluster without its node: &lostFiles
  <<: *withFiles
  directory: &goodFiles {<<: *filesSeries, backup: {succeeded: "2030-01-01T09:00:00Z"}, drill: {}}
  recovery: {awaited: [n1], directories: &lostList [{series: shop_files_1, namespace: shop, path: /srv/files}]}
directory of a restored cluster without its repository:
  <<: *lostFiles
  pod: *awaitsFiles
  recovery: {directories: *lostList}
  event:
    kind: Event
    metadata: {name: e}
    involvedObject: {uid: Pod/web-1-a}
    type: Warning
    reason: RestoreFailed
    message: the repository is missing
    lastTimestamp: "2030-01-01T11:59:00Z"
directory of a restored cluster whose node was removed:
  <<: *lostFiles
  pod: {}
  deployment: {spec: {template: *namesFiles}}
  directory: {<<: *goodFiles, node: n3}
  recovery: {directories: *lostList}
update to the version of the data waits for a snapshot:
  like: claim with the data of another version
  deployment:
    metadata: &delayed {annotations: {wherry.dev/rollback-record: '{"delay":{"revision":"web-2","problem":"no space for a snapshot"}}'}}
    spec: {template: {spec: {containers: [{name: main, image: "web:2", volumeMounts: [{name: data, mountPath: /data}]}]}}}
update to a third version waits for a snapshot:
  like: claim with the data of another version
  deployment:
    metadata: *delayed
    spec: {template: {spec: {containers: [{name: main, image: "web:3", volumeMounts: [{name: data, mountPath: /data}]}]}}}
claims on two nodes, of which the first is full:
  like: pod with claims on two nodes
  n1: &noRoom {metadata: {annotations: {local.wherry.dev/capacity: "1000"}}}
  volume b: &sized {spec: {capacity: {storage: 1Gi}}}
claims on two nodes, of which a class forbids the first:
  like: pod with claims on two nodes
  class: {kind: StorageClass, metadata: {name: trusted}, allowedTopologies: [{matchLabelExpressions: [{key: kubernetes.io/hostname, values: [n2]}]}]}
  volume b: {spec: {storageClassName: trusted}}
pod pinned to a node that the class of its claim forbids:
  like: pod pinned to another node than its claim
  class: {kind: StorageClass, metadata: {name: trusted}, allowedTopologies: [{matchLabelExpressions: [{key: kubernetes.io/hostname, values: [n1]}]}]}
  volume: {spec: {storageClassName: trusted}}
pod selects a label that only a node without its claim has:
  like: pod pinned to another node than its claim
  n2: {metadata: {labels: {disk: ssd}}}
  pod: {spec: {nodeSelector: {kubernetes.io/hostname: null, disk: ssd}}}
claims on two nodes that are both full: {like: pod with claims on two nodes, n1: *noRoom, n2: *noRoom, volume b: *sized}

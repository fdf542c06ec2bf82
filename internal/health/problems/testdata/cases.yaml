# Each case is a merge patch for healthy.yaml. problems.txt has the one problem of each case; a case whose name begins with
# "fine" has none.
member lost:
  observed:
    members:
    - &c1 {name: c1, voter: true, answers: true, version: v1}
    - &c2 {name: c2, voter: true, answers: true, version: v1}
    - &lost {name: c3, voter: true, address: "10.0.0.3:7443"}
member with a full disk: {observed: {members: [{<<: *c1, unwritable: "its disk is full"}]}}
member with a slow disk: {observed: {members: [{<<: *c1, slow: "its disk took 3s for a write"}]}}
member with an invalid authentication-config: {observed: {members: [{<<: *c1, authenticationInvalid: true}]}}
member without its OpenID provider: {observed: {members: [{<<: *c1, issuerFailure: "https://id.example.com: connection refused"}]}}
members are two: {observed: {members: [*c1, *c2]}}
members are a voter and a lost standby: {observed: {members: [*c1, {name: c2, standby: true, address: "10.0.0.2:7443"}]}}
members are two voters and a standby: {observed: {members: [*c1, *c2, &standby {name: c4, standby: true, answers: true, version: v1}]}}
members are a lost voter and a standby: {observed: {noLeader: true, members: [*lost, *standby]}}
fine with a voter and a standby: {observed: {members: [*c1, *standby]}}
members without a majority: {observed: {noLeader: true, members: [*c1, {name: c2, voter: true}, *lost]}}
members without a leader: {observed: {noLeader: true, members: [*c1, *c2, *lost]}}
upgrade of only one member: {observed: {members: [*c1, *c2, {name: c3, voter: true, answers: true, version: v2}]}}
upgrade not finished: {observed: {members: [{<<: *c1, level: 99}]}}
receiver down: {observed: {receivers: {alerts-ntfy: {error: ntfy.example.com answers 502 Bad Gateway}}}}

node lost: {n1: &off {status: {conditions: [{type: Ready, status: Unknown}]}}, slice: null}
node lost in a takeover:
  n2: {<<: *off, spec: {taints: [{key: node.kubernetes.io/out-of-service, value: takeover, effect: NoExecute}]}}
node lost that is a member: {n2: *off, observed: {members: [*c1, *c2, {name: n2, voter: true}]}}
node not ready:
  n2: {status: {conditions: [{type: Ready, status: "False", message: no pod network, lastTransitionTime: &earlier "2030-01-01T11:00:00Z"}]}}
node with disk pressure: {n1: {status: {conditions: [&ready {type: Ready, status: "True"}, &full {type: DiskPressure, status: "True", message: 3 % free}]}}}
node with memory pressure: {n1: {status: {conditions: [*ready, {type: MemoryPressure, status: "True", message: 50Mi free}]}}}
node with too many processes: {n1: {status: {conditions: [*ready, {type: PIDPressure, status: "True", message: 9 free}]}}}
node with a fault: {n1: {status: {conditions: [*ready, {type: NodeFault, status: "True", message: "a firewall blocks pods: run `nft`"}]}}}
node with a read-only disk: {n1: {status: {conditions: [*ready, {type: DiskUnwritable, status: "True", message: read-only file system}, *full]}}}
node without its volume directory: {n1: {status: {conditions: [*ready, {type: VolumeDirProblem, status: "True", reason: VolumeDirMissing}]}}}
node with a full volume directory:
  n1: {status: {conditions: [*ready, {type: VolumeDirProblem, status: "True", reason: VolumeDirFull, message: less than 10 % are free}]}}
node with a wrong clock: {observed: {nodes: {n1: {}, n2: {skew: 600000000000}}}}
member with a wrong clock: {observed: {nodes: {n1: {skew: 600000000000}, n2: {skew: 600000000000}}}}

container crashes:
  slice: null
  pod: &crashes
    status:
      conditions: null
      containerStatuses:
      - {name: main, restartCount: 5, state: &backoff {waiting: {reason: CrashLoopBackOff}}, lastState: {terminated: {exitCode: 3, message: LOG}}}
container runs between two crashes:
  pod:
    status:
      containerStatuses:
      - name: main
        restartCount: 5
        state: {running: {startedAt: &now "2030-01-01T12:00:00Z"}}
        lastState: {terminated: {exitCode: 1, startedAt: *earlier, finishedAt: *earlier}}
container out of memory:
  pod: {status: {containerStatuses: [{name: main, state: *backoff, lastState: {terminated: {exitCode: 137, reason: OOMKilled}}}]}}
container without its program:
  pod: {status: {containerStatuses: [{name: main, state: *backoff, lastState: {terminated: {exitCode: 128, reason: StartError}}}]}}
container without its image:
  pod: {status: {conditions: null, containerStatuses: [{name: main, state: {waiting: {reason: ErrImagePull, message: "not\nfound\e[2J"}}}]}}
container without the image of its volume:
  pod:
    spec: {volumes: [{name: model, image: {reference: "model:1"}}]}
    status:
      conditions: null
      containerStatuses:
      - {name: main, state: {waiting: {reason: ImagePullBackOff, message: 'Back-off pulling image "model:1": ErrImagePull: not found'}}}
container without a way to its registry:
  pod:
    status:
      conditions: null
      containerStatuses: [{name: main, state: {waiting: {reason: ErrImagePull, message: "the registry cannot be reached: no such host"}}}]
container without space for its image:
  pod:
    status:
      conditions: null
      containerStatuses: [{name: main, state: {waiting: {reason: ErrImagePull, message: "the node's disk is full: no space left"}}}]
container without its Secret:
  pod:
    spec:
      containers:
      - name: main
        env: [{valueFrom: {secretKeyRef: {name: login, key: user}}}, {valueFrom: {secretKeyRef: {name: login, key: password}}}]
    status:
      conditions: null
      containerStatuses: [{name: main, state: {waiting: {reason: CreateContainerConfigError, message: secret "login" not found}}}]
container with a Secret in its subPath:
  pod: {status: {conditions: null, containerStatuses: [{name: main, state: {waiting: {reason: CreateContainerError, message: subPath "/LOG" is bad}}}]}}
container fails its startup probe:
  pod:
    spec: {containers: [{name: main, startupProbe: {}}]}
    status: {containerStatuses: [{name: main, state: *backoff, lastState: {terminated: {exitCode: 137}}}]}
container not ready: {slice: null, pod: {status: &unready {conditions: null, containerStatuses: [{name: main, state: {running: {}}}]}}}
pod without its ConfigMap:
  pod: &unmounted
    spec: &site {volumes: [{name: site, configMap: {name: site}}]}
    status: {phase: Pending, conditions: [&failedMount {type: PodReadyToStartContainers, status: "False", message: configmap "site" not found}]}
pod without its ConfigMap after a reboot:
  pod:
    spec: *site
    status: {conditions: [*failedMount], containerStatuses: [{name: main, state: {terminated: {exitCode: 137, reason: ContainerStatusUnknown}}}]}
pod without a key of its ConfigMap:
  pod:
    spec: {volumes: [{name: site, configMap: {name: site, items: [{key: index.html}, {key: style.css}]}}]}
    status: {phase: Pending, conditions: [{<<: *failedMount, message: references non-existent config key}]}
  site: {kind: ConfigMap, metadata: {name: site}, data: {style.css: ""}}
pod whose volume cannot be mounted: {pod: {status: {phase: Pending, conditions: [{<<: *failedMount, message: the NFS server does not answer}]}}}
pod that waits for a Service:
  pod:
    metadata: {annotations: {wherry.dev/start-after: db}}
    status: {phase: Pending, conditions: [{type: Initialized, status: "False", reason: WaitingForServices}]}
pod failed: {bare: {kind: Pod, metadata: {name: bare}, status: &failed {phase: Failed, containerStatuses: [{name: main, state: {terminated: {exitCode: 2, reason: Error}}}]}}}
pod too large:
  pod:
    spec: {nodeName: null}
    status: {phase: Pending, conditions: [{type: PodScheduled, reason: Unschedulable, message: "0/2 nodes are available: 2 Insufficient cpu."}]}
pod kept off by a taint:
  n1: {spec: {taints: [{key: gpu, value: only, effect: NoSchedule}]}}
  pod: &pending {spec: {nodeName: null}, status: &unplaced {phase: Pending, conditions: [{type: PodScheduled, reason: Unschedulable}]}}
pod kept off by a cordon: {n1: {spec: {unschedulable: true}}, pod: *pending, slice: null}
pod with a wrong nodeSelector: {pod: {spec: {nodeName: null, volumes: null, nodeSelector: {disk: ssd}}, status: *unplaced}}
pod with claims on two nodes:
  n2: {metadata: {labels: {kubernetes.io/hostname: n2}}}
  claim b: {kind: PersistentVolumeClaim, metadata: {name: b}, spec: {volumeName: b}, status: {phase: Bound}}
  volume b: {kind: PersistentVolume, metadata: {name: b}, spec: {csi: {driver: local.wherry.dev}, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [n2]}]}]}}, claimRef: {namespace: shop, name: b, uid: PersistentVolumeClaim/b}}}
  pod: {spec: {nodeName: null, volumes: [{name: a, persistentVolumeClaim: {claimName: data}}, {name: b, persistentVolumeClaim: {claimName: b}}]}, status: *unplaced}
pod pinned to another node than its claim:
  n2: {metadata: {labels: {kubernetes.io/hostname: n2}}}
  pod: {spec: {nodeName: null, nodeSelector: {kubernetes.io/hostname: n2}}, status: *unplaced}
pod whose claim has no data on its node:
  pod:
    status:
      phase: Pending
      containerStatuses: null
      conditions: [{type: PodReadyToStartContainers, status: "False", message: "MountVolume.MountDevice failed for volume \"data\": the volume's data are missing on this node: check the disk"}]
pod without its claim: {claim: null, pod: *pending}
pod without any node: {n1: null, n2: null, claim: null, pod: {spec: {nodeName: null, volumes: null}, status: *unplaced}}
pods refused:
  pod: null
  slice: null
  deployment: {status: &quota {conditions: [{type: ReplicaFailure, status: "True", message: "exceeded quota: small"}]}}
  another: {kind: Deployment, metadata: {name: worker}, status: *quota}
pods for a node that does not exist: {deployment: {spec: {template: {spec: {nodeName: n9}}}}, pod: {status: {phase: Pending, conditions: null}}}
pods refused for a ReplicaSet:
  bare: {kind: ReplicaSet, metadata: {name: bare}}
  event: &refusal {kind: Event, metadata: {name: e}, involvedObject: {uid: ReplicaSet/bare}, reason: FailedCreate, lastTimestamp: *now,
    message: serviceaccount "app" not found}
pods refused for a ReplicationController:
  bare: {kind: ReplicationController, metadata: {name: bare}}
  event: {<<: *refusal, involvedObject: {uid: ReplicationController/bare}}
pods refused by a forged Event:
  hook: {kind: ValidatingWebhookConfiguration, metadata: {name: policy}, webhooks: [{name: p.example.com}]}
  job: {kind: Job, metadata: {name: once}}
  event: &forged {kind: Event, metadata: {name: e}, involvedObject: {uid: Job/once}, reason: FailedCreate, lastTimestamp: *now,
    message: failed calling webhook "p.example.com"}
job without its image:
  job: {kind: Job, metadata: {name: once}}
  run: &run
    kind: Pod
    metadata: {name: once-a, ownerReferences: [{apiVersion: batch/v1, kind: Job, name: once, uid: Job/once, controller: true}]}
    spec: {nodeName: n1, containers: [{name: main, image: typo}]}
    status: {containerStatuses: [{name: main, state: {waiting: {reason: ErrImagePull, message: not found}}}]}
rollout that was rolled back:
  deployment:
    metadata:
      annotations:
        wherry.dev/rolled-back: web-2 web-1
        wherry.dev/rollback-record: '{"current": "web-1", "failure": {"revision": "web-2", "cause": "Overdue"}}'
rollout that was rolled back twice:
  set: {metadata: {annotations: {deployment.kubernetes.io/revision: "5"}}}
  deployment:
    metadata:
      annotations:
        wherry.dev/rolled-back: web-2 web-1
        wherry.dev/rollback-record: >-
          {"current": "web-1", "pinned": true, "failure": {"revision": "web-2", "cause": "Overdue", "final": true, "applied": true}}
    status: {updatedReplicas: 0, conditions: [{type: Progressing, status: "False", reason: ProgressDeadlineExceeded}]}
autoscaler without a request:
  deployment: {spec: {template: {spec: {containers: [{name: main}]}}}}
  autoscaler:
    kind: HorizontalPodAutoscaler
    metadata: {name: web}
    spec: {scaleTargetRef: {kind: Deployment, name: web}, metrics: [{resource: {name: cpu, target: {averageUtilization: 80}}}]}
    status: {conditions: [{type: ScalingActive, status: "False", message: missing request for cpu, lastTransitionTime: *earlier}]}
autoscaler without its workload:
  autoscaler:
    kind: HorizontalPodAutoscaler
    metadata: {name: web}
    status: {conditions: [{type: AbleToScale, status: "False", message: deployment "wbe" not found, lastTransitionTime: *earlier}]}
migration blocked:
  migration:
    kind: StorageVersionMigration
    metadata: {name: widgets}
    status: {conditions: [{type: Running, status: "True", reason: Retrying, message: a policy refuses it}]}
migration failed:
  migration: {kind: StorageVersionMigration, metadata: {name: widgets}, status: {conditions: [{type: Failed, status: "True", message: no such resource}]}}
rollout without progress: {deployment: {status: {conditions: [{type: Progressing, reason: ProgressDeadlineExceeded}]}}}
rollout of a crashing revision: {pod: *crashes, deployment: {status: {replicas: 2, readyReplicas: 1}}}
job failed:
  job: {kind: Job, metadata: {name: once}, status: &gaveUp {conditions: [{type: Failed, status: "True", message: Job has reached the specified backoff limit}]}}
  run: {kind: Pod, metadata: {name: once-a, ownerReferences: [{uid: Job/once}]}, status: *failed}
cronjob failed:
  cron: {kind: CronJob, metadata: {name: nightly}, spec: &nightly {schedule: 0 3 * * *, timeZone: UTC}, status: {lastScheduleTime: *earlier}}
  job: {kind: Job, metadata: {name: nightly-1, ownerReferences: [{apiVersion: batch/v1, kind: CronJob, name: nightly, uid: CronJob/nightly, controller: true}]}, status: *gaveUp}
cronjob without its image:
  cron: {kind: CronJob, metadata: {name: nightly}, spec: *nightly}
  job: {kind: Job, metadata: {name: once, ownerReferences: [{apiVersion: batch/v1, kind: CronJob, name: nightly, uid: CronJob/nightly, controller: true}]}}
  run: *run
cronjob missed: {cron: {kind: CronJob, metadata: {name: nightly}, spec: *nightly}}
cronjob blocked:
  cron: {kind: CronJob, metadata: {name: nightly}, spec: {<<: *nightly, concurrencyPolicy: Forbid}, status: {active: [{name: nightly-1}]}}
  job: {kind: Job, metadata: {name: nightly-1, ownerReferences: [{apiVersion: batch/v1, kind: CronJob, name: nightly, uid: CronJob/nightly, controller: true}]}}
deletion of a namespace held by a finalizer:
  namespace: {metadata: {deletionTimestamp: *earlier}}
  held:
    kind: ConfigMap
    metadata:
      name: held
      deletionTimestamp: *earlier
      finalizers: [example.com/cleanup]
      managedFields: [{manager: dns-operator, fieldsV1: {"f:metadata": {"f:finalizers": {'v:"example.com/cleanup"': {}}}}}]
deletion of a claim in use: {claim: {metadata: {deletionTimestamp: *earlier, finalizers: [kubernetes.io/pvc-protection]}}}

service with a wrong selector: {service: {spec: {selector: {app: wbe}}}, slice: null}
service with a wrong port name: {slice: {ports: null}}
service without an address:
  service: {spec: {type: LoadBalancer}, status: {conditions: [{type: wherry.dev/NoAddress, message: port 80/TCP is used}]}}
ingress of a stopped workload: {deployment: &stopped {spec: {replicas: 0}}, pod: null, slice: null}
ingress without its Service: {service: null}
ingress with the host of another namespace:
  owners: {kind: ConfigMap, metadata: {name: wherry-ingress-hosts, namespace: kube-system}, data: {shop.example.com: blog}}
  owner:
    kind: Ingress
    metadata: {name: owner, namespace: blog}
    spec: {rules: [{host: shop.example.com}]}
    status: {loadBalancer: {ingress: [{ip: 10.0.0.1}]}}
ingress that is a canary alone:
  ingress: {metadata: {annotations: {nginx.ingress.kubernetes.io/canary: "true", nginx.ingress.kubernetes.io/canary-weight: "20"}}}
ingress of an unknown class: {ingress: {spec: {ingressClassName: haproxy}}}
ingress without an address: {ingress: {status: null}}
certificate expires: {ingress: &tls {spec: {tls: [{hosts: [shop.example.com], secretName: tls}]}}, certificate: {days: 3}}
certificate expired: {ingress: *tls, certificate: {days: -1}}
certificate not issued: {ingress: *tls, settings: {data: {ingress-certificates: "true"}}}
webhook without its Service:
  hook: {kind: ValidatingWebhookConfiguration, metadata: {name: policy}, webhooks: [{name: p.example.com, clientConfig: {service: {namespace: shop, name: gone}}}]}
  deployment: {status: {conditions: [{type: ReplicaFailure, status: "True", message: failed calling webhook "p.example.com"}]}}
webhook crashes:
  hook: {kind: MutatingWebhookConfiguration, metadata: {name: policy}, webhooks: [{name: p.example.com, clientConfig: {service: {namespace: shop, name: web}}}]}
  pod: *crashes
  slice: null
api down:
  api:
    kind: APIService
    metadata: {name: v1.example.com}
    spec: {service: {namespace: shop, name: gone}}
    status: {conditions: [{type: Available, status: "False", message: service/gone in "shop" is not present}]}

claim of an unknown class: {claim: {spec: {volumeName: null, storageClassName: longhorn}, status: null}, pod: *pending, slice: null}
claim without a volume: {claim: {spec: {volumeName: null, storageClassName: ""}, status: null}, pod: *pending}
claim nearly full: {observed: {nodes: {n1: &nearly {fullClaims: [{namespace: shop, name: data, percent: 93}]}}}}
claim so full that its pod crashes: {observed: {nodes: {n1: {fullClaims: [{namespace: shop, name: data, percent: 100}]}}}, pod: *crashes}
claim at the limit of its growth:
  claim:
    metadata: &grows {annotations: {wherry.dev/grow: 1Gi}}
    status: {conditions: [&full {type: wherry.dev/NearlyFull, lastTransitionTime: "2030-01-01T11:50:00Z", reason: LimitReached, message: its annotation wherry.dev/grow limits it to 1Gi}]}
claim that a quota keeps from growing:
  claim: {metadata: *grows, status: {conditions: [{<<: *full, reason: Refused, message: "a request for 1056Mi is refused: exceeded quota"}]}}
claim that has no room to grow:
  claim: {metadata: *grows, status: {conditions: [{<<: *full, reason: NoRoom, message: node n1 has only 1Mi of free space for volumes}]}}
claim that its node fails to grow:
  claim: &growing {metadata: *grows, spec: {resources: {requests: {storage: 2Gi}}}, status: {conditions: [{type: wherry.dev/NearlyFull, lastTransitionTime: "2030-01-01T11:50:00Z"}]}}
  event: {kind: Event, metadata: {name: e}, involvedObject: {uid: PersistentVolumeClaim/data}, reason: VolumeResizeFailed, message: no capability, lastTimestamp: "2030-01-01T11:57:00Z"}
fine while a claim grows: {claim: *growing, volume: {spec: {capacity: {storage: 2Gi}}}}
claim with errors:
  event: &abnormal {kind: Event, metadata: {name: e}, involvedObject: {uid: PersistentVolumeClaim/data}, reason: VolumeConditionAbnormal, lastTimestamp: "2030-01-01T11:57:00Z"}
  pod: {status: {startTime: *earlier}}
fine after the repair of a claim: {event: *abnormal, pod: {status: {startTime: "2030-01-01T11:58:00Z"}}}
claim whose restore fails:
  volume: {metadata: {annotations: {local.wherry.dev/transfer: '{"id":"a","kind":"Restore","state":"Restoring","problem":"no repository"}'}}}
claim that waits for a choice:
  volume: {metadata: {annotations: {local.wherry.dev/hold: '{"reason":"Choosing","why":"two copies have continued apart","choices":[{"volume":"w","node":"n2"},{"volume":"v","node":"n1","present":true}]}'}}}
claim that waits for the answer of a node:
  volume: {metadata: {annotations: {local.wherry.dev/hold: '{"reason":"Searching","nodes":["n2"]}'}}}
claim with the data of another version:
  volume: {metadata: {annotations: {local.wherry.dev/hold: '{"reason":"OtherVersion","images":["main=web:2"]}'}}}
  pod: {spec: {containers: &mounting [{name: main, image: "web:1", volumeMounts: [{name: data, mountPath: /data}]}]}}
fine with the version of the data:
  volume: {metadata: {annotations: {local.wherry.dev/hold: '{"reason":"OtherVersion","images":["main=web:1"]}'}}}
  pod: {spec: {containers: *mounting}}
restored cluster without a node: {recovery: {awaited: [n1], volumes: [v]}}
restored cluster without its repository:
  recovery: {volumes: [v]}
  event: {<<: *abnormal, reason: RestoreFailed, message: the repository is missing}
claim whose move fails:
  volume: {metadata: {annotations: {local.wherry.dev/transfer: '{"id":"a","kind":"Move","from":"n1","state":"Moving","problem":"node n2: no space"}'}}}
claim whose move cannot evict:
  volume: {metadata: {annotations: {local.wherry.dev/transfer: '{"id":"a","kind":"Move","from":"n1","state":"Evicting","problem":"no budget"}'}}}
claim whose copy fails:
  volume: {metadata: {annotations: {local.wherry.dev/transfer: '{"id":"a","kind":"Copy","state":"Copying","problem":"no source"}'}}}
claim whose move was given up:
  volume: {metadata: {annotations: {local.wherry.dev/transfer: '{"id":"A","kind":"Move","state":"Failed","problem":"no space"}'}}}
claim whose restore was given up:
  volume: {metadata: {annotations: {local.wherry.dev/transfer: &givenUp '{"id":"A","kind":"Restore","state":"Failed","problem":"no space"}'}}}
fine after a failed restore was acknowledged:
  volume: {metadata: {annotations: {local.wherry.dev/transfer: *givenUp, local.wherry.dev/acknowledged: a}}}
claim whose growth is refused:
  claim: {spec: {resources: {requests: {storage: 900Gi}}}}
  volume: {spec: {capacity: {storage: 1Gi}}}
fine after a growth was taken back:
  claim: {spec: {resources: {requests: {storage: 1025Mi}}}}
  volume: {spec: {capacity: {storage: 1Gi}}}
new claim needs the space of its predecessor:
  n1:
    metadata:
      annotations:
        local.wherry.dev/capacity: "536870912"
        local.wherry.dev/unclaimed: '{"held":{"shop":629145600},"data":[{"volume":"old","namespace":"shop","claim":"data","bytes":629145600,"held":629145600,"deleted":"2030-01-01T11:00:00Z"}]}'
  volume: null
  claim: {spec: {volumeName: null, resources: {requests: {storage: 1Gi}}}, status: null}
  pod: *pending
claim whose volume was deleted: {volume: null, claim: {status: {phase: Lost}}}
claim on a removed node: {n1: null, pod: *pending}
replicated claim whose secondary does not synchronize:
  observed: &three {members: [*c1, *c2, {name: c3, voter: true, answers: true, version: v1}]}
  volume: &stale {metadata: {annotations: {local.wherry.dev/replication: '{"primary":"n1","secondary":"n2","reports":{"n2":{"complete":true}}}'}}}
  claim: {status: {conditions: [&degraded {type: Replicated, lastTransitionTime: *earlier, reason: Degraded, message: "Node n2 does not synchronize."}]}}
replicated claim that stays suspended:
  observed: *three
  volume: &inSync {metadata: {annotations: {local.wherry.dev/replication: '{"primary":"n1","secondary":"n2","inSync":true}'}}}
  claim: {status: {conditions: [{<<: *degraded, reason: Suspended, message: "Node n1 has lost its link to the other copy."}]}}
replicated claim whose only current copy has failed:
  observed: *three
  volume: {metadata: {annotations: {local.wherry.dev/replication: '{"primary":"n1","secondary":"n2","failed":true,"reports":{"n2":{"complete":true}}}'}}}
  claim: {status: {conditions: [{<<: *degraded, reason: Waiting}]}}
replicated claim that is pinned:
  observed: *three
  volume: *inSync
  claim: {status: {conditions: [{<<: *degraded, reason: Pinned, message: "The volume cannot fail over: pod web-1-a has no controller."}]}}
fine while a short-lived pod pins a replicated claim:
  observed: *three
  volume: *inSync
  claim: {status: {conditions: [{<<: *degraded, reason: Pinned, lastTransitionTime: "2030-01-01T11:59:00Z"}]}}
replicated claim with one member: {volume: *inSync}
fine with a replicated claim: {observed: *three, volume: *inSync, claim: {status: {conditions: [{<<: *degraded, reason: InSync}]}}}
fine while a replicated claim begins to synchronize:
  observed: *three
  volume: *stale
  claim: {status: {conditions: [{<<: *degraded, reason: Syncing, lastTransitionTime: "2030-01-01T11:59:00Z"}]}}
backups not set up: {settings: null}
backup of a claim failed:
  settings: null
  series: {state: &good {backup: {succeeded: *earlier}}, claim: &bad {backup: {failures: 1, error: the repository is full}}}
backups all failed: {settings: null, series: {state: *bad, claim: *bad}}
backups overdue: {settings: null, series: {state: {}, claim: {}}}
backup not consistent: {settings: null, series: {state: *good, claim: {backup: {inconsistent: true, error: "not consistent: the pause of 30s was too short"}}}}
backup fails its drill:
  settings: null
  series: {state: *good, claim: {<<: *good, generations: [{time: *earlier}], drill: {failures: 1, error: a pack is damaged}}}

fine: {}
fine despite an Event from another namespace: {job: {kind: Job, metadata: {name: once, namespace: another}}, event: *forged}
fine with backups and a certificate: {settings: null, series: {state: *good, claim: *good}, ingress: *tls, certificate: {days: 30}}
fine while a pod starts: {slice: null, pod: {metadata: {creationTimestamp: *now}, status: *unready}}
fine once the ConfigMap exists: {pod: *unmounted, site: {kind: ConfigMap, metadata: {name: site, creationTimestamp: *now}}}
fine while a pod starts after a long wait:
  pod: {status: {phase: Pending, conditions: [{type: Initialized, status: "True", lastTransitionTime: *now}]}}
fine while a pod ends: {pod: {metadata: {deletionTimestamp: *now}, status: *unready}}
fine with a drained node: {n2: {spec: {unschedulable: true}}}
fine with a stopped workload: {deployment: *stopped, pod: null, slice: null, ingress: null}
fine with an unused claim: {spare: {kind: PersistentVolumeClaim, metadata: {name: spare}, spec: {storageClassName: local}}}
fine although another node calls the claim full: {observed: {nodes: {n2: *nearly}}}
fine with a silenced workload: {pod: *crashes, slice: null, deployment: {metadata: {annotations: {wherry.dev/silence: "true"}}}}
fine with a silenced namespace: {pod: *crashes, namespace: {metadata: {annotations: {wherry.dev/silence: "ImagePull, CrashLoop"}}}}
fine with two members on purpose: {observed: {members: [*c1, *c2]}, settings: {metadata: {annotations: {wherry.dev/silence: TwoMembers}}}}

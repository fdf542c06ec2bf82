# Cases with custom resources, in the form of edges.yaml. operators.txt has all findings of each case.
resource fails:
  kustomization: &failing
    apiVersion: kustomize.toolkit.fluxcd.io/v1
    kind: Kustomization
    metadata: {name: bad}
    status: &unready
      conditions:
      - {type: Reconciling, status: "True"}
      - {type: Ready, status: "False", message: "Service/web: port 99999 is invalid", lastTransitionTime: &earlier "2030-01-01T11:00:00Z"}
resource has just failed:
  kustomization: {<<: *failing, status: {conditions: [{type: Ready, status: "False", reason: Fetching, lastTransitionTime: &now "2030-01-01T12:00:00Z"}]}}
resource has a phase:
  kustomization: {<<: *failing, status: {<<: *unready, phase: Unrecoverable, phaseReason: no claim exists}}
resource is suspended: {kustomization: {<<: *failing, spec: {suspend: true}}}
resource is ready:
  kustomization: {<<: *failing, status: {conditions: [{type: Stalled, status: "False"}, {type: Ready, status: "True"}]}}
resource only mentions a condition:
  kustomization: {<<: *failing, spec: {waitFor: {type: Ready, status: "False"}}, status: {conditions: [7, {type: [Ready]}]}}
resource has a condition with odd fields: {kustomization: {<<: *failing, status: {conditions: [{type: Ready, status: "False", message: 7}]}}}
HelmRelease was rolled back:
  release:
    apiVersion: helm.toolkit.fluxcd.io/v1
    kind: HelmRelease
    metadata: {name: web}
    status:
      conditions:
      - {type: Ready, status: "False", reason: RollbackSucceeded, message: the rollback succeeded, lastTransitionTime: *earlier}
      - {type: Released, status: "False", reason: UpgradeFailed, message: the upgrade timed out}

Application is healthy but out of sync:
  application: &app
    apiVersion: argoproj.io/v1
    kind: Application
    metadata: {name: shop, namespace: argocd}
    status: {health: &healthy {status: Healthy}, sync: &behind {status: OutOfSync}, conditions: [{type: OrphanedResourceWarning, message: Error}]}
Application is degraded: {application: {<<: *app, status: {health: {status: Degraded, lastTransitionTime: *earlier}}}}
Application is progressing: {application: {<<: *app, status: {health: {status: Progressing, lastTransitionTime: *earlier}}}}
Application cannot read its source:
  application: {<<: *app, status: {health: *healthy, conditions: [7, {type: ComparisonError, message: no such path, lastTransitionTime: *earlier}]}}
Application has failed to sync:
  application: {<<: *app, status: {health: *healthy, sync: *behind, operationState: &refused {phase: Failed, message: invalid port, startedAt: *earlier}}}
Application retries its sync:
  application: {<<: *app, status: {health: *healthy, sync: *behind, operationState: {<<: *refused, phase: Running, retryCount: 3}}}
Application is in sync after a failed sync: {application: {<<: *app, status: {health: *healthy, sync: {status: Synced}, operationState: *refused}}}

workload below two resources crashes:
  like: container crashes
  deployment: {metadata: {ownerReferences: &ofDatabase [{apiVersion: example.com/v1beta1, kind: Database, name: db, uid: Database/db, controller: true}]}}
  database: &owned
    apiVersion: example.com/v1
    kind: Database
    metadata: {name: db, ownerReferences: &ofStack [{apiVersion: example.com/v1, kind: Stack, name: all, uid: Stack/all}]}
  stack: &stack {apiVersion: example.com/v1, kind: Stack, metadata: {name: all}, status: *unready}
resource fails because of another: {database: {<<: *owned, status: *unready}, stack: *stack}
resources own each other:
  database: {<<: *owned, status: *unready}
  stack: {<<: *stack, metadata: {name: all, ownerReferences: *ofDatabase}}
silenced dependent does not hide its owner:
  database: {<<: *owned, metadata: {name: db, ownerReferences: *ofStack, annotations: {wherry.dev/silence: "true"}}, status: *unready}
  stack: *stack
dependent does not hide an owner without a namespace:
  database: {<<: *owned, metadata: {name: db, ownerReferences: [{apiVersion: example.com/v1, kind: Tenant, name: t, uid: Tenant/t}]}, status: *unready}
  tenant: {apiVersion: example.com/v1, kind: Tenant, metadata: {name: t}, status: *unready}

pod of an operator is out of memory:
  like: container out of memory
  pod: {metadata: {ownerReferences: *ofDatabase}}
  database: &database {apiVersion: example.com/v1, kind: Database, metadata: {name: db}}
pod of an operator that Flux configures:
  like: container out of memory
  pod: {metadata: {ownerReferences: *ofDatabase}}
  database: {<<: *database, metadata: {name: db, labels: &flux {kustomize.toolkit.fluxcd.io/name: apps, kustomize.toolkit.fluxcd.io/namespace: flux-system}}}
  kustomization: &apps {apiVersion: kustomize.toolkit.fluxcd.io/v1, kind: Kustomization, metadata: {name: apps, namespace: flux-system}}
stopped by Flux: {deployment: {metadata: {labels: *flux}, spec: &stopped {replicas: 0}}, kustomization: *apps}
rolled back under Flux: {like: rollout that was rolled back, deployment: {metadata: {labels: *flux}}, kustomization: *apps}
rolled back twice under Flux: {like: rollout that was rolled back twice, deployment: {metadata: {labels: *flux}}, kustomization: *apps}
stopped by a Kustomization that is gone: {deployment: {metadata: {labels: *flux}, spec: *stopped}}
stopped and left alone by Flux:
  deployment: {metadata: {labels: *flux, annotations: {kustomize.toolkit.fluxcd.io/reconcile: disabled}}, spec: *stopped}
  kustomization: *apps
stopped by a HelmRelease:
  deployment:
    metadata:
      labels: {helm.toolkit.fluxcd.io/name: web, helm.toolkit.fluxcd.io/namespace: shop}
      annotations: &helm {meta.helm.sh/release-name: web, meta.helm.sh/release-namespace: shop}
    spec: *stopped
  release: {apiVersion: helm.toolkit.fluxcd.io/v1, kind: HelmRelease, metadata: {name: web}}
stopped by helm: {deployment: {metadata: {annotations: *helm}, spec: *stopped}}
stopped by a release with a forged name: {deployment: {metadata: {annotations: {<<: *helm, meta.helm.sh/release-name: --debug}}, spec: *stopped}}
stopped by Argo CD: {deployment: {metadata: {annotations: {argocd.argoproj.io/tracking-id: "team_shop:apps/Deployment:shop/web"}}, spec: *stopped}}
stopped by Argo CD with its label:
  deployment: &instance {metadata: {labels: {app.kubernetes.io/instance: shop}}, spec: *stopped}
  application: &application
    apiVersion: argoproj.io/v1
    kind: Application
    metadata: {name: shop, namespace: argocd}
    status: {resources: [{kind: Deployment, namespace: shop, name: web}]}
stopped beside an Application with the name of its instance: {deployment: *instance, application: {<<: *application, status: null}}
Gateway of Flux has an unknown class:
  gateway:
    apiVersion: gateway.networking.k8s.io/v1
    kind: Gateway
    metadata: {name: home, labels: *flux, creationTimestamp: *earlier}
    spec: {gatewayClassName: traefik}
    status: *unready
  kustomization: *apps
certificate of cert-manager has expired:
  ingress: {spec: {tls: [{hosts: [shop.example.com], secretName: tls}]}}
  certificate: {days: -1, annotations: {cert-manager.io/certificate-name: shop}}
  issued: {apiVersion: cert-manager.io/v1, kind: Certificate, metadata: {name: shop}}
certificate waits for a challenge:
  ingress: &secured {spec: {tls: [{hosts: [shop.example.com], secretName: tls}]}}
  issued: &unissued
    apiVersion: cert-manager.io/v1
    kind: Certificate
    metadata: {name: shop}
    spec: {secretName: tls}
    status: {conditions: [{type: Ready, status: "False", message: Issuing, lastTransitionTime: *earlier}]}
  request: &request
    apiVersion: cert-manager.io/v1
    kind: CertificateRequest
    metadata: {name: shop-1, ownerReferences: [{apiVersion: cert-manager.io/v1, kind: Certificate, name: shop, uid: Certificate/shop}]}
    status: {conditions: [{type: Ready, status: "False", message: pending, lastTransitionTime: *earlier}]}
  challenge: &challenge
    apiVersion: acme.cert-manager.io/v1
    kind: Challenge
    metadata:
      name: shop-1-1
      creationTimestamp: *earlier
      ownerReferences: [{apiVersion: cert-manager.io/v1, kind: CertificateRequest, name: shop-1, uid: CertificateRequest/shop-1}]
    status: {state: pending, reason: no such host}
certificate has passed its challenge: {challenge: {<<: *challenge, status: {state: valid, reason: authorized}}}
certificate has a new challenge: {challenge: {<<: *challenge, metadata: {name: shop-1-1, creationTimestamp: *now}}}
certificate is not renewed:
  ingress: *secured
  certificate: {days: 3}
  issued: {<<: *unissued, status: {conditions: [{type: Ready, status: "True"}]}}
  request: *request
certificate is being issued:
  ingress: *secured
  issued: {<<: *unissued, status: {conditions: [{type: Ready, status: "False", message: Issuing, lastTransitionTime: *now}]}}
certificate is in an unknown state:
  ingress: *secured
  issued: {<<: *unissued, status: {conditions: [{type: Ready, status: Unknown, lastTransitionTime: *earlier}]}}
certificate fails for another Secret: {ingress: *secured, issued: {<<: *unissued, spec: {secretName: other}}}
certificate fails beside another mistake: {ingress: *secured, issued: *unissued, service: null, slice: null}
certificate of a Gateway fails:
  gateway class: &ownClass
    apiVersion: gateway.networking.k8s.io/v1
    kind: GatewayClass
    metadata: {name: wherry}
    spec: {controllerName: wherry.dev/gateway}
  gateway:
    apiVersion: gateway.networking.k8s.io/v1
    kind: Gateway
    metadata: {name: home, creationTimestamp: *earlier}
    spec:
      gatewayClassName: wherry
      listeners: [{name: https, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: tls}]}}]
  issued: *unissued
certificate fails that a foreign Gateway names without a grant:
  gateway class: *ownClass
  gateway:
    apiVersion: gateway.networking.k8s.io/v1
    kind: Gateway
    metadata: {name: probe, namespace: prober, creationTimestamp: *earlier}
    spec:
      gatewayClassName: wherry
      listeners: [{name: https, protocol: HTTPS, port: 443, tls: {certificateRefs: [{name: missing}, {name: tls, namespace: shop}]}}]
  issued: *unissued

Service of an operator selects no pod:
  replicas: {kind: Service, metadata: {name: db-ro, ownerReferences: *ofDatabase}, spec: {selector: {role: replica}}}
  database: *database
Service of an operator selects no pod, but an Ingress needs it:
  service: {metadata: {ownerReferences: *ofDatabase}, spec: {selector: {app: replica}}}
  slice: null
  database: *database

claim is being restored:
  class: &csi {provisioner: csi.example.com, volumeBindingMode: Immediate}
  claim: &restoring
    metadata: {creationTimestamp: "2030-01-01T11:30:00Z"}
    spec: &fromSnapshot {volumeName: null, dataSource: {apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: monday}}
    status: null
  pod: &pending {spec: {nodeName: null}, status: {phase: Pending, conditions: [{type: PodScheduled, reason: Unschedulable}]}}
  slice: null
  snapshot: &snapshot {apiVersion: snapshot.storage.k8s.io/v1, kind: VolumeSnapshot, metadata: {name: monday}}
  event: &waiting {kind: Event, metadata: {name: e}, involvedObject: {uid: PersistentVolumeClaim/data}, type: Warning, reason: ProvisioningFailed,
    message: the snapshot is not ready, lastTimestamp: *now}
claim is being restored for days: {class: *csi, claim: {spec: *fromSnapshot, status: null}, pod: null, snapshot: *snapshot}
claim from a missing snapshot: {class: *csi, claim: *restoring, pod: null, event: *waiting}
claim from a failed snapshot: {class: *csi, claim: *restoring, pod: null, event: *waiting, snapshot: {<<: *snapshot, status: {error: {message: full}}}}
claim of the class local from a snapshot: {claim: *restoring, pod: null, event: *waiting, snapshot: *snapshot}
claim without its populator:
  claim: &populated
    metadata: {creationTimestamp: "2030-01-01T11:30:00Z", annotations: {volume.kubernetes.io/selected-node: n1}}
    spec: {volumeName: null, dataSourceRef: {apiGroup: example.com, kind: Archive, name: monday}}
    status: null
  pod: null
claim with its populator:
  claim: *populated
  pod: null
  archives: {apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: archives.example.com}}
  prime: {kind: PersistentVolumeClaim, metadata: {name: prime}, status: {phase: Lost}}
  filled: {kind: PersistentVolume, metadata: {name: pvc-PersistentVolumeClaim/prime},
    spec: {claimRef: {namespace: shop, name: data, uid: PersistentVolumeClaim/data}}}

# Snapshots of local volumes
snapshot waits for its node:
  like: node lost
  snapshot: &failing
    <<: *snapshot
    metadata: {name: monday, creationTimestamp: "2030-01-01T11:00:00Z"}
    spec: {source: {persistentVolumeClaimName: data}}
    status: {error: {message: the node is not connected}}
  content: &content
    apiVersion: snapshot.storage.k8s.io/v1
    kind: VolumeSnapshotContent
    metadata:
      name: snapcontent-VolumeSnapshot/monday
      annotations: {snapshot.storage.kubernetes.io/volumesnapshot-being-created: "yes", local.wherry.dev/requested: n1/snapshot-1}
    spec: &contentSpec
      {driver: local.wherry.dev, source: {volumeHandle: pv}, volumeSnapshotRef: {namespace: shop, name: monday, uid: VolumeSnapshot/monday}}
snapshot was refused:
  snapshot: {<<: *failing, status: {error: {message: no space}}}
  content: {<<: *content, metadata: {name: snapcontent-VolumeSnapshot/monday}, status: {error: {message: no space}}}
snapshot is deleted while its node is down:
  like: node lost
  snapshot:
    <<: *failing
    metadata: {name: monday, deletionTimestamp: "2030-01-01T11:00:00Z", finalizers: [snapshot.storage.kubernetes.io/volumesnapshot-bound-protection]}
  content: *content
snapshot is an orphan:
  content:
    <<: *content
    metadata: {name: orphan-1, creationTimestamp: "2030-01-01T11:00:00Z", annotations: {local.wherry.dev/orphan: shop/data}}
    spec: {driver: local.wherry.dev, source: {snapshotHandle: n1/snapshot-1}}

# Objects, what they were before if they are not new, and what is warned of.
- object: {apiVersion: v1, kind: Pod, metadata: {name: web.1}, spec: {nodeSelector: {beta.kubernetes.io/os: linux}, containers: [{name: a, image: b}]}}
  want:
  - "metadata.name: this is used in the Pod's hostname, which can result in surprising behavior; a DNS label is recommended: [must not contain dots]"
  - 'spec.nodeSelector[beta.kubernetes.io/os]: deprecated since v1.14; use "kubernetes.io/os" instead'
- object: {apiVersion: v1, kind: Pod, metadata: {name: web.1}, spec: {nodeSelector: {beta.kubernetes.io/os: linux}, containers: [{name: a, image: b}]}}
  was: {metadata: {name: web.1}}
- object: {apiVersion: v1, kind: Pod, metadata: {name: web}, spec: {containers: [{name: a, image: b, ports: [{containerPort: 80}]}]}}
- object: {apiVersion: v1, kind: PodTemplate, metadata: {name: a}, template: {spec: {imagePullSecrets: [{}], containers: [{name: a, image: b}]}}}
  was: {metadata: {name: a, generation: 1}}
  want: ['template.spec.imagePullSecrets[0].name: invalid empty name ""']
- object: {apiVersion: v1, kind: ReplicationController, metadata: {name: a.b}, spec: {template: {metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/a: unconfined}}, spec: {containers: [{name: a, image: b}]}}}}
  want:
  - "metadata.name: this is used in Pod names and hostnames, which can result in surprising behavior; a DNS label is recommended: [must not contain dots]"
  - 'spec.template.metadata.annotations[container.apparmor.security.beta.kubernetes.io/a]: deprecated since v1.30; use the "appArmorProfile" field instead'
- object: {apiVersion: apps/v1, kind: Deployment, metadata: {name: a.b, generation: 1}, spec: {template: {spec: {terminationGracePeriodSeconds: -1, containers: [{name: a, image: b}]}}}}
  want:
  - "metadata.name: this is used in Pod names and hostnames, which can result in surprising behavior; a DNS label is recommended: [must not contain dots]"
  - "spec.template.spec.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1"
- object: {apiVersion: apps/v1, kind: Deployment, metadata: {name: a.b, generation: 2}, spec: {template: {spec: {terminationGracePeriodSeconds: -1, containers: [{name: a, image: b}]}}}}
  was: {metadata: {name: a.b, generation: 1}}
  want: ["spec.template.spec.terminationGracePeriodSeconds: must be >= 0; negative values are invalid and will be treated as 1"]
- object: {apiVersion: apps/v1, kind: Deployment, metadata: {name: a.b, generation: 1}, spec: {template: {spec: {terminationGracePeriodSeconds: -1, containers: [{name: a, image: b}]}}}}
  was: {metadata: {name: a.b, generation: 1}}
- object: {apiVersion: apps/v1, kind: Deployment, metadata: {name: a, annotations: {wherry.dev/start-after: db}}, spec: {template: {spec: {containers: [{name: a, image: b}]}}}}
  want: ["metadata.annotations[wherry.dev/start-after]: has no effect here; set it in spec.template.metadata.annotations"]
- object: {apiVersion: apps/v1, kind: ReplicaSet, metadata: {name: a}, spec: {template: {spec: {containers: [{name: a, image: b, resources: {limits: {memory: 100m}}}]}}}}
  want:
  - 'spec.template.spec.containers[0].resources.limits[memory]: fractional byte value "100m" is invalid, must be an integer'
- object: {apiVersion: apps/v1, kind: DaemonSet, metadata: {name: a}, spec: {template: {spec: {nodeSelector: {node-role.kubernetes.io/master: ""}, containers: [{name: a, image: b}]}}}}
  want: ['spec.template.spec.nodeSelector[node-role.kubernetes.io/master]: use "node-role.kubernetes.io/control-plane" instead']
- object: {apiVersion: apps/v1, kind: StatefulSet, metadata: {name: a}, spec: {revisionHistoryLimit: -1, volumeClaimTemplates: [{metadata: {name: v}, spec: {resources: {requests: {storage: 1500m}}}}], template: {spec: {volumes: [{name: g, gitRepo: {repository: x}}], containers: [{name: a, image: b}]}}}}
  want:
  - "spec.template.spec.volumes[0].gitRepo: deprecated in v1.11, and disabled by default in v1.33+"
  - 'spec.volumeClaimTemplates[0].resources.requests[storage]: fractional byte value "1500m" is invalid, must be an integer'
  - "spec.revisionHistoryLimit: a negative value retains all historical revisions; a value >= 0 is recommended"
- object: {apiVersion: batch/v1, kind: Job, metadata: {name: a}, spec: {completionMode: Indexed, completions: 100001, parallelism: 10001, template: {spec: {containers: [{name: a, image: b, env: [{name: A, value: a}, {name: A, value: b}]}]}}}}
  want:
  - "spec: In Indexed Jobs with a number of completions higher than 10^5 and a parallelism higher than 10^4, Kubernetes might not be able to track completedIndexes when a big number of indexes fail"
  - 'spec.template.spec.containers[0].env[1]: hides previous definition of "A", which may be dropped when using apply'
- object: {apiVersion: batch/v1, kind: CronJob, metadata: {name: a}, spec: {schedule: "@daily", jobTemplate: {spec: {template: {spec: {hostAliases: [{ip: 1.1.1.1}, {ip: 1.1.1.1}], containers: [{name: a, image: b}]}}}}}}
  want: ['spec.jobTemplate.spec.template.spec.hostAliases[1].ip: duplicate ip "1.1.1.1"']
- object: {apiVersion: batch/v1, kind: CronJob, metadata: {name: a}, spec: {schedule: "CRON_TZ=UTC @daily", jobTemplate: {spec: {template: {spec: {containers: [{name: a, image: b}]}}}}}}
  was: {metadata: {name: a}}
  want: ["cannot use TZ or CRON_TZ in spec.spec.schedule, use timeZone instead, see https://kubernetes.io/docs/concepts/workloads/controllers/cron-jobs/ for more details"]
- object: {apiVersion: v1, kind: Service, metadata: {name: a, annotations: {service.kubernetes.io/topology-aware-hints: auto}}, spec: {type: LoadBalancer, externalName: x, clusterIP: 10.96.0.7, clusterIPs: [10.96.0.7], externalIPs: [010.0.0.1], loadBalancerIP: "FD00::1", loadBalancerSourceRanges: [10.1.1.1/8]}}
  want:
  - "annotation service.kubernetes.io/topology-aware-hints is deprecated, please use service.kubernetes.io/topology-mode instead"
  - 'spec.externalIPs[0]: non-standard IP address "010.0.0.1" is invalid: use "10.0.0.1"'
  - spec.externalIPs is deprecated and may no longer be implemented in some clusters
  - 'spec.loadBalancerIP: IPv6 address "FD00::1" should be in RFC 5952 canonical format ("fd00::1")'
  - 'spec.loadBalancerSourceRanges[0]: CIDR value "10.1.1.1/8" is ambiguous in this context (should be "10.0.0.0/8" or "10.1.1.1/32"?)'
  - 'spec.externalName is ignored when spec.type is not "ExternalName"'
- object: {apiVersion: v1, kind: Service, metadata: {name: a}, spec: {clusterIP: None, clusterIPs: [None], externalIPs: [10.0.0.1], loadBalancerIP: 10.0.0.2, sessionAffinity: ClientIP}}
  was: {metadata: {name: a}}
  want: [spec.loadBalancerIP is ignored for headless services, spec.externalIPs is ignored for headless services, spec.SessionAffinity is ignored for headless services]
- object: {apiVersion: v1, kind: Service, metadata: {name: a}, spec: {clusterIP: None, clusterIPs: [None]}}
- object: {apiVersion: v1, kind: Service, metadata: {name: a}, spec: {type: ExternalName, externalName: example.com, externalIPs: [10.0.0.1]}}
  want: ['spec.externalIPs is ignored when spec.type is "ExternalName"']
- object: {apiVersion: v1, kind: Endpoints, metadata: {name: a}, subsets: [{addresses: [{ip: 1.2.3.4}], notReadyAddresses: [{ip: 01.2.3.4}]}]}
  want: ['subsets[0].notReadyAddresses[0].ip: non-standard IP address "01.2.3.4" is invalid: use "1.2.3.4"']
- object: {apiVersion: v1, kind: Node, metadata: {name: a}, spec: {externalID: x}}
  want: ["spec.externalID: this field is deprecated, and is unused by Kubernetes"]
- object: {apiVersion: v1, kind: Secret, metadata: {name: a}, type: kubernetes.io/tls, data: {tls.crt: "", tls.key: ""}}
  want: ["tls: failed to find any PEM data in certificate input"]
- object: {apiVersion: v1, kind: Secret, metadata: {name: a}, data: {tls.crt: ""}}
- object: {apiVersion: v1, kind: ServiceAccount, metadata: {name: a, annotations: {kubernetes.io/enforce-mountable-secrets: "true"}}}
  want: ["metadata.annotations[kubernetes.io/enforce-mountable-secrets]: deprecated in v1.32+; prefer separate namespaces to isolate access to mounted secrets"]
- object: {apiVersion: v1, kind: ServiceAccount, metadata: {name: a, annotations: {kubernetes.io/enforce-mountable-secrets: "true"}}}
  was: {metadata: {name: a, annotations: {kubernetes.io/enforce-mountable-secrets: "true"}}}
- object:
    apiVersion: v1
    kind: PersistentVolume
    metadata: {name: a, annotations: {volume.beta.kubernetes.io/storage-class: x}}
    spec: {persistentVolumeReclaimPolicy: Recycle, cephfs: {monitors: [a]}, nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: beta.kubernetes.io/arch, operator: Exists}]}]}}}
  want:
  - 'metadata.annotations[volume.beta.kubernetes.io/storage-class]: deprecated since v1.8; use "storageClassName" attribute instead'
  - "spec.persistentVolumeReclaimPolicy: The Recycle reclaim policy is deprecated. Instead, the recommended approach is to use dynamic provisioning."
  - 'spec.nodeAffinity.required.nodeSelectorTerms[0].matchExpressions[0].key: beta.kubernetes.io/arch is deprecated since v1.14; use "kubernetes.io/arch" instead'
  - "spec.cephfs: deprecated in v1.28, non-functional in v1.31+"
- object: {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: a, annotations: {volume.beta.kubernetes.io/storage-class: x}}, spec: {resources: {requests: {storage: 100m}}}}
  want:
  - 'metadata.annotations[volume.beta.kubernetes.io/storage-class]: deprecated since v1.8; use "storageClassName" attribute instead'
  - 'spec.resources.requests[storage]: fractional byte value "100m" is invalid, must be an integer'
- object: {apiVersion: v1, kind: ResourceQuota, metadata: {name: a}, spec: {hard: {cpu: 2, limits.cpu: 1, requests.memory: 1Gi, limits.memory: 2Gi}}}
  want:
  - "ResourceQuota cpu (2) should be less than limits.cpu (1)"
- object: {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a, annotations: {kubernetes.io/ingress.class: nginx}}}
  want: ["annotation \"kubernetes.io/ingress.class\" is deprecated, please use 'spec.ingressClassName' instead"]
- object: {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: a, annotations: {kubernetes.io/ingress.class: nginx}}, spec: {ingressClassName: nginx}}
  want: []
- object: {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: a}, spec: {ingress: [{from: [{ipBlock: {cidr: 10.0.0.1/8, except: [10.1.0.0/16]}}]}], egress: [{to: [{ipBlock: {cidr: 010.0.0.0/8}}]}]}}
  want:
  - 'spec.ingress[0].from[0].ipBlock.cidr: CIDR value "10.0.0.1/8" is ambiguous in this context (should be "10.0.0.0/8" or "10.0.0.1/32"?)'
  - 'spec.egress[0].to[0].ipBlock.cidr: non-standard CIDR value "010.0.0.0/8" is invalid: use "10.0.0.0/8"'
- object: {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: a}, addressType: FQDN, endpoints: [{addresses: [example.com]}]}
  want: ["spec.addressType: FQDN endpoints are deprecated"]
- object: {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: a}, addressType: IPv4, endpoints: [{addresses: [1.2.3.4]}, {addresses: [01.2.3.4]}]}
  was: {metadata: {name: a}}
  want: ['endpoints[1].addresses[0]: non-standard IP address "01.2.3.4" is invalid: use "1.2.3.4"']
- object: {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: a, labels: {endpointslice.kubernetes.io/managed-by: endpointslice-controller.k8s.io}}, addressType: IPv4, endpoints: [{addresses: [01.2.3.4]}]}
- object: {apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: a}, provisioner: x, allowedTopologies: [{matchLabelExpressions: [{key: failure-domain.beta.kubernetes.io/zone, values: [a]}]}]}
  want: ['allowedTopologies[0].matchLabelExpressions[0].key: deprecated since v1.17; use "topology.kubernetes.io/zone" instead']
- object: {apiVersion: storage.k8s.io/v1, kind: CSIStorageCapacity, metadata: {name: a}, storageClassName: x, nodeTopology: {matchLabels: {beta.kubernetes.io/os: linux}, matchExpressions: [{key: beta.kubernetes.io/arch, operator: Exists}]}}
  want:
  - 'nodeTopology.matchExpressions[0].key: beta.kubernetes.io/arch is deprecated since v1.14; use "kubernetes.io/arch" instead'
  - 'nodeTopology.matchLabels.beta.kubernetes.io/os: deprecated since v1.14; use "kubernetes.io/os" instead'
- object: {apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: a}, handler: runc, scheduling: {nodeSelector: {beta.kubernetes.io/os: linux}}}
  want: ['scheduling.nodeSelector: deprecated since v1.14; use "kubernetes.io/os" instead']
- object: {apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: a}, handler: gvisor}
  want: ['handler: nodes have no handler but "runc": pods of this class will not start']
- object: {apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: a}, spec: {tokenRequests: [{audience: a}]}}
  want: ["spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true to prevent possible logging of tokens in volume attributes"]
- object: {apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: a}, spec: {driver: A.b, allNodes: true, pool: {name: a, resourceSliceCount: 1}}}
  was: {metadata: {name: a}}
  want: ['spec.driver: driver names should be lowercase; "A.b" contains uppercase characters']
- object: {apiVersion: v1, kind: Namespace, metadata: {name: a, labels: {velero.io/exclude-from-backup: "true"}}}
  want: ["`wherry backup` ignores velero.io/exclude-from-backup: to leave a claim out, annotate it or its namespace with wherry.dev/backup-schedule=never"]
- object: {apiVersion: apps/v1, kind: StatefulSet, metadata: {name: a, annotations: {wherry.dev/auto-rollback: data}}, spec: {template: {spec: {containers: [{name: a, image: b}]}}}}
  was: {metadata: {name: a}}
  want: ["metadata.annotations[wherry.dev/auto-rollback]: the pods have no readiness probe, so a broken version is Ready at once and is never rolled back: add a readinessProbe"]
- object: {apiVersion: apps/v1, kind: Deployment, metadata: {name: a, annotations: {wherry.dev/auto-rollback: data}}, spec: {template: {spec: {containers: [{name: a, image: b, ports: [{containerPort: 80, hostPort: 80}], readinessProbe: {tcpSocket: {port: 80}}}]}}}}
  want: ["metadata.annotations[wherry.dev/auto-rollback]: clients can reach the pods through the host's network or ports before they are Ready, so a failed update gets a snapshot but no automatic rollback: use a Service instead"]
- object: {apiVersion: apps/v1, kind: Deployment, metadata: {name: a, annotations: {wherry.dev/auto-rollback: data}}, spec: {template: {spec: {containers: [{name: a, image: b}]}}}}
  was: {metadata: {name: a, annotations: {wherry.dev/auto-rollback: data}}}

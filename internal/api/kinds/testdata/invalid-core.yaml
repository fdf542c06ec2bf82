base: {apiVersion: v1, kind: ConfigMap, metadata: {name: c, namespace: shop}, data: {a: b}, binaryData: {z: AAE=}}
bad:
- {set: {metadata: {name: a_b}}, want: "metadata.name: Invalid value", text: a lowercase RFC 1123 subdomain must consist of}
- {set: {metadata: {name: null}}, want: "metadata.name: Required value", text: name or generateName is required}
- {set: {metadata: {namespace: B}}, want: "metadata.namespace: Invalid value"}
- {set: {metadata: {labels: {"a b": c}}}, want: "metadata.labels: Invalid value", text: name part must consist of}
- {set: {metadata: {labels: {a: "b c"}}}, want: "metadata.labels: Invalid value", text: a valid label must be an empty string or consist of}
- {set: {metadata: {annotations: {"a/b/c": d}}}, want: "metadata.annotations: Invalid value"}
- {set: {metadata: {finalizers: [a b]}}, want: "metadata.finalizers: Invalid value; metadata.finalizers[0]: Invalid value", text: name is neither a standard finalizer name nor is it fully qualified}
- {set: {metadata: {ownerReferences: [{apiVersion: v1, kind: Pod, name: p}]}}, want: "metadata.ownerReferences[0].uid: Required value"}
- {set: {data: {"a/b": c}}, want: "data[a/b]: Invalid value", text: a valid config key must consist of alphanumeric characters}
- {set: {data: {"..": c}}, want: "data[..]: Invalid value"}
- {set: {binaryData: {"a b": AAE=}}, want: "binaryData[a b]: Invalid value"}
- {set: {binaryData: {a: AAE=}}, want: "data[a]: Invalid value", text: duplicate of key present in}
- {update: true, was: {immutable: true}, set: {data: {a: c}}, want: "data: Forbidden", text: "field is immutable when `immutable` is set"}
- {update: true, was: {immutable: true}, set: {binaryData: {z: AAI=}}, want: "binaryData: Forbidden", text: "field is immutable when `immutable` is set"}
- {update: true, was: {immutable: true}, set: {immutable: false}, want: "immutable: Forbidden", text: "field is immutable when `immutable` is set"}
- {update: true, set: {metadata: {name: d}}, want: "metadata.name: Invalid value", text: field is immutable}
---
base: {apiVersion: v1, kind: Secret, metadata: {name: s, namespace: shop}, type: Opaque, data: {a: eA==}}
bad:
- {set: {metadata: {name: "a..b"}}, want: "metadata.name: Invalid value"}
- {set: {data: {"a/b": eA==}}, want: "data[a/b]: Invalid value"}
- {set: {stringData: {"a b": x}}, want: "data[a b]: Invalid value"}
- {set: {type: kubernetes.io/tls}, want: "data[tls.crt]: Required value; data[tls.key]: Required value"}
- {set: {type: kubernetes.io/tls, data: {tls.crt: eA==}}, want: "data[tls.key]: Required value"}
- {set: {type: kubernetes.io/dockerconfigjson}, want: "data[.dockerconfigjson]: Required value"}
- {set: {type: kubernetes.io/dockerconfigjson, stringData: {.dockerconfigjson: x}}, want: "data[.dockerconfigjson]: Invalid value", text: <secret contents redacted>}
- {set: {type: kubernetes.io/dockercfg}, want: "data[.dockercfg]: Required value"}
- {set: {type: kubernetes.io/basic-auth}, want: "data[username]: Required value; data[password]: Required value"}
- {set: {type: kubernetes.io/ssh-auth}, want: "data[ssh-privatekey]: Required value"}
- {set: {type: kubernetes.io/service-account-token}, want: "metadata.annotations[kubernetes.io/service-account.name]: Required value"}
- {update: true, set: {type: a/b}, want: "type: Invalid value", text: field is immutable}
- {update: true, was: {immutable: true}, set: {data: {a: eQ==}}, want: "data: Forbidden", text: "field is immutable when `immutable` is set"}
- {update: true, was: {immutable: true}, set: {immutable: null}, want: "immutable: Forbidden", text: "field is immutable when `immutable` is set"}
---
base: {apiVersion: v1, kind: ServiceAccount, metadata: {name: a, namespace: shop}}
bad:
- {set: {metadata: {name: a b}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {name: A}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {name: ""}}, want: "metadata.name: Required value"}
- {set: {metadata: {name: "-a"}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {generateName: "_"}}, want: "metadata.generateName: Invalid value"}
- {set: {metadata: {namespace: "a.b"}}, want: "metadata.namespace: Invalid value", text: must not contain dots}
- {set: {metadata: {labels: {"": x}}}, want: "metadata.labels: Invalid value; metadata.labels: Invalid value", text: name part must be non-empty}
- {set: {metadata: {annotations: {"": x}}}, want: "metadata.annotations: Invalid value; metadata.annotations: Invalid value"}
- {set: {metadata: {finalizers: [x]}}, want: "metadata.finalizers[0]: Invalid value", text: name is neither a standard finalizer name nor is it fully qualified}
- {set: {metadata: {ownerReferences: [{kind: Pod, name: p, uid: u}]}}, want: "metadata.ownerReferences[0].apiVersion: Required value"}
- {set: {metadata: {ownerReferences: [{apiVersion: v1, kind: Pod, name: p, uid: u, controller: true}, {apiVersion: v1, kind: Pod, name: q, uid: v, controller: true}]}}, want: "metadata.ownerReferences: Invalid value", text: Only one reference can have Controller set to true}
---
base: {apiVersion: v1, kind: Namespace, metadata: {name: shop}}
bad:
- {set: {metadata: {name: Shop}}, want: "metadata.name: Invalid value", text: a lowercase RFC 1123 label must consist of}
- {set: {metadata: {name: a.b}}, want: "metadata.name: Invalid value", text: must not contain dots}
- {set: {metadata: {name: a_b}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {name: "-"}}, want: "metadata.name: Invalid value; metadata.labels: Invalid value"}
- {set: {metadata: {name: aaaaaaaaaabbbbbbbbbbccccccccccddddddddddeeeeeeeeeeffffffffffgggg}}, want: "metadata.name: Invalid value; metadata.labels: Invalid value", text: must be no more than 63}
- {set: {metadata: {namespace: x}}, want: "metadata.namespace: Forbidden", text: not allowed on this type}
- {set: {metadata: {labels: {"a b": c}}}, want: "metadata.labels: Invalid value"}
- {set: {spec: {finalizers: [mine]}}, want: "spec.finalizers[0]: Invalid value", text: name is neither a standard finalizer name nor is it fully qualified}
- {set: {spec: {finalizers: [a b]}}, want: "spec.finalizers[0]: Invalid value; spec.finalizers[0]: Invalid value"}
- {set: {metadata: {generateName: A_}}, want: "metadata.generateName: Invalid value"}
- {status: true, set: {status: {phase: Terminating}}, want: "status.phase: Invalid value", text: "may only be 'Active' if `deletionTimestamp` is empty"}
---
base: {apiVersion: v1, kind: Node, metadata: {name: node-1}, spec: {podCIDR: 10.244.0.0/24, providerID: a://b}, status: {capacity: {cpu: "4"}}}
bad:
- {set: {metadata: {name: "N"}}, want: "metadata.name: Invalid value"}
- {set: {spec: {taints: [{key: a b, effect: NoSchedule}]}}, want: "spec.taints[0].key: Invalid value"}
- {set: {spec: {taints: [{key: a}]}}, want: "spec.taints[0].effect: Required value"}
- {set: {spec: {taints: [{key: a, effect: Never}]}}, want: "spec.taints[0].effect: Unsupported value", text: 'supported values: "NoSchedule", "PreferNoSchedule", "NoExecute"'}
- {set: {spec: {taints: [{key: a, value: "b c", effect: NoSchedule}]}}, want: "spec.taints[0].value: Invalid value"}
- {set: {spec: {taints: [{key: a, effect: NoSchedule}, {key: a, value: b, effect: NoSchedule}]}}, want: "spec.taints[1]: Duplicate value", text: taints must be unique by key and effect pair}
- {set: {spec: {podCIDR: null, podCIDRs: [x]}}, want: "spec.podCIDRs[0]: Invalid value"}
- {set: {spec: {podCIDR: null, podCIDRs: [10.0.0.0/24, "fd00::/64", 10.0.1.0/24]}}, want: "spec.podCIDRs: Invalid value", text: may specify no more than one CIDR for each IP family}
- {set: {status: {capacity: {cpu: "-1"}}}, want: "status.capacity[cpu]: Invalid value; status.allocatable[cpu]: Invalid value", text: must be greater than or equal to 0}
- {set: {status: {capacity: {pods: "1.5"}}}, want: "status.capacity[pods]: Invalid value; status.allocatable[pods]: Invalid value", text: must be an integer}
- {set: {status: {capacity: {example.com/gpu: 500m}}}, want: "status.capacity[example.com/gpu]: Invalid value; status.allocatable[example.com/gpu]: Invalid value", text: must be an integer}
- {update: true, set: {spec: {podCIDR: 10.244.1.0/24, podCIDRs: [10.244.1.0/24]}}, want: "spec.podCIDRs: Forbidden", text: node updates may not change podCIDR except from "" to valid}
- {update: true, set: {spec: {providerID: c}}, want: "spec.providerID: Forbidden", text: node updates may not change providerID except from "" to valid}
- {status: true, set: {status: {addresses: [{type: Hostname, address: a}, {type: Hostname, address: a}]}}, want: "status.addresses[1]: Duplicate value"}
- {set: {metadata: {annotations: {scheduler.alpha.kubernetes.io/taints: '[{"key": "a", "effect": "Never"}]'}}}, want: "metadata.annotations.scheduler.alpha.kubernetes.io/taints[0].effect: Unsupported value"}
- {status: true, set: {metadata: {annotations: {scheduler.alpha.kubernetes.io/taints: a}}}, want: "metadata.annotations.scheduler.alpha.kubernetes.io/taints: Invalid value"}
- {set: {metadata: {annotations: {scheduler.alpha.kubernetes.io/preferAvoidPods: '{"preferAvoidPods": [{}]}'}}}, want: "metadata.annotations.scheduler.alpha.kubernetes.io/preferAvoidPods[0].podSignature.podController: Required value"}
- {set: {status: {nodeInfo: {swap: {capacity: 0}}}}, want: "status.nodeInfo.swap.capacity: Invalid value"}
---
base: {apiVersion: v1, kind: Event, metadata: {name: e, namespace: shop}, involvedObject: {kind: Pod, namespace: shop, name: p}, reason: Pulled, type: Normal, eventTime: "2026-01-02T03:04:05.000000Z", reportingComponent: example.com/c, reportingInstance: i, action: Pull}
bad:
- {set: {metadata: {name: a%b}}, want: "metadata.name: Invalid value"}
- {set: {eventTime: null, involvedObject: {namespace: other}}, want: "involvedObject.namespace: Invalid value", text: does not match event.namespace}
- {set: {involvedObject: {namespace: null}}, want: "involvedObject.namespace: Invalid value"}
- {set: {reportingComponent: a b}, want: "reportingComponent: Invalid value"}
- {set: {reportingComponent: ""}, want: "reportingComponent: Required value; reportingComponent: Invalid value; reportingComponent: Invalid value"}
- {set: {reportingInstance: ""}, want: "reportingInstance: Required value"}
- {set: {action: ""}, want: "action: Required value"}
- {set: {reason: ""}, want: "reason: Required value"}
- {set: {type: Odd}, want: ""}
- {set: {series: {count: 1, lastObservedTime: "2026-01-02T03:04:05.000000Z"}}, want: ""}
- {set: {series: {count: 2}}, want: ""}
- {set: {metadata: {name: "system:a.1", finalizers: [f]}}, want: ""}
---
base: {apiVersion: v1, kind: Endpoints, metadata: {name: web, namespace: shop}, subsets: [{addresses: [{ip: 10.0.0.1}], ports: [{port: 80}]}]}
bad:
- {set: {metadata: {name: a b}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {annotations: {endpoints.kubernetes.io/last-change-trigger-time: noon}}}, want: ""}
- {set: {subsets: [{ports: [{port: 80}]}]}, want: "subsets[0]: Required value", text: "must specify `addresses` or `notReadyAddresses`"}
- {set: {subsets: [{addresses: [{ip: here}]}]}, want: "subsets[0].addresses[0].ip: Invalid value", text: must be a valid IP address}
- {set: {subsets: [{addresses: [{ip: 127.0.0.1}]}]}, want: "subsets[0].addresses[0].ip: Invalid value", text: may not be in the loopback range}
- {set: {subsets: [{notReadyAddresses: [{ip: 169.254.1.1}]}]}, want: "subsets[0].notReadyAddresses[0].ip: Invalid value", text: may not be in the link-local range}
- {set: {subsets: [{addresses: [{ip: 10.0.0.1, hostname: a.b}]}]}, want: "subsets[0].addresses[0].hostname: Invalid value"}
- {set: {subsets: [{addresses: [{ip: 10.0.0.1, nodeName: A}]}]}, want: "subsets[0].addresses[0].nodeName: Invalid value"}
- {set: {subsets: [{addresses: [{ip: 10.0.0.1}], ports: [{port: 0}]}]}, want: "subsets[0].ports[0].port: Invalid value", text: must be between 1 and 65535}
- {set: {subsets: [{addresses: [{ip: 10.0.0.1}], ports: [{port: 1, name: a}, {port: 2}]}]}, want: "subsets[0].ports[1].name: Required value"}
- {set: {subsets: [{addresses: [{ip: 10.0.0.1}], ports: [{port: 1, name: a_b}]}]}, want: "subsets[0].ports[0].name: Invalid value"}
- {set: {subsets: [{addresses: [{ip: 10.0.0.1}], ports: [{port: 1, protocol: ICMP}]}]}, want: "subsets[0].ports[0].protocol: Unsupported value", text: 'supported values: "SCTP", "TCP", "UDP"'}
- {set: {subsets: [{addresses: [{ip: 10.0.0.1}], ports: [{port: 1, appProtocol: "a b"}]}]}, want: "subsets[0].ports[0].appProtocol: Invalid value"}
- {update: true, set: {subsets: [{}]}, want: "subsets[0]: Required value"}
---
base: {apiVersion: v1, kind: LimitRange, metadata: {name: l, namespace: shop}, spec: {limits: [{type: Container, max: {cpu: "2"}, min: {cpu: 100m}}]}}
bad:
- {set: {metadata: {name: L}}, want: "metadata.name: Invalid value"}
- {set: {spec: {limits: [{type: Box}]}}, want: "spec.limits[0].type: Invalid value", text: must be a standard limit type or fully qualified}
- {set: {spec: {limits: [{type: Pod}, {type: Pod}]}}, want: "spec.limits[1].type: Duplicate value"}
- {set: {spec: {limits: [{type: Container, max: {cores: "1"}}]}}, want: "spec.limits[0].max[cores]: Invalid value; spec.limits[0].max[cores]: Invalid value; spec.limits[0].default[cores]: Invalid value; spec.limits[0].default[cores]: Invalid value; spec.limits[0].defaultRequest[cores]: Invalid value; spec.limits[0].defaultRequest[cores]: Invalid value", text: must be a standard resource for containers}
- {set: {spec: {limits: [{type: Pod, default: {cpu: "1"}}]}}, want: "spec.limits[0].default: Forbidden", text: "may not be specified when `type` is 'Pod'"}
- {set: {spec: {limits: [{type: Pod, defaultRequest: {cpu: "1"}}]}}, want: "spec.limits[0].defaultRequest: Forbidden"}
- {set: {spec: {limits: [{type: PersistentVolumeClaim}]}}, want: "spec.limits[0].limits: Required value", text: either minimum or maximum storage value is required}
- {set: {spec: {limits: [{type: Pod, min: {cpu: "2"}, max: {cpu: "1"}}]}}, want: "spec.limits[0].min[cpu]: Invalid value", text: min value 2 is greater than max value 1}
- {set: {spec: {limits: [{type: Container, min: {cpu: "1"}, defaultRequest: {cpu: 500m}}]}}, want: "spec.limits[0].defaultRequest[cpu]: Invalid value", text: min value 1 is greater than default request value 500m}
- {set: {spec: {limits: [{type: Container, max: {cpu: "1"}, default: {cpu: "2"}, defaultRequest: {cpu: "1"}}]}}, want: "spec.limits[0].default[cpu]: Invalid value", text: default value 2 is greater than max value 1}
- {set: {spec: {limits: [{type: Container, default: {cpu: "1"}, defaultRequest: {cpu: "2"}}]}}, want: "spec.limits[0].defaultRequest[cpu]: Invalid value", text: default request value 2 is greater than default limit value 1}
- {set: {spec: {limits: [{type: Container, maxLimitRequestRatio: {cpu: 500m}}]}}, want: "spec.limits[0].maxLimitRequestRatio[cpu]: Invalid value", text: ratio 500m is less than 1}
- {set: {spec: {limits: [{type: Pod, min: {cpu: "1"}, max: {cpu: "2"}, maxLimitRequestRatio: {cpu: "3"}}]}}, want: "spec.limits[0].maxLimitRequestRatio[cpu]: Invalid value", text: ratio 3 is greater than max/min = 2.000000}
- {set: {spec: {limits: [{type: Container, default: {example.com/gpu: "2"}, defaultRequest: {example.com/gpu: "1"}}]}}, want: "spec.limits[0].defaultRequest[example.com/gpu]: Invalid value", text: default value 2 must equal to defaultRequest value 1 in example.com/gpu}
---
base: {apiVersion: v1, kind: PersistentVolume, metadata: {name: v}, spec: {capacity: {storage: 1Gi}, accessModes: [ReadWriteOnce], hostPath: {path: /srv}}}
bad:
- {set: {metadata: {name: V}}, want: "metadata.name: Invalid value"}
- {set: {spec: {accessModes: []}}, want: "spec.accessModes: Required value"}
- {set: {spec: {accessModes: [ReadSometimes]}}, want: "spec.accessModes: Unsupported value", text: 'supported values: "ReadOnlyMany", "ReadWriteMany", "ReadWriteOnce", "ReadWriteOncePod"'}
- {set: {spec: {accessModes: [ReadWriteOncePod, ReadWriteOnce]}}, want: "spec.accessModes: Forbidden", text: may not use ReadWriteOncePod with other access modes}
- {set: {spec: {capacity: null}}, want: "spec.capacity: Required value; spec.capacity: Unsupported value"}
- {set: {spec: {capacity: {storage: "0"}}}, want: "spec.capacity[storage]: Invalid value", text: must be greater than zero}
- {set: {spec: {capacity: {cpu: "1"}}}, want: "spec.capacity: Unsupported value", text: 'supported values: "storage"'}
- {set: {spec: {persistentVolumeReclaimPolicy: Burn}}, want: "spec.persistentVolumeReclaimPolicy: Unsupported value", text: 'supported values: "Delete", "Recycle", "Retain"'}
- {set: {spec: {hostPath: null}}, want: "spec: Required value", text: must specify a volume type}
- {set: {spec: {nfs: {server: s, path: /p}}}, want: "spec.nfs: Forbidden", text: may not specify more than 1 volume type}
- {set: {spec: {hostPath: {path: "../a"}}}, want: "spec.hostPath.path: Invalid value", text: must not contain '..'}
- {set: {spec: {hostPath: {path: /}, persistentVolumeReclaimPolicy: Recycle}}, want: "spec.persistentVolumeReclaimPolicy: Forbidden", text: may not be 'recycle' for a hostPath mount of '/'}
- {set: {spec: {hostPath: null, local: {path: /a}}}, want: "spec.nodeAffinity: Required value", text: Local volume requires node affinity}
- {set: {spec: {hostPath: null, csi: {driver: d}}}, want: "spec.csi.volumeHandle: Required value"}
- {set: {spec: {storageClassName: A B}}, want: "spec.storageClassName: Invalid value"}
- {set: {spec: {volumeMode: Tape}}, want: "spec.volumeMode: Unsupported value", text: 'supported values: "Block", "Filesystem"'}
- {set: {spec: {volumeAttributesClassName: fast}}, want: "spec.csi: Required value", text: has to be specified when using volumeAttributesClassName}
- {update: true, set: {spec: {hostPath: {path: /other}}}, want: "spec.persistentvolumesource: Forbidden", text: spec.persistentvolumesource is immutable after creation}
- {update: true, set: {spec: {volumeMode: Block}}, want: "volumeMode: Invalid value", text: field is immutable}
- {update: true, was: {spec: {nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]}}}}, set: {spec: {nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: b, operator: Exists}]}]}}}}, want: "nodeAffinity: Invalid value", text: "field is immutable, except for updating from beta label to GA"}
---
base: {apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: c, namespace: shop}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}}
bad:
- {set: {metadata: {name: C}}, want: "metadata.name: Invalid value"}
- {set: {spec: {accessModes: null}}, want: "spec.accessModes: Required value", text: at least 1 access mode is required}
- {set: {spec: {accessModes: [Often]}}, want: "spec.accessModes: Unsupported value"}
- {set: {spec: {accessModes: [ReadWriteOncePod, ReadWriteMany]}}, want: "spec.accessModes: Forbidden"}
- {set: {spec: {resources: null}}, want: "spec.resources[storage]: Required value"}
- {set: {spec: {resources: {requests: {storage: "0"}}}}, want: "spec.resources[storage]: Invalid value", text: must be greater than zero}
- {set: {spec: {resources: {requests: {storage: "-1"}}}}, want: "spec.resources[storage]: Invalid value; spec.resources[storage]: Invalid value"}
- {set: {spec: {storageClassName: A}}, want: "spec.storageClassName: Invalid value"}
- {set: {spec: {volumeMode: Tape}}, want: "spec.volumeMode: Unsupported value"}
- {set: {spec: {selector: {matchLabels: {"a b": c}}}}, want: "spec.selector.matchLabels: Invalid value"}
- {set: {spec: {dataSourceRef: {kind: Pod, name: p}}}, want: "spec.dataSource: Invalid value; spec.dataSourceRef: Invalid value", text: must be 'PersistentVolumeClaim' when referencing the default apiGroup}
- {set: {spec: {dataSourceRef: {kind: PersistentVolumeClaim, name: ""}}}, want: "spec.dataSource.name: Required value; spec.dataSourceRef.name: Required value"}
- {set: {spec: {dataSource: {kind: PersistentVolumeClaim, name: a}, dataSourceRef: {kind: PersistentVolumeClaim, name: b}}}, want: "spec: Invalid value", text: must match dataSourceRef}
- {update: true, set: {spec: {accessModes: [ReadWriteMany]}}, want: "spec: Forbidden", text: spec is immutable after creation except resources.requests and volumeAttributesClassName for bound claims}
- {update: true, set: {spec: {resources: {requests: {storage: 3Gi}}}}, want: "spec: Forbidden", text: spec is immutable after creation except}
- {update: true, was: {status: {phase: Bound, capacity: {storage: 2Gi}}}, set: {spec: {resources: {requests: {storage: 1Gi}}}}, want: "spec.resources.requests.storage: Forbidden", text: field can not be less than status.capacity}
- {update: true, was: {spec: {volumeName: v}}, set: {spec: {volumeName: w}}, want: "spec: Forbidden"}
- {update: true, set: {spec: {volumeMode: Block}}, want: "spec: Forbidden; volumeMode: Invalid value", text: field is immutable}
---
base: {apiVersion: v1, kind: PodTemplate, metadata: {name: t, namespace: shop}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}
bad:
- {set: {metadata: {name: T}}, want: "metadata.name: Invalid value"}
- {set: {template: {metadata: {labels: {"a b": c}}}}, want: "template.labels: Invalid value"}
- {set: {template: {metadata: {annotations: {"a b": c}}}}, want: "template.annotations: Invalid value"}
- {set: {template: {spec: {containers: null}}}, want: "template.spec.containers: Required value"}
- {set: {template: {spec: {containers: [{name: C, image: i}]}}}, want: "template.spec.containers[0].name: Invalid value"}
- {set: {template: {spec: {containers: [{name: c}]}}}, want: "template.spec.containers[0].image: Required value"}
- {set: {template: {spec: {containers: [{name: c, image: i}, {name: c, image: i}]}}}, want: "template.spec.containers[1].name: Duplicate value"}
- {set: {template: {spec: {restartPolicy: Maybe}}}, want: "template.spec.restartPolicy: Unsupported value", text: 'supported values: "Always", "OnFailure", "Never"'}
- {set: {template: {spec: {ephemeralContainers: [{name: e, image: i}]}}}, want: "template.spec.ephemeralContainers: Forbidden", text: ephemeral containers not allowed in pod template}
- {set: {template: {spec: {os: {name: plan9}}}}, want: "template.spec.os: Unsupported value", text: 'supported values: "linux"'}
- {set: {template: {spec: {dnsPolicy: None}}}, want: "template.spec.dnsConfig: Required value"}
---
base: {apiVersion: v1, kind: ReplicationController, metadata: {name: r, namespace: shop}, spec: {template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}}
bad:
- {set: {metadata: {name: R}}, want: "metadata.name: Invalid value"}
- {set: {spec: {replicas: -1}}, want: "spec.replicas: Invalid value", text: must be greater than or equal to 0}
- {set: {spec: {minReadySeconds: -1}}, want: "spec.minReadySeconds: Invalid value"}
- {set: {spec: {template: null}}, want: "spec.selector: Required value; spec.template: Required value"}
- {set: {spec: {selector: {a: c}}}, want: "spec.template.metadata.labels: Invalid value", text: "`selector` does not match template `labels`"}
- {set: {spec: {template: {metadata: null}}}, want: "spec.selector: Required value"}
- {set: {spec: {template: {spec: {restartPolicy: Never}}}}, want: "spec.template.spec.restartPolicy: Unsupported value", text: 'supported values: "Always"'}
- {set: {spec: {template: {spec: {activeDeadlineSeconds: 5}}}}, want: "spec.template.spec.activeDeadlineSeconds: Forbidden", text: activeDeadlineSeconds in ReplicationController is not Supported}
- {set: {spec: {template: {spec: {containers: []}}}}, want: "spec.template.spec.containers: Required value"}
- {set: {spec: {template: {spec: {volumes: [{name: v}, {name: v}]}}}}, want: "spec.template.spec.volumes[1].name: Duplicate value"}
- {status: true, set: {status: {replicas: -1}}, want: "status.replicas: Invalid value; status.fullyLabeledReplicas: Invalid value; status.readyReplicas: Invalid value; status.availableReplicas: Invalid value", text: cannot be greater than status.replicas}
---
base: {apiVersion: v1, kind: ResourceQuota, metadata: {name: q, namespace: shop}, spec: {hard: {pods: "3"}}}
bad:
- {set: {metadata: {name: Q}}, want: "metadata.name: Invalid value"}
- {set: {spec: {hard: {pods: "-1"}}}, want: "spec.hard[pods]: Invalid value", text: must be greater than or equal to 0}
- {set: {spec: {hard: {pods: 500m}}}, want: "spec.hard[pods]: Invalid value", text: must be an integer}
- {set: {spec: {hard: {cores: "1"}}}, want: "spec.hard[cores]: Invalid value; spec.hard[cores]: Invalid value", text: must be a standard resource for quota}
- {set: {spec: {hard: {storage: "1"}}}, want: "spec.hard[storage]: Invalid value"}
- {set: {spec: {hard: {"a b": "1"}}}, want: "spec.hard[a b]: Invalid value; spec.hard[a b]: Invalid value"}
- {set: {spec: {scopes: [Sometimes]}}, want: "spec.scopes: Invalid value", text: unsupported scope}
- {set: {spec: {hard: {cpu: "1"}, scopes: [BestEffort]}}, want: "spec.scopes: Invalid value", text: unsupported scope applied to resource}
- {set: {spec: {scopes: [BestEffort, NotBestEffort]}}, want: "spec.scopes: Invalid value", text: conflicting scopes}
- {set: {spec: {scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: In}]}}}, want: "spec.scopeSelector.matchExpressions.values: Required value", text: must be at least one value}
- {set: {spec: {scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: Exists, values: [a]}]}}}, want: "spec.scopeSelector.matchExpressions.values: Invalid value", text: must be no value}
- {set: {spec: {scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: Near}]}}}, want: "spec.scopeSelector.matchExpressions.operator: Invalid value", text: not a valid selector operator}
- {set: {spec: {scopeSelector: {matchExpressions: [{scopeName: Terminating, operator: DoesNotExist}]}}}, want: "spec.scopeSelector.matchExpressions.operator: Invalid value", text: must be 'Exist' when scope is any of}
- {update: true, set: {spec: {scopes: [Terminating]}}, want: "spec.scopes: Invalid value", text: field is immutable}
---
base: {apiVersion: v1, kind: Pod, metadata: {name: p, namespace: shop}, spec: {activeDeadlineSeconds: 100, tolerations: [{key: a, operator: Exists}], containers: [{name: c, image: "i:1"}]}}
bad:
- {set: {metadata: {name: P}}, want: "metadata.name: Invalid value", text: a lowercase RFC 1123 subdomain must consist of}
- {set: {metadata: {annotations: {controller.kubernetes.io/pod-deletion-cost: dear}}}, want: "metadata.annotations[controller.kubernetes.io/pod-deletion-cost]: Invalid value", text: must be a 32bit integer}
- {set: {spec: {containers: null}}, want: "spec.containers: Required value"}
- {set: {spec: {containers: [{name: C, image: i}]}}, want: "spec.containers[0].name: Invalid value", text: a lowercase RFC 1123 label must consist of}
- {set: {spec: {containers: [{name: c, image: " i"}]}}, want: "spec.containers[0].image: Invalid value", text: must not have leading or trailing whitespace}
- {set: {spec: {containers: [{name: c, image: i, env: [{name: "a=b", value: c}]}]}}, want: "spec.containers[0].env[0].name: Invalid value"}
- {set: {spec: {containers: [{name: c, image: i, env: [{name: a, valueFrom: {}}]}]}}, want: "spec.containers[0].env[0].valueFrom: Invalid value", text: must specify one of}
- {set: {spec: {containers: [{name: c, image: i, ports: [{containerPort: 70000}]}]}}, want: "spec.containers[0].ports[0].containerPort: Invalid value"}
- {set: {spec: {containers: [{name: c, image: i, ports: [{containerPort: 80, name: toolongportname1}]}]}}, want: "spec.containers[0].ports[0].name: Invalid value", text: must be no more than 15 characters}
- {set: {spec: {containers: [{name: c, image: i, ports: [{containerPort: 80, hostPort: 80}, {containerPort: 81, hostPort: 80}]}]}}, want: "spec.containers[0].ports[1].hostPort: Duplicate value"}
- {set: {spec: {containers: [{name: c, image: i, volumeMounts: [{name: v, mountPath: /v}]}]}}, want: "spec.containers[0].volumeMounts[0].name: Not found"}
- {set: {spec: {volumes: [{name: v}], containers: [{name: c, image: i, volumeMounts: [{name: v, mountPath: /v}, {name: v, mountPath: /v}]}]}}, want: "spec.containers[0].volumeMounts[1].mountPath: Invalid value", text: must be unique}
- {set: {spec: {volumes: [{name: v, secret: {}}]}}, want: "spec.volumes[0].secret.secretName: Required value"}
- {set: {spec: {volumes: [{name: v, ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce]}}}}]}}, want: "spec.volumes[0].ephemeral.volumeClaimTemplate.spec.resources[storage]: Required value"}
- {set: {spec: {volumes: [{name: v, ephemeral: {volumeClaimTemplate: {metadata: {name: x}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}]}}, want: "spec.volumes[0].ephemeral.volumeClaimTemplate.metadata.name: Forbidden", text: not allowed}
- {set: {spec: {containers: [{name: c, image: i, resources: {requests: {memory: 2Gi}, limits: {memory: 1Gi}}}]}}, want: "spec.containers[0].resources.requests: Invalid value", text: must be less than or equal to memory limit of 1Gi}
- {set: {spec: {containers: [{name: c, image: i, resources: {limits: {cpu: "-1"}}}]}}, want: "spec.containers[0].resources.limits[cpu]: Invalid value; spec.containers[0].resources.requests[cpu]: Invalid value", text: must be greater than or equal to 0}
- {set: {spec: {containers: [{name: c, image: i, resources: {limits: {cores: "1"}}}]}}, want: "spec.containers[0].resources.limits[cores]: Invalid value; spec.containers[0].resources.limits[cores]: Invalid value; spec.containers[0].resources.requests[cores]: Invalid value; spec.containers[0].resources.requests[cores]: Invalid value", text: must be a standard resource type or fully qualified}
- {set: {spec: {containers: [{name: c, image: i, resources: {requests: {example.com/gpu: "1"}}}]}}, want: "spec.containers[0].resources.limits: Required value", text: Limit must be set for non overcommitable resources}
- {set: {spec: {containers: [{name: c, image: i, resources: {limits: {example.com/gpu: "2"}, requests: {example.com/gpu: "1"}}}]}}, want: "spec.containers[0].resources.requests: Invalid value", text: must be equal to example.com/gpu limit of 2}
- {set: {spec: {containers: [{name: c, image: i, resources: {limits: {example.com/gpu: 500m}}}]}}, want: "spec.containers[0].resources.limits[example.com/gpu]: Invalid value; spec.containers[0].resources.requests[example.com/gpu]: Invalid value", text: must be an integer}
- {set: {spec: {containers: [{name: c, image: i, resources: {limits: {hugepages-2Mi: 4Mi}}}]}}, want: "spec.containers[0].resources: Forbidden", text: HugePages require cpu or memory}
- {set: {spec: {containers: [{name: c, image: i, resources: {limits: {hugepages-2Mi: 3Mi, cpu: "1"}}}]}}, want: "spec.containers[0].resources.limits[hugepages-2Mi]: Invalid value; spec.containers[0].resources.requests[hugepages-2Mi]: Invalid value", text: 3Mi is not positive integer multiple of hugepages-2Mi}
- {set: {spec: {restartPolicy: Maybe}}, want: "spec.restartPolicy: Unsupported value", text: 'supported values: "Always", "OnFailure", "Never"'}
- {set: {spec: {os: {name: plan9}}}, want: "spec.os: Unsupported value", text: 'supported values: "linux"'}
- {set: {spec: {nodeName: node-1, schedulingGates: [{name: g}]}}, want: "spec.nodeName: Forbidden", text: cannot be set until all schedulingGates have been cleared}
- {set: {spec: {ephemeralContainers: [{name: e, image: i}]}}, want: "spec.ephemeralContainers: Forbidden", text: cannot be set on create}
- {set: {spec: {serviceAccountName: A}}, want: "spec.serviceAccountName: Invalid value"}
- {set: {spec: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: []}}}}}, want: "spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms: Required value", text: must have at least one node selector term}
- {set: {spec: {topologySpreadConstraints: [{maxSkew: 0, topologyKey: z, whenUnsatisfiable: DoNotSchedule}]}}, want: "spec.topologySpreadConstraints[0].maxSkew: Invalid value", text: must be greater than zero}
- {update: true, set: {spec: {containers: [{name: c, image: "i:1", command: [x]}]}}, want: "spec: Forbidden", text: "pod updates may not change fields other than `spec.containers[*].image`"}
- {update: true, set: {spec: {containers: [{name: c, image: "i:1"}, {name: d, image: "i:1"}]}}, want: "spec.containers: Forbidden", text: pod updates may not add or remove containers}
- {update: true, set: {spec: {activeDeadlineSeconds: 200}}, want: "spec.activeDeadlineSeconds: Invalid value", text: must be less than or equal to previous value}
- {update: true, set: {spec: {tolerations: null}}, want: "spec.tolerations: Forbidden", text: existing toleration can not be modified except its tolerationSeconds}
- {update: true, set: {spec: {schedulingGates: [{name: g}]}}, want: "spec.schedulingGates[0].name: Forbidden", text: "only deletion is allowed, but found new scheduling gate 'g'"}
- {status: true, set: {status: {podIPs: [{ip: x}]}}, want: "status.podIPs[0]: Invalid value"}
- {set: {metadata: {annotations: {wherry.dev/start-after: "db.shared.svc"}}}, want: "metadata.annotations[wherry.dev/start-after]: Invalid value", text: 'such as "db,cache.shared"'}
- {set: {metadata: {annotations: {wherry.dev/start-after: "a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a,a"}}}, want: "metadata.annotations[wherry.dev/start-after]: Invalid value", text: lists 33 Services; at most 32}
- {status: true, was: {status: {qosClass: BestEffort}}, set: {status: {qosClass: Guaranteed}}, want: "status.qosClass: Invalid value", text: immutable}
- {status: true, set: {metadata: {annotations: {container.apparmor.security.beta.kubernetes.io/c: unconfined}}}, want: "metadata.annotations[container.apparmor.security.beta.kubernetes.io/c]: Forbidden"}
- {status: true, was: {status: {ephemeralContainerStatuses: [{name: e, state: {terminated: {exitCode: 1}}}]}}, set: {status: {ephemeralContainerStatuses: [{name: e, state: {running: {}}}]}}, want: "status.ephemeralContainerStatuses[0].state: Forbidden"}
- {status: true, set: {status: {ephemeralContainerStatuses: [{name: e, allocatedResourcesStatus: [{name: cpu}]}]}}, want: "status.ephemeralContainerStatuses[0].allocatedResourcesStatus: Forbidden"}
- {status: true, set: {status: {containerStatuses: [{name: c, user: {linux: {uid: -1, gid: 4294967295}}}]}}, want: "status.containerStatuses[0].user.linux.uid: Invalid value"}
- {status: true, set: {status: {containerStatuses: [{name: c, allocatedResourcesStatus: [{name: example.com/a, resources: [{resourceID: a, health: Fine}, {resourceID: a, health: Healthy}]}]}]}}, want: "status.containerStatuses[0].allocatedResourcesStatus[0].name: Invalid value; status.containerStatuses[0].allocatedResourcesStatus[0].resources[0].health: Unsupported value; status.containerStatuses[0].allocatedResourcesStatus[0].resources[1].resourceID: Duplicate value"}
- {status: true, set: {status: {resourceClaimStatuses: [{name: a, resourceClaimName: A}]}}, want: "status.resourceClaimStatuses[0].name: Invalid value; status.resourceClaimStatuses[0].resourceClaimName: Invalid value"}
- {status: true, set: {status: {extendedResourceClaimStatus: {resourceClaimName: a, requestMappings: [{containerName: c, resourceName: example.com/a, requestName: a}]}}}, want: "status.extendedResourceClaimStatus.requestMappings[0].resourceName: Invalid value"}
- {update: true, was: {spec: {schedulingGates: [{name: a}], affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{}]}}}}}, set: {spec: {affinity: {nodeAffinity: {requiredDuringSchedulingIgnoredDuringExecution: {nodeSelectorTerms: [{matchExpressions: [{key: a, operator: Exists}]}]}}}}}, want: "spec: Forbidden"}
- {set: {spec: {overhead: {hugepages-2Mi: 3Mi}}}, want: "spec.overhead[hugepages-2Mi]: Invalid value; spec.overhead: Forbidden"}
- {set: {spec: {resourceClaims: [{name: a, resourceClaimName: a}], containers: [{name: c, image: i, resources: {claims: [{name: a}, {name: a, request: B}]}}]}}, want: "spec.containers[0].resources.claims[1]: Duplicate value; spec.containers[0].resources.claims[1].request: Invalid value"}
- {set: {spec: {serviceAccountName: a, hostNetwork: true, initContainers: [{name: i, image: i, ports: [{containerPort: 80, hostPort: 81}]}], volumes: [{name: v, projected: {sources: [{serviceAccountToken: {path: t}}, {serviceAccountToken: {path: t}}]}}]}}, want: ""}
---
base: {apiVersion: v1, kind: Service, metadata: {name: web, namespace: shop}, spec: {clusterIP: 10.96.0.9, ports: [{port: 80}]}}
bad:
- {set: {metadata: {name: a.b}}, want: "metadata.name: Invalid value", text: a DNS-1035 label must consist of}
- {set: {spec: {ports: null}}, want: "spec.ports: Required value"}
- {set: {spec: {ports: [{port: 0, targetPort: 1}]}}, want: "spec.ports[0].port: Invalid value"}
- {set: {spec: {ports: [{port: 80}, {port: 81}]}}, want: "spec.ports[0].name: Required value; spec.ports[1].name: Required value"}
- {set: {spec: {ports: [{port: 80, name: a}, {port: 81, name: a}]}}, want: "spec.ports[1].name: Duplicate value"}
- {set: {spec: {ports: [{port: 80, name: a}, {port: 80, name: b}]}}, want: "spec.ports[1]: Duplicate value"}
- {set: {spec: {ports: [{port: 80, protocol: ICMP}]}}, want: "spec.ports[0].protocol: Unsupported value"}
- {set: {spec: {ports: [{port: 80, nodePort: 30000}]}}, want: "spec.ports[0].nodePort: Forbidden", text: "may not be used when `type` is 'ClusterIP'"}
- {set: {spec: {type: Other}}, want: "spec.type: Unsupported value", text: 'supported values: "ClusterIP", "ExternalName", "LoadBalancer", "NodePort"'}
- {set: {spec: {type: ExternalName, clusterIP: null}}, want: "spec.externalName: Required value"}
- {set: {spec: {type: NodePort, clusterIP: None}}, want: "spec.clusterIPs[0]: Invalid value", text: may not be set to 'None' for NodePort services}
- {set: {spec: {sessionAffinity: Sticky}}, want: "spec.sessionAffinity: Unsupported value"}
- {set: {spec: {selector: {"a b": c}}}, want: "spec.selector: Invalid value"}
- {set: {spec: {clusterIP: here}}, want: "spec.clusterIPs[0]: Invalid value"}
- {set: {spec: {externalIPs: [127.0.0.1]}}, want: "spec.externalIPs[0]: Invalid value", text: may not be in the loopback range}
- {set: {spec: {loadBalancerClass: a/b}}, want: "spec.loadBalancerClass: Forbidden", text: "may only be used when `type` is 'LoadBalancer'"}
- {update: true, set: {spec: {clusterIP: 10.96.0.10, clusterIPs: [10.96.0.10]}}, want: "spec.clusterIPs[0]: Invalid value", text: may not change once set}
- {status: true, set: {status: {loadBalancer: {ingress: [{ip: 192.0.2.1}]}}}, want: "status.loadBalancer.ingress: Forbidden", text: "may only be used when `spec.type` is"}
- {set: {metadata: {annotations: {service.kubernetes.io/topology-mode: Auto, service.kubernetes.io/topology-aware-hints: Disabled}}}, want: "metadata.annotations[service.kubernetes.io/topology-mode]: Invalid value"}
- {update: true, was: {spec: {ipFamilies: [IPv4]}}, set: {spec: {type: ExternalName, externalName: a.b, ipFamilies: [IPv6]}}, want: "spec.ipFamilies: Forbidden"}

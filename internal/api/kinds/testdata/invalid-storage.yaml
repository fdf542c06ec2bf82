base: {apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: fast}, provisioner: disks.example.com, parameters: {a: b}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {provisioner: ""}, want: "provisioner: Required value"}
- {set: {provisioner: "a b"}, want: "provisioner: Invalid value"}
- {set: {provisioner: a/b/c}, want: "provisioner: Invalid value"}
- {set: {parameters: {"": x}}, want: "parameters: Invalid value", text: field can not be empty.}
- {set: {reclaimPolicy: Recycle}, want: "reclaimPolicy: Unsupported value", text: 'supported values: "Delete", "Retain"'}
- {set: {volumeBindingMode: Later}, want: "volumeBindingMode: Unsupported value", text: 'supported values: "Immediate", "WaitForFirstConsumer"'}
- {set: {allowedTopologies: [{matchLabelExpressions: [{key: "a b", values: [c]}]}]}, want: "allowedTopologies[0].matchLabelExpressions[0].key: Invalid value"}
- {set: {allowedTopologies: [{matchLabelExpressions: [{key: a, values: []}]}]}, want: "allowedTopologies[0].matchLabelExpressions[0].values: Required value"}
- {set: {allowedTopologies: [{matchLabelExpressions: [{key: a, values: [c, c]}]}]}, want: "allowedTopologies[0].matchLabelExpressions[0].values[1]: Duplicate value"}
- {set: {allowedTopologies: [{matchLabelExpressions: [{key: a, values: [c]}, {key: a, values: [d]}]}]}, want: "allowedTopologies[0].matchLabelExpressions[1].key: Duplicate value"}
- {set: {allowedTopologies: [{matchLabelExpressions: [{key: a, values: [c]}]}, {matchLabelExpressions: [{key: a, values: [c]}]}]}, want: "allowedTopologies[1].matchLabelExpressions: Duplicate value"}
- {update: true, set: {provisioner: other.example.com}, want: "provisioner: Forbidden", text: updates to provisioner are forbidden.}
- {update: true, set: {parameters: {a: c}}, want: "parameters: Forbidden", text: updates to parameters are forbidden.}
- {update: true, set: {reclaimPolicy: Retain}, want: "reclaimPolicy: Forbidden", text: updates to reclaimPolicy are forbidden.}
- {update: true, set: {volumeBindingMode: WaitForFirstConsumer}, want: "volumeBindingMode: Invalid value", text: field is immutable}
- {set: {allowedTopologies: [{}]}, want: "allowedTopologies[0].matchLabelExpressions: Required value"}
- {set: {allowedTopologies: [{matchLabelExpressions: [{key: a, values: [b, c]}]}, {matchLabelExpressions: [{key: a, values: [c, b]}]}]}, want: "allowedTopologies[1].matchLabelExpressions: Duplicate value"}
---
base: {apiVersion: storage.k8s.io/v1, kind: VolumeAttributesClass, metadata: {name: gold}, driverName: disks.example.com, parameters: {a: b}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {namespace: x}}, want: "metadata.namespace: Forbidden"}
- {set: {driverName: ""}, want: "driverName: Required value"}
- {set: {driverName: a_b}, want: ""}
- {set: {driverName: a b}, want: "driverName: Invalid value"}
- {set: {driverName: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa}, want: "driverName: Invalid value", text: no more than 63}
- {set: {parameters: null}, want: "parameters: Required value", text: must contain at least one key/value pair}
- {set: {parameters: {"": x}}, want: "parameters: Invalid value"}
- {update: true, set: {driverName: other.example.com}, want: "driverName: Forbidden", text: updates to driverName are forbidden.}
- {update: true, set: {parameters: {a: c}}, want: "parameters: Forbidden", text: updates to parameters are forbidden.}
---
base: {apiVersion: storage.k8s.io/v1, kind: VolumeAttachment, metadata: {name: at-1}, spec: {attacher: disks.example.com, nodeName: n1, source: {persistentVolumeName: pv-1}}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {spec: {attacher: ""}}, want: "spec.attacher: Required value"}
- {set: {spec: {attacher: a_b}}, want: "spec.attacher: Invalid value"}
- {set: {spec: {nodeName: ""}}, want: "spec.nodeName: Required value"}
- {set: {spec: {nodeName: A_b}}, want: "spec.nodeName: Invalid value"}
- {set: {spec: {source: {persistentVolumeName: null}}}, want: "spec.source: Required value", text: must specify exactly one of inlineVolumeSpec and persistentVolumeName}
- {set: {spec: {source: {inlineVolumeSpec: {csi: {driver: d, volumeHandle: h}}}}}, want: "spec.source: Forbidden"}
- {set: {spec: {source: {persistentVolumeName: ""}}}, want: "spec.source.persistentVolumeName: Required value", text: must specify non empty persistentVolumeName}
- {set: {spec: {source: {persistentVolumeName: A_b}}}, want: "spec.source.persistentVolumeName: Invalid value"}
- {set: {spec: {source: {persistentVolumeName: null, inlineVolumeSpec: {hostPath: {path: /x}}}}}, want: "spec.source.inlineVolumeSpec: Required value"}
- {update: true, set: {spec: {nodeName: n2}}, want: "spec: Invalid value", text: field is immutable}
- {status: true, set: {status: {attachError: {errorCode: -1}}}, want: "status.attachError.errorCode: Invalid value"}
---
base: {apiVersion: storage.k8s.io/v1, kind: CSIDriver, metadata: {name: disks.example.com}, spec: {}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {name: aaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaaa}}, want: ""}
- {set: {metadata: {namespace: x}}, want: "metadata.namespace: Forbidden"}
- {set: {spec: {fsGroupPolicy: Sometimes}}, want: "spec.fsGroupPolicy: Unsupported value", text: 'supported values: "File", "None", "ReadWriteOnceWithFSType"'}
- {set: {spec: {volumeLifecycleModes: [Eternal]}}, want: "spec.volumeLifecycleModes: Unsupported value", text: 'supported values: "Ephemeral", "Persistent"'}
- {set: {spec: {tokenRequests: [{audience: a, expirationSeconds: 1}]}}, want: "spec.tokenRequests[0].expirationSeconds: Invalid value", text: may not specify a duration less than 10 minutes}
- {set: {spec: {tokenRequests: [{audience: a, expirationSeconds: 5000000000}]}}, want: "spec.tokenRequests[0].expirationSeconds: Invalid value", text: may not specify a duration larger than 2^32 seconds}
- {set: {spec: {tokenRequests: [{audience: a}, {audience: a}]}}, want: "spec.tokenRequests[1].audience: Duplicate value"}
- {set: {spec: {nodeAllocatableUpdatePeriodSeconds: 1}}, want: "spec.nodeAllocatableUpdatePeriodSeconds: Invalid value"}
- {update: true, set: {spec: {attachRequired: false}}, want: "spec.attachedRequired: Invalid value", text: field is immutable}
- {update: true, set: {spec: {volumeLifecycleModes: [Ephemeral]}}, want: "spec.volumeLifecycleModes: Invalid value", text: field is immutable}
---
base: {apiVersion: storage.k8s.io/v1, kind: CSINode, metadata: {name: n1}, spec: {drivers: [{name: disks.example.com, nodeID: n1, topologyKeys: [a]}]}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {namespace: x}}, want: "metadata.namespace: Forbidden"}
- {set: {spec: {drivers: [{name: "", nodeID: n1, topologyKeys: [a]}]}}, want: "spec.drivers[0].name: Required value"}
- {set: {spec: {drivers: [{name: a_b, nodeID: n1, topologyKeys: [a]}]}}, want: "spec.drivers[0].name: Invalid value"}
- {set: {spec: {drivers: [{name: d, nodeID: "", topologyKeys: [a]}]}}, want: "spec.drivers[0].nodeID: Required value"}
- {set: {spec: {drivers: [{name: d, nodeID: "n", topologyKeys: ["a b"]}]}}, want: "spec.drivers[0].topologyKeys: Invalid value"}
- {set: {spec: {drivers: [{name: d, nodeID: "n", topologyKeys: [a, a]}]}}, want: "spec.drivers[0].topologyKeys[1]: Duplicate value"}
- {set: {spec: {drivers: [{name: d, nodeID: "n", topologyKeys: []}, {name: d, nodeID: "n", topologyKeys: []}]}}, want: "spec.drivers[1].name: Duplicate value"}
- {set: {spec: {drivers: [{name: d, nodeID: "n", topologyKeys: [], allocatable: {count: -1}}]}}, want: "spec.drivers[0].allocatable.count: Invalid value"}
- {update: true, set: {spec: {drivers: [{name: disks.example.com, nodeID: n2, topologyKeys: [a]}]}}, want: "spec.drivers: Invalid value", text: field is immutable}
- {update: true, set: {spec: {drivers: [{name: disks.example.com, nodeID: n1, topologyKeys: [b]}]}}, want: "spec.drivers: Invalid value", text: field is immutable}
---
base: {apiVersion: storage.k8s.io/v1, kind: CSIStorageCapacity, metadata: {name: c, namespace: shop}, storageClassName: fast, nodeTopology: {matchLabels: {a: b}}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {namespace: null}}, want: "metadata.namespace: Required value"}
- {set: {storageClassName: ""}, want: "storageClassName: Required value"}
- {set: {storageClassName: A_b}, want: "storageClassName: Invalid value"}
- {set: {capacity: -1}, want: "capacity: Invalid value", text: must be greater than or equal to 0}
- {set: {maximumVolumeSize: -1Gi}, want: ""}
- {set: {nodeTopology: {matchLabels: {"a b": c}}}, want: "nodeTopology.matchLabels: Invalid value"}
- {set: {nodeTopology: {matchExpressions: [{key: a, operator: Near}]}}, want: "nodeTopology.matchExpressions[0].operator: Invalid value"}
- {update: true, set: {storageClassName: other}, want: "storageClassName: Invalid value", text: field is immutable}
- {update: true, set: {nodeTopology: {matchLabels: {a: c}}}, want: "nodeTopology: Invalid value", text: field is immutable}
---
base: {apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 10}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {name: ""}}, want: "metadata.name: Required value"}
- {set: {metadata: {namespace: x}}, want: "metadata.namespace: Forbidden"}
- {set: {metadata: {labels: {"a b": c}}}, want: "metadata.labels: Invalid value"}
- {set: {metadata: {name: system-mine}}, want: "metadata.name: Forbidden", text: priority class names with 'system-' prefix are reserved for system use only}
- {set: {metadata: {name: system-node-critical}, value: 5}, want: "metadata.name: Forbidden"}
- {set: {value: 1000000001}, want: "value: Forbidden", text: maximum allowed value of a user defined priority is 1000000000}
- {set: {preemptionPolicy: Maybe}, want: "preemptionPolicy: Unsupported value", text: 'supported values: "PreemptLowerPriority", "Never"'}
- {set: {preemptionPolicy: ""}, want: "preemptionPolicy: Required value"}
- {update: true, set: {value: 11}, want: "value: Forbidden", text: may not be changed in an update.}
- {update: true, set: {preemptionPolicy: Never}, want: "preemptionPolicy: Invalid value", text: field is immutable}
---
base: {apiVersion: node.k8s.io/v1, kind: RuntimeClass, metadata: {name: box}, handler: box}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {namespace: x}}, want: "metadata.namespace: Forbidden"}
- {set: {handler: ""}, want: "handler: Invalid value"}
- {set: {handler: A_b}, want: "handler: Invalid value", text: a lowercase RFC 1123 label must consist of}
- {set: {handler: a.b}, want: "handler: Invalid value"}
- {set: {overhead: {podFixed: {cpu: -1}}}, want: "overhead.podFixed[cpu]: Invalid value", text: must be greater than or equal to 0}
- {set: {scheduling: {nodeSelector: {"a b": c}}}, want: "scheduling.nodeSelector: Invalid value"}
- {set: {scheduling: {tolerations: [{key: a, operator: Near}]}}, want: "scheduling.tolerations[0].operator: Unsupported value"}
- {set: {scheduling: {tolerations: [{key: "a b"}]}}, want: "scheduling.tolerations[0].key: Invalid value"}
- {set: {scheduling: {tolerations: [{key: a, value: b}, {key: a, value: b}]}}, want: "scheduling.tolerations[1]: Duplicate value"}
- {update: true, set: {handler: other}, want: "handler: Invalid value", text: field is immutable}
- {set: {overhead: {podFixed: {pods: "1"}}}, want: "overhead.podFixed[pods]: Invalid value"}

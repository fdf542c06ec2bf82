base: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d, namespace: shop}, spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}}
bad:
- {set: {metadata: {name: D}}, want: "metadata.name: Invalid value"}
- {set: {spec: {replicas: -1}}, want: "spec.replicas: Invalid value", text: must be greater than or equal to 0}
- {set: {spec: {selector: null}}, want: "spec.selector: Required value; spec.template.metadata.labels: Invalid value"}
- {set: {spec: {selector: {matchLabels: null}}}, want: "spec.selector: Invalid value", text: empty selector is invalid for deployment}
- {set: {spec: {selector: {matchLabels: {a: c}}}}, want: "spec.template.metadata.labels: Invalid value", text: "`selector` does not match template `labels`"}
- {set: {spec: {selector: {matchExpressions: [{key: a, operator: Near}]}}}, want: "spec.selector.matchExpressions[0].operator: Invalid value; spec.selector: Invalid value", text: not a valid selector operator}
- {set: {spec: {strategy: {type: Sudden}}}, want: "spec.strategy: Unsupported value"}
- {set: {spec: {strategy: {type: Recreate, rollingUpdate: {maxSurge: 1}}}}, want: "spec.strategy.rollingUpdate: Forbidden", text: "may not be specified when strategy `type` is 'Recreate'"}
- {set: {spec: {strategy: {rollingUpdate: {maxSurge: 0, maxUnavailable: 0}}}}, want: "spec.strategy.rollingUpdate.maxUnavailable: Invalid value", text: "may not be 0 when `maxSurge` is 0"}
- {set: {spec: {strategy: {rollingUpdate: {maxUnavailable: 101%}}}}, want: "spec.strategy.rollingUpdate.maxUnavailable: Invalid value", text: must not be greater than 100%}
- {set: {spec: {strategy: {rollingUpdate: {maxSurge: some}}}}, want: "spec.strategy.rollingUpdate.maxSurge: Invalid value", text: a valid percent string must be}
- {set: {spec: {minReadySeconds: 600}}, want: "spec.progressDeadlineSeconds: Invalid value", text: must be greater than minReadySeconds}
- {set: {spec: {revisionHistoryLimit: -1}}, want: "spec.revisionHistoryLimit: Invalid value"}
- {set: {spec: {template: {spec: {restartPolicy: Never}}}}, want: "spec.template.spec.restartPolicy: Unsupported value", text: 'supported values: "Always"'}
- {set: {spec: {template: {spec: {containers: []}}}}, want: "spec.template.spec.containers: Required value"}
- {update: true, set: {spec: {selector: {matchLabels: {c: d}}, template: {metadata: {labels: {c: d}}}}}, want: "spec.selector: Invalid value", text: field is immutable}
- {status: true, set: {status: {readyReplicas: 1}}, want: "status.readyReplicas: Invalid value", text: cannot be greater than status.replicas}
- {set: {metadata: {annotations: {wherry.dev/auto-rollback: "yes"}}}, want: "metadata.annotations[wherry.dev/auto-rollback]: Invalid value", text: 'must be "true" or "false"'}
- {set: {spec: {template: {metadata: {annotations: {wherry.dev/start-after: "db,"}}}}}, want: "spec.template.metadata.annotations[wherry.dev/start-after]: Invalid value", text: list Services as NAME or NAME.NAMESPACE}
- {set: {metadata: {annotations: {wherry.dev/auto-update: "true"}}}, want: "metadata.annotations[wherry.dev/auto-update]: Invalid value", text: 'must be "digest"'}
- {set: {metadata: {annotations: {wherry.dev/rollout-on-config: "on"}}}, want: "metadata.annotations[wherry.dev/rollout-on-config]: Invalid value", text: 'must be "true" or "false"'}
---
base: {apiVersion: apps/v1, kind: ReplicaSet, metadata: {name: r, namespace: shop}, spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}}
bad:
- {set: {metadata: {name: R}}, want: "metadata.name: Invalid value"}
- {set: {spec: {replicas: -1}}, want: "spec.replicas: Invalid value"}
- {set: {spec: {minReadySeconds: -1}}, want: "spec.minReadySeconds: Invalid value"}
- {set: {spec: {selector: null}}, want: "spec.selector: Required value; spec.template.metadata.labels: Invalid value"}
- {set: {spec: {selector: {matchLabels: null}}}, want: "spec.selector: Invalid value", text: empty selector is invalid for}
- {set: {spec: {selector: {matchLabels: {a: c}}}}, want: "spec.template.metadata.labels: Invalid value"}
- {set: {spec: {template: {metadata: {labels: {x: "y z"}}}}}, want: "spec.template.labels: Invalid value"}
- {set: {spec: {template: {spec: {restartPolicy: OnFailure}}}}, want: "spec.template.spec.restartPolicy: Unsupported value"}
- {set: {spec: {template: {spec: {activeDeadlineSeconds: 1}}}}, want: "spec.template.spec.activeDeadlineSeconds: Forbidden", text: activeDeadlineSeconds in ReplicaSet is not Supported}
- {set: {spec: {template: {spec: {containers: [{name: c}]}}}}, want: "spec.template.spec.containers[0].image: Required value"}
- {update: true, set: {spec: {selector: {matchLabels: {c: d}}, template: {metadata: {labels: {c: d}}}}}, want: "spec.selector: Invalid value", text: field is immutable}
- {status: true, set: {status: {availableReplicas: 1, replicas: 1}}, want: "status.availableReplicas: Invalid value", text: cannot be greater than readyReplicas}
---
base: {apiVersion: apps/v1, kind: DaemonSet, metadata: {name: d, namespace: shop}, spec: {selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}}}
bad:
- {set: {metadata: {name: D}}, want: "metadata.name: Invalid value"}
- {set: {spec: {selector: null}}, want: "spec.template.metadata.labels: Invalid value"}
- {set: {spec: {selector: {matchLabels: null}}}, want: "spec.selector: Invalid value", text: empty selector is invalid for daemonset}
- {set: {spec: {selector: {matchLabels: {a: c}}}}, want: "spec.template.metadata.labels: Invalid value", text: "`selector` does not match template `labels`"}
- {set: {spec: {minReadySeconds: -1}}, want: "spec.minReadySeconds: Invalid value"}
- {set: {spec: {revisionHistoryLimit: -1}}, want: "spec.revisionHistoryLimit: Invalid value"}
- {set: {spec: {updateStrategy: {type: Sudden}}}, want: "spec.updateStrategy: Unsupported value"}
- {set: {spec: {updateStrategy: {rollingUpdate: {maxUnavailable: 0}}}}, want: "spec.updateStrategy.rollingUpdate.maxUnavailable: Required value", text: cannot be 0 when maxSurge is 0}
- {set: {spec: {updateStrategy: {rollingUpdate: {maxSurge: 1}}}}, want: "spec.updateStrategy.rollingUpdate.maxSurge: Invalid value", text: may not be set when maxUnavailable is non-zero}
- {set: {spec: {updateStrategy: {rollingUpdate: {maxUnavailable: 101%}}}}, want: "spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value", text: must not be greater than 100%}
- {set: {spec: {updateStrategy: {rollingUpdate: {maxUnavailable: -1}}}}, want: "spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value"}
- {set: {spec: {template: {spec: {restartPolicy: Never}}}}, want: "spec.template.spec.restartPolicy: Unsupported value"}
- {set: {spec: {template: {spec: {activeDeadlineSeconds: 1}}}}, want: "spec.template.spec.activeDeadlineSeconds: Forbidden", text: activeDeadlineSeconds in DaemonSet is not Supported}
- {update: true, set: {spec: {selector: {matchLabels: {c: d}}, template: {metadata: {labels: {c: d}}}}}, want: "spec.selector: Invalid value", text: field is immutable}
- {status: true, set: {status: {numberReady: -1}}, want: "status.numberReady: Invalid value"}
- {set: {metadata: {annotations: {wherry.dev/rollout-on-config: "on"}}}, want: "metadata.annotations[wherry.dev/rollout-on-config]: Invalid value", text: 'must be "true" or "false"'}
---
base: {apiVersion: apps/v1, kind: StatefulSet, metadata: {name: s, namespace: shop}, spec: {serviceName: s, selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i, volumeMounts: [{name: data, mountPath: /d}]}]}}, volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]}}
bad:
- {set: {metadata: {name: a.b}}, want: "metadata.name: Invalid value", text: must not contain dots}
- {set: {spec: {replicas: -1}}, want: "spec.replicas: Invalid value"}
- {set: {spec: {minReadySeconds: -1}}, want: "spec.minReadySeconds: Invalid value"}
- {set: {spec: {podManagementPolicy: Random}}, want: "spec.podManagementPolicy: Invalid value", text: must be 'OrderedReady' or 'Parallel'}
- {set: {spec: {updateStrategy: {type: Sudden}}}, want: "spec.updateStrategy: Invalid value", text: must be 'RollingUpdate' or 'OnDelete'}
- {set: {spec: {updateStrategy: {type: OnDelete, rollingUpdate: {partition: 1}}}}, want: "spec.updateStrategy.rollingUpdate: Invalid value", text: only allowed for updateStrategy 'RollingUpdate'}
- {set: {spec: {updateStrategy: {rollingUpdate: {partition: -1}}}}, want: "spec.updateStrategy.rollingUpdate.partition: Invalid value"}
- {set: {spec: {updateStrategy: {rollingUpdate: {maxUnavailable: 0}}}}, want: "spec.updateStrategy.rollingUpdate.maxUnavailable: Invalid value", text: cannot be 0}
- {set: {spec: {persistentVolumeClaimRetentionPolicy: {whenDeleted: Burn}}}, want: "spec.persistentVolumeClaimRetentionPolicy.whenDeleted: Unsupported value", text: 'supported values: "Retain", "Delete"'}
- {set: {spec: {ordinals: {start: -1}}}, want: "spec.ordinals.start: Invalid value"}
- {set: {spec: {selector: null}}, want: "spec.selector: Required value; spec.template.metadata.labels: Invalid value"}
- {set: {spec: {selector: {matchLabels: null}}}, want: "spec.selector: Invalid value", text: empty selector is invalid for statefulset}
- {set: {spec: {selector: {matchLabels: {a: c}}}}, want: "spec.template.metadata.labels: Invalid value"}
- {set: {spec: {template: {spec: {restartPolicy: Never}}}}, want: "spec.template.spec.restartPolicy: Unsupported value"}
- {set: {spec: {template: {spec: {activeDeadlineSeconds: 1}}}}, want: "spec.template.spec.activeDeadlineSeconds: Forbidden", text: activeDeadlineSeconds in StatefulSet is not Supported}
- {set: {spec: {volumeClaimTemplates: [{metadata: {name: data, annotations: {wherry.dev/grow: "0Gi"}}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]}}, want: "spec.volumeClaimTemplates[0].metadata.annotations[wherry.dev/grow]: Invalid value"}
- {set: {spec: {volumeClaimTemplates: null}}, want: "spec.template.spec.containers[0].volumeMounts[0].name: Not found"}
- {set: {spec: {volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce]}}]}}, want: "spec.volumeClaimTemplates[0].spec.resources[storage]: Required value"}
- {set: {spec: {serviceName: "A"}}, want: "spec.serviceName: Invalid value"}
- {update: true, set: {spec: {serviceName: other}}, want: "spec: Forbidden", text: "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden"}
- {update: true, set: {spec: {podManagementPolicy: Parallel}}, want: "spec: Forbidden", text: updates to statefulset spec for fields other than}
- {update: true, set: {spec: {volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 2Gi}}}}]}}, want: "spec: Forbidden", text: updates to statefulset spec for fields other than}
- {status: true, set: {status: {readyReplicas: 1}}, want: "status.readyReplicas: Invalid value", text: cannot be greater than status.replicas}
- {set: {metadata: {annotations: {wherry.dev/rollout-on-config: "on"}}}, want: "metadata.annotations[wherry.dev/rollout-on-config]: Invalid value", text: 'must be "true" or "false"'}
---
base: {apiVersion: apps/v1, kind: ControllerRevision, metadata: {name: r, namespace: shop}, data: {a: b}, revision: 1}
bad:
- {set: {metadata: {name: R}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {name: ""}}, want: "metadata.name: Required value"}
- {set: {metadata: {namespace: A}}, want: "metadata.namespace: Invalid value"}
- {set: {metadata: {labels: {"a b": c}}}, want: "metadata.labels: Invalid value"}
- {set: {metadata: {labels: {a: "b c"}}}, want: "metadata.labels: Invalid value"}
- {set: {metadata: {annotations: {"a b": c}}}, want: "metadata.annotations: Invalid value"}
- {set: {metadata: {finalizers: [f]}}, want: "metadata.finalizers[0]: Invalid value"}
- {set: {metadata: {ownerReferences: [{apiVersion: v1, kind: Pod, uid: u}]}}, want: "metadata.ownerReferences[0].name: Required value"}
- {set: {revision: -1}, want: "revision: Invalid value", text: must be greater than or equal to 0}
- {set: {data: null}, want: "data: Required value", text: data is mandatory}
- {update: true, set: {data: {a: c}}, want: "data: Invalid value", text: field is immutable}

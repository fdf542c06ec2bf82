base: {apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: h, namespace: shop}, spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}, maxReplicas: 3}}
bad:
- {set: {metadata: {name: H}}, want: "metadata.name: Invalid value"}
- {set: {spec: {minReplicas: 0}}, want: "spec.metrics: Forbidden", text: Object or External}
- {set: {spec: {maxReplicas: 0}}, want: "spec.maxReplicas: Invalid value; spec.maxReplicas: Invalid value", text: must be greater than 0}
- {set: {spec: {minReplicas: 4}}, want: "spec.maxReplicas: Invalid value", text: "must be greater than or equal to `minReplicas`"}
- {set: {spec: {scaleTargetRef: {kind: ""}}}, want: "spec.scaleTargetRef.kind: Required value"}
- {set: {spec: {scaleTargetRef: {name: ""}}}, want: "spec.scaleTargetRef.name: Required value"}
- {set: {spec: {scaleTargetRef: {name: a/b}}}, want: "spec.scaleTargetRef.name: Invalid value", text: may not contain '/'}
- {set: {spec: {scaleTargetRef: {apiVersion: a/b/c}}}, want: "spec.scaleTargetRef.apiVersion: Invalid value"}
- {set: {spec: {metrics: [{}]}}, want: "spec.metrics[0].type: Required value", text: must specify a metric source type}
- {set: {spec: {metrics: [{type: Mood}]}}, want: "spec.metrics[0].type: Unsupported value"}
- {set: {spec: {metrics: [{type: Resource}]}}, want: "spec.metrics[0].resource: Required value", text: must populate information for the given metric source}
- {set: {spec: {metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization}}}]}}, want: "spec.metrics[0].resource.target.averageUtilization: Required value", text: must set either a target raw value or a target utilization}
- {set: {spec: {metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 0}}}]}}, want: "spec.metrics[0].resource.target.averageUtilization: Invalid value", text: must be greater than 0}
- {set: {spec: {metrics: [{type: Pods, pods: {metric: {name: m}, target: {type: AverageValue}}}]}}, want: "spec.metrics[0].pods.target.averageValue: Required value", text: must specify a positive target averageValue}
- {set: {spec: {metrics: [{type: External, external: {metric: {name: ""}, target: {type: Value, value: "1"}}}]}}, want: "spec.metrics[0].external.metric.name: Required value", text: must specify a metric name}
- {set: {spec: {metrics: [{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 1}}, pods: {metric: {name: m}, target: {type: AverageValue, averageValue: "1"}}}]}}, want: "spec.metrics[0].pods: Forbidden", text: must populate the given metric source only}
- {set: {spec: {behavior: {scaleUp: {stabilizationWindowSeconds: 3601}}}}, want: "spec.behavior.scaleUp.stabilizationWindowSeconds: Invalid value", text: must be less than or equal to 3600}
- {set: {spec: {behavior: {scaleDown: {selectPolicy: Average}}}}, want: "spec.behavior.scaleDown.selectPolicy: Unsupported value", text: 'supported values: "Disabled", "Max", "Min"'}
- {set: {spec: {behavior: {scaleDown: {policies: []}}}}, want: "spec.behavior.scaleDown.policies: Required value", text: must specify at least one Policy}
- {set: {spec: {behavior: {scaleDown: {policies: [{type: Pods, value: 0, periodSeconds: 1801}]}}}}, want: "spec.behavior.scaleDown.policies[0].value: Invalid value; spec.behavior.scaleDown.policies[0].periodSeconds: Invalid value", text: must be less than or equal to 1800}
- {status: true, set: {status: {currentReplicas: -1}}, want: "status.currentReplicas: Invalid value"}
---
base: {apiVersion: autoscaling/v1, kind: HorizontalPodAutoscaler, metadata: {name: h, namespace: shop}, spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: d}, maxReplicas: 3, targetCPUUtilizationPercentage: 50}}
bad:
- {set: {metadata: {name: H}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {labels: {"a b": c}}}, want: "metadata.labels: Invalid value"}
- {set: {spec: {minReplicas: -1}}, want: "spec.minReplicas: Invalid value"}
- {set: {spec: {maxReplicas: 0}}, want: "spec.maxReplicas: Invalid value; spec.maxReplicas: Invalid value"}
- {set: {spec: {minReplicas: 4}}, want: "spec.maxReplicas: Invalid value"}
- {set: {spec: {scaleTargetRef: {kind: ""}}}, want: "spec.scaleTargetRef.kind: Required value"}
- {set: {spec: {scaleTargetRef: {name: ""}}}, want: "spec.scaleTargetRef.name: Required value"}
- {set: {spec: {scaleTargetRef: {kind: a%}}}, want: "spec.scaleTargetRef.kind: Invalid value"}
- {set: {spec: {scaleTargetRef: {apiVersion: a/b/c}}}, want: "spec.scaleTargetRef.apiVersion: Invalid value"}
- {set: {spec: {targetCPUUtilizationPercentage: 0}}, want: "spec.targetCPUUtilizationPercentage: Invalid value", text: must be greater than 0}
- {set: {metadata: {annotations: {autoscaling.alpha.kubernetes.io/metrics: '[{"type":"Mood"}]'}}}, want: "spec.metrics[0].type: Unsupported value"}
- {update: true, set: {spec: {targetCPUUtilizationPercentage: -1}}, want: "spec.targetCPUUtilizationPercentage: Invalid value"}

base: {apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: b, namespace: shop}, spec: {minAvailable: 1, selector: {matchLabels: {a: b}}}}
bad:
- {set: {metadata: {name: B}}, want: ""}
- {set: {metadata: {labels: {"a b": c}}}, want: "metadata.labels: Invalid value"}
- {set: {spec: {maxUnavailable: 1}}, want: "spec: Invalid value", text: minAvailable and maxUnavailable cannot be both set}
- {set: {spec: {minAvailable: -1}}, want: "spec.minAvailable: Invalid value", text: must be greater than or equal to 0}
- {set: {spec: {minAvailable: 101%}}, want: "spec.minAvailable: Invalid value", text: must not be greater than 100%}
- {set: {spec: {minAvailable: many}}, want: "spec.minAvailable: Invalid value", text: a valid percent string must be}
- {set: {spec: {minAvailable: null, maxUnavailable: -1}}, want: "spec.maxUnavailable: Invalid value"}
- {set: {spec: {minAvailable: null, maxUnavailable: 200%}}, want: "spec.maxUnavailable: Invalid value"}
- {set: {spec: {selector: {matchLabels: {"a b": c}}}}, want: "spec.selector.matchLabels: Invalid value"}
- {set: {spec: {selector: {matchExpressions: [{key: a, operator: Near}]}}}, want: "spec.selector.matchExpressions[0].operator: Invalid value", text: not a valid selector operator}
- {set: {spec: {selector: {matchExpressions: [{key: a, operator: In}]}}}, want: "spec.selector.matchExpressions[0].values: Required value"}
- {set: {spec: {unhealthyPodEvictionPolicy: Mercy}}, want: "spec.unhealthyPodEvictionPolicy: Unsupported value", text: 'supported values: "AlwaysAllow", "IfHealthyBudget"'}
- {status: true, set: {status: {currentHealthy: -1}}, want: "status.currentHealthy: Invalid value"}

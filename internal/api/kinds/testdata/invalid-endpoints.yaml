base: {apiVersion: coordination.k8s.io/v1, kind: Lease, metadata: {name: l, namespace: shop}, spec: {holderIdentity: a}}
bad:
- {set: {metadata: {name: L}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {name: ""}}, want: "metadata.name: Required value"}
- {set: {metadata: {labels: {"a b": c}}}, want: "metadata.labels: Invalid value"}
- {set: {metadata: {annotations: {"a b": c}}}, want: "metadata.annotations: Invalid value"}
- {set: {metadata: {finalizers: [f]}}, want: ""}
- {set: {spec: {leaseDurationSeconds: 0}}, want: "spec.leaseDurationSeconds: Invalid value", text: must be greater than 0}
- {set: {spec: {leaseDurationSeconds: -1}}, want: "spec.leaseDurationSeconds: Invalid value"}
- {set: {spec: {leaseTransitions: -1}}, want: "spec.leaseTransitions: Invalid value", text: must be greater than or equal to 0}
- {update: true, set: {spec: {leaseTransitions: -1}}, want: "spec.leaseTransitions: Invalid value"}
- {update: true, set: {spec: {leaseDurationSeconds: -1}}, want: "spec.leaseDurationSeconds: Invalid value"}
---
base: {apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: s, namespace: shop}, addressType: IPv4, endpoints: [{addresses: [10.0.0.1]}], ports: [{port: 80}]}
bad:
- {set: {metadata: {name: S}}, want: "metadata.name: Invalid value"}
- {set: {addressType: ""}, want: "addressType: Required value"}
- {set: {addressType: IPv5}, want: "addressType: Unsupported value"}
- {set: {endpoints: [{addresses: []}]}, want: "endpoints[0].addresses: Required value", text: must contain at least 1 address}
- {set: {endpoints: [{addresses: [here]}]}, want: "endpoints[0].addresses[0]: Invalid value"}
- {set: {endpoints: [{addresses: [127.0.0.1]}]}, want: "endpoints[0].addresses[0]: Invalid value", text: may not be in the loopback range}
- {set: {endpoints: [{addresses: ["fd00::1"]}]}, want: "endpoints[0].addresses[0]: Invalid value", text: must be an IPv4 address}
- {set: {endpoints: [{addresses: [10.0.0.1], nodeName: A}]}, want: "endpoints[0].nodeName: Invalid value"}
- {set: {endpoints: [{addresses: [10.0.0.1], hostname: a.b}]}, want: "endpoints[0].hostname: Invalid value"}
- {set: {ports: [{port: 70000}]}, want: "ports[0].port: Invalid value"}
- {set: {ports: [{name: a_b, port: 1}]}, want: "ports[0].name: Invalid value"}
- {set: {ports: [{port: 1}, {port: 2}]}, want: "ports[1].name: Duplicate value"}
- {set: {ports: [{port: 1, protocol: ICMP}]}, want: "ports[0].protocol: Unsupported value"}
- {update: true, set: {addressType: IPv6, endpoints: []}, want: "addressType: Invalid value", text: field is immutable}
- {set: {endpoints: [{addresses: [10.0.0.1], hints: {forNodes: [{name: a}, {name: a}, {name: A}]}}]}, want: "endpoints[0].hints.forNodes[1].name: Duplicate value; endpoints[0].hints.forNodes[2].name: Invalid value"}
- {set: {addressType: IPv6, endpoints: [{addresses: ["FD00::1"]}]}, want: "endpoints[0].addresses[0]: Invalid value", text: canonical}

base: {apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web, namespace: shop}, spec: {ingressClassName: edge, rules: [{host: a.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}]}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value", text: a lowercase RFC 1123 subdomain must consist of}
- {set: {metadata: {annotations: {kubernetes.io/ingress.class: other}}}, want: "annotations.kubernetes.io/ingress.class: Invalid value", text: must match `ingressClassName` when both are specified}
- {set: {spec: {rules: null}}, want: "spec: Invalid value", text: either `defaultBackend` or `rules` must be specified}
- {set: {spec: {ingressClassName: A_b}}, want: "spec.ingressClassName: Invalid value"}
- {set: {spec: {defaultBackend: {}}}, want: "spec.defaultBackend: Invalid value", text: resource or service backend is required}
- {set: {spec: {defaultBackend: {service: {name: x}}}}, want: "spec.defaultBackend: Required value", text: port name or number is required}
- {set: {spec: {defaultBackend: {service: {name: x, port: {name: a, number: 1}}}}}, want: "spec.defaultBackend: Invalid value", text: cannot set both port name & port number}
- {set: {spec: {defaultBackend: {service: {name: A_x, port: {number: 1}}}}}, want: "spec.defaultBackend.service.name: Invalid value"}
- {set: {spec: {defaultBackend: {service: {name: x, port: {number: 70000}}}}}, want: "spec.defaultBackend.service.port.number: Invalid value", text: "must be between 1 and 65535, inclusive"}
- {set: {spec: {defaultBackend: {service: {name: x, port: {name: a--b}}}}}, want: "spec.defaultBackend.service.port.name: Invalid value"}
- {set: {spec: {defaultBackend: {service: {name: x, port: {number: 1}}, resource: {kind: K, name: "n"}}}}, want: "spec.defaultBackend: Invalid value", text: cannot set both resource and service backends}
- {set: {spec: {defaultBackend: {resource: {kind: "", name: ""}}}}, want: "spec.defaultBackend.resource.kind: Required value; spec.defaultBackend.resource.name: Required value"}
- {set: {spec: {rules: [{host: 192.0.2.1}]}}, want: "spec.rules[0].host: Invalid value", text: "must be a DNS name, not an IP address"}
- {set: {spec: {rules: [{host: "a.*.com"}]}}, want: "spec.rules[0].host: Invalid value", text: a wildcard DNS-1123 subdomain must start with}
- {set: {spec: {rules: [{host: A_b}]}}, want: "spec.rules[0].host: Invalid value"}
- {set: {spec: {rules: [{http: {paths: []}}]}}, want: "spec.rules[0].http.paths: Required value"}
- {set: {spec: {rules: [{http: {paths: [{path: /}]}}]}}, want: "spec.rules[0].http.paths[0].pathType: Required value", text: pathType must be specified}
- {set: {spec: {rules: [{http: {paths: [{path: /, pathType: Glob, backend: {service: {name: x, port: {number: 1}}}}]}}]}}, want: "spec.rules[0].http.paths[0].pathType: Unsupported value", text: 'supported values: "Exact", "ImplementationSpecific", "Prefix"'}
- {set: {spec: {rules: [{http: {paths: [{path: x, pathType: Exact, backend: {service: {name: x, port: {number: 1}}}}]}}]}}, want: "spec.rules[0].http.paths[0].path: Invalid value", text: must be an absolute path}
- {set: {spec: {rules: [{http: {paths: [{path: /a//b, pathType: Exact, backend: {service: {name: x, port: {number: 1}}}}]}}]}}, want: "spec.rules[0].http.paths[0].path: Invalid value", text: must not contain '//'}
- {set: {spec: {rules: [{http: {paths: [{path: /a/.., pathType: Prefix, backend: {service: {name: x, port: {number: 1}}}}]}}]}}, want: "spec.rules[0].http.paths[0].path: Invalid value", text: cannot end with '/..'}
- {set: {spec: {tls: [{hosts: [A_b]}]}}, want: "spec.tls[0].hosts[0]: Invalid value"}
- {set: {spec: {tls: [{secretName: A_b}]}}, want: "spec.tls[0].secretName: Invalid value"}
- {status: true, set: {status: {loadBalancer: {ingress: [{ip: 300.1.1.1}]}}}, want: "status.loadBalancer.ingress[0].ip: Invalid value"}
- {status: true, set: {status: {loadBalancer: {ingress: [{hostname: 192.0.2.1}]}}}, want: "status.loadBalancer.ingress[0].hostname: Invalid value"}
- {update: true, set: {metadata: {annotations: {kubernetes.io/ingress.class: other}}}, want: ""}
- {set: {spec: {rules: [{host: 010.1.2.3}]}}, want: "spec.rules[0].host: Invalid value", text: not an IP address}
---
base: {apiVersion: networking.k8s.io/v1, kind: IngressClass, metadata: {name: edge}, spec: {controller: example.com/edge, parameters: {kind: Edge, name: e}}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {spec: {controller: ""}}, want: "spec.controller: Required value"}
- {set: {spec: {controller: edge}}, want: "spec.controller: Invalid value", text: must be a domain-prefixed path}
- {set: {spec: {parameters: {kind: ""}}}, want: "spec.parameters.kind: Required value", text: kind is required}
- {set: {spec: {parameters: {name: ""}}}, want: "spec.parameters.name: Required value", text: name is required}
- {set: {spec: {parameters: {name: a/b}}}, want: "spec.parameters.name: Invalid value"}
- {set: {spec: {parameters: {kind: ".."}}}, want: "spec.parameters.kind: Invalid value"}
- {set: {spec: {parameters: {apiGroup: A_b}}}, want: "spec.parameters.apiGroup: Invalid value"}
- {set: {spec: {parameters: {scope: World}}}, want: "spec.parameters.scope: Unsupported value", text: 'supported values: "Cluster", "Namespace"'}
- {set: {spec: {parameters: {scope: Namespace}}}, want: "spec.parameters.namespace: Required value", text: "`parameters.scope` is set to 'Namespace'"}
- {set: {spec: {parameters: {scope: Namespace, namespace: A_b}}}, want: "spec.parameters.namespace: Invalid value"}
- {set: {spec: {parameters: {scope: Cluster, namespace: shop}}}, want: "spec.parameters.namespace: Forbidden", text: "`parameters.scope` is set to 'Cluster'"}
- {update: true, set: {spec: {controller: example.com/other}}, want: "spec.controller: Invalid value", text: field is immutable}
---
base: {apiVersion: networking.k8s.io/v1, kind: IPAddress, metadata: {name: 192.0.2.7}, spec: {parentRef: {resource: services, namespace: shop, name: web}}}
bad:
- {set: {metadata: {name: web}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {name: "2001:DB8::1"}}, want: "metadata.name: Invalid value", text: canonical}
- {set: {metadata: {name: 192.0.2.0/24}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {name: 192.0.2.007}}, want: "metadata.name: Invalid value"}
- {set: {spec: {parentRef: null}}, want: "spec.parentRef: Required value"}
- {set: {spec: {parentRef: {resource: ""}}}, want: "spec.parentRef.resource: Required value"}
- {set: {spec: {parentRef: {name: ""}}}, want: "spec.parentRef.name: Required value"}
- {set: {spec: {parentRef: {group: A_b}}}, want: "spec.parentRef.group: Invalid value"}
- {set: {spec: {parentRef: {name: a/b}}}, want: "spec.parentRef.name: Invalid value"}
- {set: {spec: {parentRef: {namespace: ".."}}}, want: "spec.parentRef.namespace: Invalid value"}
- {update: true, set: {spec: {parentRef: {name: other}}}, want: "spec.parentRef: Invalid value", text: field is immutable}
- {set: {metadata: {name: "::ffff:10.1.2.3"}}, want: "metadata.name: Invalid value"}
---
base: {apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: p, namespace: shop}, spec: {podSelector: {}, ingress: [{from: [{podSelector: {}}], ports: [{port: 80}]}]}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {spec: {podSelector: {matchLabels: {"a b": c}}}}, want: "spec.podSelector.matchLabels: Invalid value"}
- {set: {spec: {podSelector: {matchExpressions: [{key: a, operator: In}]}}}, want: "spec.podSelector.matchExpressions[0].values: Required value"}
- {set: {spec: {ingress: [{from: [{}]}]}}, want: "spec.ingress[0].from[0]: Required value", text: must specify a peer}
- {set: {spec: {ingress: [{from: [{ipBlock: {cidr: 192.0.2.0/24}, podSelector: {}}]}]}}, want: "spec.ingress[0].from[0]: Forbidden", text: may not specify both ipBlock and another peer}
- {set: {spec: {ingress: [{from: [{ipBlock: {cidr: ""}}]}]}}, want: "spec.ingress[0].from[0].ipBlock.cidr: Required value"}
- {set: {spec: {ingress: [{from: [{ipBlock: {cidr: 192.0.2.1}}]}]}}, want: "spec.ingress[0].from[0].ipBlock.cidr: Invalid value"}
- {set: {spec: {ingress: [{from: [{ipBlock: {cidr: 192.0.2.0/24, except: [198.51.100.0/25]}}]}]}}, want: "spec.ingress[0].from[0].ipBlock.except[0]: Invalid value", text: must be a strict subset of `cidr`}
- {set: {spec: {egress: [{to: [{ipBlock: {cidr: 192.0.2.0/24, except: [192.0.2.0/24]}}]}]}}, want: "spec.egress[0].to[0].ipBlock.except[0]: Invalid value"}
- {set: {spec: {ingress: [{ports: [{protocol: ICMP, port: 1}]}]}}, want: "spec.ingress[0].ports[0].protocol: Unsupported value", text: 'supported values: "SCTP", "TCP", "UDP"'}
- {set: {spec: {ingress: [{ports: [{port: 0}]}]}}, want: "spec.ingress[0].ports[0].port: Invalid value"}
- {set: {spec: {ingress: [{ports: [{port: a--b}]}]}}, want: "spec.ingress[0].ports[0].port: Invalid value"}
- {set: {spec: {ingress: [{ports: [{port: 90, endPort: 80}]}]}}, want: "spec.ingress[0].ports[0].endPort: Invalid value", text: must be greater than or equal to `port`}
- {set: {spec: {ingress: [{ports: [{endPort: 80}]}]}}, want: "spec.ingress[0].ports[0].endPort: Invalid value", text: may not be specified when `port` is not specified}
- {set: {spec: {ingress: [{ports: [{port: http, endPort: 80}]}]}}, want: "spec.ingress[0].ports[0].endPort: Invalid value", text: may not be specified when `port` is non-numeric}
- {set: {spec: {policyTypes: [Sideways]}}, want: "spec.policyTypes[0]: Unsupported value", text: 'supported values: "Egress", "Ingress"'}
- {set: {spec: {policyTypes: [Ingress, Egress, Ingress]}}, want: "spec.policyTypes: Invalid value", text: may not specify more than two policyTypes}
---
base: {apiVersion: networking.k8s.io/v1, kind: ServiceCIDR, metadata: {name: more}, spec: {cidrs: [192.0.2.0/24]}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {namespace: x}}, want: "metadata.namespace: Forbidden"}
- {set: {spec: {cidrs: []}}, want: "spec.cidrs: Required value", text: at least one CIDR required}
- {set: {spec: {cidrs: [192.0.2.0/25, "2001:db8::/96", 192.0.2.128/25]}}, want: "spec.cidrs: Invalid value", text: may only hold up to 2 values}
- {set: {spec: {cidrs: [192.0.2.0/25, 192.0.2.128/25]}}, want: "spec.cidrs: Invalid value", text: may specify no more than one IP for each IP family}
- {set: {spec: {cidrs: ["2001:db8::/96", "2001:db8:1::/96"]}}, want: "spec.cidrs: Invalid value"}
- {set: {spec: {cidrs: [192.0.2.0]}}, want: "spec.cidrs[0]: Invalid value"}
- {set: {spec: {cidrs: [192.0.2.1/24]}}, want: "spec.cidrs[0]: Invalid value"}
- {set: {spec: {cidrs: [x]}}, want: "spec.cidrs[0]: Invalid value"}
- {update: true, set: {spec: {cidrs: [198.51.100.0/24]}}, want: "spec.cidrs: Invalid value", text: field is immutable}
- {update: true, set: {spec: {cidrs: [198.51.100.0/24, "2001:db8::/96"]}}, want: "spec.cidrs[0]: Invalid value", text: field is immutable}
- {status: true, set: {status: {conditions: [{type: Ready, status: Maybe, reason: R, message: "", lastTransitionTime: "2026-01-02T02:00:00Z"}]}}, want: ""}

base: {apiVersion: rbac.authorization.k8s.io/v1, kind: Role, metadata: {name: r, namespace: shop}, rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]}
bad:
- {set: {metadata: {name: a/b}}, want: "metadata.name: Invalid value", text: "may not contain '/'"}
- {set: {metadata: {name: a%b}}, want: "metadata.name: Invalid value", text: "may not contain '%'"}
- {set: {metadata: {name: ".."}}, want: "metadata.name: Invalid value", text: "may not be '..'"}
- {set: {metadata: {name: ""}}, want: "metadata.name: Required value"}
- {set: {metadata: {labels: {"a b": c}}}, want: "metadata.labels: Invalid value"}
- {set: {rules: [{apiGroups: [""], resources: [pods]}]}, want: "rules[0].verbs: Required value", text: verbs must contain at least one value}
- {set: {rules: [{resources: [pods], verbs: [get]}]}, want: "rules[0].apiGroups: Required value", text: resource rules must supply at least one api group}
- {set: {rules: [{apiGroups: [""], verbs: [get]}]}, want: "rules[0].resources: Required value", text: resource rules must supply at least one resource}
- {set: {rules: [{nonResourceURLs: [/x], verbs: [get]}]}, want: "rules[0].nonResourceURLs: Invalid value", text: namespaced rules cannot apply to non-resource URLs}
- {set: {rules: [{}]}, want: "rules[0].verbs: Required value; rules[0].apiGroups: Required value; rules[0].resources: Required value"}
- {set: {rules: [{apiGroups: [""], resources: [pods], verbs: [get]}, {apiGroups: [""], resources: [pods]}]}, want: "rules[1].verbs: Required value"}
---
base: {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: r}, rules: [{apiGroups: [""], resources: [pods], verbs: [get]}]}
bad:
- {set: {metadata: {name: a/b}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {name: "."}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {namespace: x}}, want: "metadata.namespace: Forbidden", text: not allowed on this type}
- {set: {rules: [{apiGroups: [""], resources: [pods]}]}, want: "rules[0].verbs: Required value"}
- {set: {rules: [{resources: [pods], verbs: [get]}]}, want: "rules[0].apiGroups: Required value"}
- {set: {rules: [{apiGroups: [""], verbs: [get]}]}, want: "rules[0].resources: Required value"}
- {set: {rules: [{nonResourceURLs: [/x], resources: [pods], apiGroups: [""], verbs: [get]}]}, want: "rules[0].nonResourceURLs: Invalid value", text: rules cannot apply to both regular resources and non-resource URLs}
- {set: {rules: [{nonResourceURLs: [/x], resourceNames: [a], verbs: [get]}]}, want: "rules[0].nonResourceURLs: Invalid value"}
- {set: {rules: [{nonResourceURLs: [/x]}]}, want: "rules[0].verbs: Required value"}
- {set: {aggregationRule: {}}, want: "aggregationRule.clusterRoleSelectors: Required value", text: at least one clusterRoleSelector required if aggregationRule is non-nil}
- {set: {aggregationRule: {clusterRoleSelectors: [{matchLabels: {"a b": c}}]}}, want: "aggregationRule.clusterRoleSelectors[0].matchLabels: Invalid value"}
- {set: {aggregationRule: {clusterRoleSelectors: [{matchExpressions: [{key: a, operator: Near}]}]}}, want: "aggregationRule.clusterRoleSelectors[0].matchExpressions[0].operator: Invalid value"}
---
base: {apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding, metadata: {name: r, namespace: shop}, roleRef: {kind: Role, name: r}, subjects: [{kind: User, name: ann}]}
bad:
- {set: {metadata: {name: a/b}}, want: "metadata.name: Invalid value"}
- {set: {roleRef: {apiGroup: example.com}}, want: "roleRef.apiGroup: Unsupported value", text: 'supported values: "rbac.authorization.k8s.io"'}
- {set: {roleRef: {kind: Pod}}, want: "roleRef.kind: Unsupported value", text: 'supported values: "Role", "ClusterRole"'}
- {set: {roleRef: {name: ""}}, want: "roleRef.name: Required value"}
- {set: {roleRef: {name: a/b}}, want: "roleRef.name: Invalid value"}
- {set: {subjects: [{kind: User}]}, want: "subjects[0].name: Required value"}
- {set: {subjects: [{kind: Pod, name: x}]}, want: "subjects[0].kind: Unsupported value", text: 'supported values: "ServiceAccount", "User", "Group"'}
- {set: {subjects: [{kind: User, name: x, apiGroup: v1}]}, want: "subjects[0].apiGroup: Unsupported value"}
- {set: {subjects: [{kind: Group, name: x, apiGroup: v1}]}, want: "subjects[0].apiGroup: Unsupported value"}
- {set: {subjects: [{kind: ServiceAccount, name: A_b}]}, want: "subjects[0].name: Invalid value", text: a lowercase RFC 1123 subdomain must consist of}
- {set: {subjects: [{kind: ServiceAccount, name: a, apiGroup: rbac.authorization.k8s.io}]}, want: "subjects[0].apiGroup: Unsupported value"}
- {set: {roleRef: {name: other}}, update: true, want: "roleRef: Invalid value", text: cannot change roleRef}
---
base: {apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRoleBinding, metadata: {name: r}, roleRef: {kind: ClusterRole, name: r}, subjects: [{kind: User, name: ann}]}
bad:
- {set: {metadata: {name: a/b}}, want: "metadata.name: Invalid value"}
- {set: {roleRef: {apiGroup: example.com}}, want: "roleRef.apiGroup: Unsupported value"}
- {set: {roleRef: {kind: Role}}, want: "roleRef.kind: Unsupported value", text: 'supported values: "ClusterRole"'}
- {set: {roleRef: null}, want: "roleRef.kind: Unsupported value; roleRef.name: Required value"}
- {set: {roleRef: {name: ""}}, want: "roleRef.name: Required value"}
- {set: {roleRef: {name: "."}}, want: "roleRef.name: Invalid value"}
- {set: {subjects: [{kind: Group}]}, want: "subjects[0].name: Required value"}
- {set: {subjects: [{name: x}]}, want: "subjects[0].kind: Unsupported value"}
- {set: {subjects: [{kind: ServiceAccount, name: a}]}, want: "subjects[0].namespace: Required value"}
- {set: {subjects: [{kind: ServiceAccount, name: a/b, namespace: x}]}, want: "subjects[0].name: Invalid value"}
- {set: {subjects: [{kind: Group, name: x, apiGroup: apps}]}, want: "subjects[0].apiGroup: Unsupported value"}
- {set: {roleRef: {name: other}}, update: true, want: "roleRef: Invalid value", text: cannot change roleRef}

apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: "reader:pods", namespace: shop, creationTimestamp: "2026-01-02T02:00:00Z"}
rules: [{apiGroups: [""], resources: [pods, pods/log], verbs: [get, list, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: readers, namespace: shop, creationTimestamp: "2026-01-02T02:00:00Z"}
roleRef: {kind: Role, name: "reader:pods"}
subjects:
- {kind: User, name: ann}
- {kind: User, name: bob}
- {kind: Group, name: painters}
- {kind: ServiceAccount, name: builder, namespace: shop}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: "example:all", creationTimestamp: "2026-01-02T02:00:00Z"}
aggregationRule: {clusterRoleSelectors: [{matchLabels: {example.com/part: all}}]}
rules: [{nonResourceURLs: ["/healthz"], verbs: [get]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: "example:all", creationTimestamp: "2026-01-02T02:00:00Z"}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: "example:all"}
subjects: [{kind: Group, name: painters}, {kind: ServiceAccount, name: default, namespace: shop}]

# Limits for a namespace whose users you do not trust. Adjust the amounts, and apply them before you grant access:
#
#   wherry label namespace shop pod-security.kubernetes.io/enforce=restricted
#   wherry -n shop apply -f tenant.yaml
#
# Add a count for each custom resource that the users may create, and requests.NAME for each device, such as a GPU.
# A hostile user can still exceed the quota of memory: see docs/reference/security.md.
apiVersion: v1
kind: ResourceQuota
metadata: {name: tenant}
spec:
  hard:
    limits.cpu: "4"
    requests.cpu: "1"
    limits.memory: 2Gi
    limits.ephemeral-storage: 10Gi
    hugepages-2Mi: "0"
    hugepages-1Gi: "0"
    requests.storage: 20Gi
    wherry.dev/object-memory: 32Mi # of controld, for objects above 64 KiB
    services.loadbalancers: "0"
    services.nodeports: "0"
    count/pods: "20"
    count/configmaps: "20"
    count/persistentvolumeclaims: "10"
    count/replicationcontrollers: "0"
    count/secrets: "30"
    count/serviceaccounts: "10"
    count/services: "10"
    count/controllerrevisions.apps: "60"
    count/daemonsets.apps: "0"
    count/deployments.apps: "10"
    count/replicasets.apps: "120"
    count/statefulsets.apps: "5"
    count/horizontalpodautoscalers.autoscaling: "10"
    count/cronjobs.batch: "5"
    count/jobs.batch: "30"
    count/podcertificaterequests.certificates.k8s.io: "20"
    count/leases.coordination.k8s.io: "10"
    count/ingresses.networking.k8s.io: "10"
    count/networkpolicies.networking.k8s.io: "10"
    count/poddisruptionbudgets.policy: "10"
    count/rolebindings.rbac.authorization.k8s.io: "10"
    count/roles.rbac.authorization.k8s.io: "10"
    count/resourceclaims.resource.k8s.io: "0"
    count/resourceclaimtemplates.resource.k8s.io: "0"
    count/volumesnapshots.snapshot.storage.k8s.io: "20"
    count/backendtlspolicies.gateway.networking.k8s.io: "10"
    count/grpcroutes.gateway.networking.k8s.io: "10"
    count/httproutes.gateway.networking.k8s.io: "10"
    count/listenersets.gateway.networking.k8s.io: "2"
    count/referencegrants.gateway.networking.k8s.io: "10"
    count/tcproutes.gateway.networking.k8s.io: "10"
    count/tlsroutes.gateway.networking.k8s.io: "10"
    count/udproutes.gateway.networking.k8s.io: "0"
---
# A pod with a priority class preempts the pods of other namespaces. If you have a default class, use NotIn with its name.
apiVersion: v1
kind: ResourceQuota
metadata: {name: no-priority}
spec:
  hard: {pods: "0"}
  scopeSelector: {matchExpressions: [{scopeName: PriorityClass, operator: Exists}]}
---
# A pod with an anti-affinity to other namespaces keeps their pods off its node.
apiVersion: v1
kind: ResourceQuota
metadata: {name: no-affinity-to-others}
spec:
  hard: {pods: "0"}
  scopes: [CrossNamespacePodAffinity]
---
apiVersion: v1
kind: LimitRange
metadata: {name: tenant}
spec:
  limits:
  - type: Container
    min: {ephemeral-storage: 1Mi} # a limit of 0 means no limit
    default: {cpu: 500m, memory: 256Mi, ephemeral-storage: 1Gi}
    defaultRequest: {cpu: 50m, memory: 64Mi, ephemeral-storage: 100Mi}

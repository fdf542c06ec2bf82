# Allows only claims that one pod uses at a time, in the namespaces with the label claims=one-pod:
#
#   wherry apply -f one-pod-claims.yaml
#   wherry label namespace shop claims=one-pod
#
# Two pods that share a claim can pass open files to each other through a socket. The memory behind such a file outlives the pod
# that it was charged to, so a hostile user can exceed every quota of memory, as in Kubernetes.
#
# The policy does not affect existing claims. A Deployment with such a claim needs `strategy: {type: Recreate}`.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: one-pod-claims}
spec:
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [persistentvolumeclaims]}
  validations:
  - expression: object.spec.accessModes == ['ReadWriteOncePod']
    message: "pods of this namespace cannot share a claim; set spec.accessModes to [ReadWriteOncePod]"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: one-pod-claims}
spec:
  policyName: one-pod-claims
  validationActions: [Deny]
  matchResources:
    namespaceSelector: {matchLabels: {claims: one-pod}}

apiVersion: certificates.k8s.io/v1
kind: CertificateSigningRequest
metadata: {name: ann, creationTimestamp: "2026-01-02T02:00:00Z"}
spec:
  request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlISE1IQUNBUUF3RGpFTU1Bb0dBMVVFQXd3RFlXNXVNRmt3RXdZSEtvWkl6ajBDQVFZSUtvWkl6ajBEQVFjRApRZ0FFaXhpTE5mbXFlRFNMU1FudkU1b1JHd0VUSFowT0ZBeUFZcWJDUlZqM3lFeWVCczhtWWY4WnZXbHBUc2hFCjJTbW5nRU5BZUhERko4SmFmbllwNTV4NHo2QUFNQW9HQ0NxR1NNNDlCQU1DQTBjQU1FUUNJSEVWYUFmV3NxUzcKT2VxaVFCdVJwbDR0dDRzeHNEUmhvYWMxUzYxLzBzSlNBaUJBcFVDaEhMWUw4di9tTGcvdGRFc3Rsb2tGeitwQgpicHNNM1dnaTF2aEE1Zz09Ci0tLS0tRU5EIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQo=
  signerName: kubernetes.io/kube-apiserver-client
  expirationSeconds: 86400
  usages: [client auth]
  username: bob
status: {conditions: [{type: Approved, status: "True", reason: ok, lastUpdateTime: "2026-01-02T02:00:00Z", lastTransitionTime: "2026-01-02T02:00:00Z"}]}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata: {name: guard, creationTimestamp: "2026-01-02T02:00:00Z"}
webhooks:
- name: guard.example.com
  clientConfig: {service: {namespace: shop, name: guard, path: /check}, caBundle: Q0E=}
  rules: [{operations: [CREATE], apiGroups: [example.com], apiVersions: [v1], resources: [brushes]}]
  sideEffects: None
  admissionReviewVersions: [v1]
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata: {name: paint, creationTimestamp: "2026-01-02T02:00:00Z"}
webhooks:
- name: paint.example.com
  clientConfig: {url: "https://paint.example.com/x"}
  rules: [{operations: ["*"], apiGroups: [example.com], apiVersions: [v1], resources: [brushes], scope: Namespaced}]
  sideEffects: None
  admissionReviewVersions: [v1]
  matchConditions: [{name: not-root, expression: "request.userInfo.username != 'root'"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: few, creationTimestamp: "2026-01-02T02:00:00Z"}
spec:
  paramKind: {apiVersion: v1, kind: ConfigMap}
  matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [example.com], apiVersions: [v1], resources: [brushes]}]}
  variables: [{name: many, expression: object.spec.replicas}]
  validations: [{expression: "variables.many < 5", message: too many, reason: Invalid}]
  auditAnnotations: [{key: replicas, valueExpression: "string(variables.many)"}]
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata: {name: few, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {policyName: few, validationActions: [Deny, Audit], paramRef: {name: limits, namespace: shop, parameterNotFoundAction: Deny}}
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicy
metadata: {name: blue, creationTimestamp: "2026-01-02T02:00:00Z"}
spec:
  matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [example.com], apiVersions: [v1], resources: [brushes]}]}
  mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{}"}}]
  reinvocationPolicy: Never
---
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingAdmissionPolicyBinding
metadata: {name: blue, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {policyName: blue}
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicy
metadata: {name: red, creationTimestamp: "2026-01-02T02:00:00Z"}
spec:
  matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [example.com], apiVersions: [v1], resources: [brushes]}]}
  mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{}"}}]
  reinvocationPolicy: Never
---
apiVersion: admissionregistration.k8s.io/v1beta1
kind: MutatingAdmissionPolicyBinding
metadata: {name: red, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {policyName: red}
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: brushes.example.com, creationTimestamp: "2026-01-02T02:00:00Z"}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: brushes, kind: Brush, shortNames: [br]}
  versions:
  - name: v1
    served: true
    storage: true
    schema: {openAPIV3Schema: {type: object, properties: {spec: {type: object, properties: {width: {type: integer, default: 3}, any: {x-kubernetes-preserve-unknown-fields: true}}}}}}
    subresources: {status: {}, scale: {specReplicasPath: .spec.n, statusReplicasPath: .status.n}}
    additionalPrinterColumns: [{name: Width, type: integer, jsonPath: .spec.width}]
---
apiVersion: apiregistration.k8s.io/v1
kind: APIService
metadata: {name: v1beta1.example.com, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {group: example.com, version: v1beta1, groupPriorityMinimum: 100, versionPriority: 100, service: {namespace: shop, name: api}, insecureSkipTLSVerify: true}
status: {conditions: [{type: Available, status: "False", reason: ServiceNotFound, message: not present, lastTransitionTime: "2026-01-02T02:00:00Z"}]}
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: FlowSchema
metadata: {name: shop, creationTimestamp: "2026-01-02T02:00:00Z"}
spec:
  priorityLevelConfiguration: {name: shop}
  distinguisherMethod: {type: ByUser}
  rules:
  - subjects: [{kind: Group, group: {name: painters}}, {kind: ServiceAccount, serviceAccount: {namespace: shop, name: "*"}}]
    resourceRules: [{verbs: ["*"], apiGroups: ["*"], resources: ["*"], namespaces: ["*"], clusterScope: true}]
    nonResourceRules: [{verbs: [get], nonResourceURLs: [/healthz]}]
---
apiVersion: flowcontrol.apiserver.k8s.io/v1
kind: PriorityLevelConfiguration
metadata: {name: shop, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {type: Limited, limited: {limitResponse: {type: Queue, queuing: {}}}}
---
apiVersion: resource.k8s.io/v1
kind: DeviceClass
metadata: {name: gpu, creationTimestamp: "2026-01-02T02:00:00Z"}
spec:
  selectors: [{cel: {expression: "device.driver == 'gpu.example.com'"}}]
  config: [{opaque: {driver: gpu.example.com, parameters: {a: 1}}}]
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaim
metadata: {name: mine, namespace: shop, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {devices: {requests: [{name: one, exactly: {deviceClassName: gpu}}, {name: two, firstAvailable: [{name: big, deviceClassName: gpu, count: 2}]}], constraints: [{requests: [one], matchAttribute: gpu.example.com/model}]}}
status: {allocation: {devices: {results: [{request: one, driver: gpu.example.com, pool: n1, device: d0}]}}, reservedFor: [{resource: pods, name: web, uid: "1"}]}
---
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: each, namespace: shop, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {spec: {devices: {requests: [{name: one, exactly: {deviceClassName: gpu, allocationMode: All}}]}}}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: n1-gpu, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {driver: gpu.example.com, nodeName: n1, pool: {name: n1, generation: 1, resourceSliceCount: 1}, devices: [{name: d0, attributes: {model: {string: x}}, capacity: {memory: {value: 8Gi}}, taints: [{key: a, effect: NoSchedule, timeAdded: "2026-01-02T02:00:00Z"}]}]}
---
apiVersion: resource.k8s.io/v1
kind: DeviceTaintRule
metadata: {name: repair, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {deviceSelector: {driver: gpu.example.com, pool: n1, device: d0}, taint: {key: example.com/broken, value: fan, effect: NoSchedule, timeAdded: "2026-01-02T02:30:00Z"}}
---
apiVersion: certificates.k8s.io/v1
kind: ClusterTrustBundle
metadata: {name: roots, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {trustBundle: "-----BEGIN CERTIFICATE-----\nMIH8MIGvoAMCAQICAQEwBQYDK2VwMA0xCzAJBgNVBAMMAmNhMCAXDTI2MTIyNjE1\nMDczMloYDzIxMjYxMjAyMTUwNzMyWjANMQswCQYDVQQDDAJjYTAqMAUGAytlcAMh\nAKJk74rJYp9cGCDdzzo9R6uOUX/gqYagHowGesC8KiZkozIwMDAPBgNVHRMBAf8E\nBTADAQH/MB0GA1UdDgQWBBTbZntrbb1fJguPPcPWnJLwX67ZzjAFBgMrZXADQQB7\nwgEQrS/CKKSz5QQGtazl+DG57L/PNwi6tWaBvELQkVo11ZUANP/vgnwEMp4FAqUR\n9mvYQHJ/OFL9Y8RMO/wP\n-----END CERTIFICATE-----\n"}
---
apiVersion: certificates.k8s.io/v1
kind: PodCertificateRequest
metadata: {name: req-1, namespace: shop, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {signerName: example.com/pods, podName: web, podUID: "1", serviceAccountName: default, serviceAccountUID: "2", nodeName: n1, nodeUID: "3", stubPKCS10Request: "MH8wMwIBADAAMCowBQYDK2VwAyEAomTvislin1wYIN3POj1Hq45Rf+CphqAejAZ6wLwqJmSgADAFBgMrZXADQQDIzg4aldVmacc7zu9jgz/o6iow92IR8K+hTPfwPWG8CpabuVGhar4xlRm4vNd03sNoSvjPPyWzb5taI4oCzSAC", unverifiedUserAnnotations: {example.com/role: web}}
status: {conditions: [{type: Denied, status: "True", reason: Test, message: "", lastTransitionTime: "2026-01-02T02:00:00Z"}]}
---
apiVersion: storagemigration.k8s.io/v1
kind: StorageVersionMigration
metadata: {name: brushes, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {resource: {group: example.com, resource: brushes}}
status: {resourceVersion: "7", conditions: [{type: Running, status: "False", reason: Test, message: "", lastTransitionTime: "2026-01-02T02:00:00Z"}, {type: Succeeded, status: "True", reason: Test, message: "", lastTransitionTime: "2026-01-02T02:00:00Z"}]}

base: {apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, metadata: {name: ann}, spec: {request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlISE1IQUNBUUF3RGpFTU1Bb0dBMVVFQXd3RFlXNXVNRmt3RXdZSEtvWkl6ajBDQVFZSUtvWkl6ajBEQVFjRApRZ0FFaXhpTE5mbXFlRFNMU1FudkU1b1JHd0VUSFowT0ZBeUFZcWJDUlZqM3lFeWVCczhtWWY4WnZXbHBUc2hFCjJTbW5nRU5BZUhERko4SmFmbllwNTV4NHo2QUFNQW9HQ0NxR1NNNDlCQU1DQTBjQU1FUUNJSEVWYUFmV3NxUzcKT2VxaVFCdVJwbDR0dDRzeHNEUmhvYWMxUzYxLzBzSlNBaUJBcFVDaEhMWUw4di9tTGcvdGRFc3Rsb2tGeitwQgpicHNNM1dnaTF2aEE1Zz09Ci0tLS0tRU5EIENFUlRJRklDQVRFIFJFUVVFU1QtLS0tLQo=, signerName: example.com/users, usages: [client auth]}}
bad:
- {set: {metadata: {name: a/b}}, want: "metadata.name: Invalid value"}
- {set: {spec: {request: Q0E=}}, want: "spec.request: Invalid value", text: PEM block type must be CERTIFICATE REQUEST}
- {set: {spec: {request: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURSBSRVFVRVNULS0tLS0KTUlISE1IQUNBUUF3RGpFTU1Bb0dBMVVFQXd3RFlXNXVNRmt3RXdZSEtvWkl6ajBDQVFZSUtvWkl6ajBEQVFjRFFnQUVpeGlMTmZtcWVEU0xTUW52RTVvUkd3RVRIWjBPRkF5QVlxYkNSVmozeUV5ZUJzOG1ZZjhadldscFRzaEUyU21uZ0VOQWVIREZKOEphZm5ZcDU1eDR6NkFBTUFvR0NDcUdTTTQ5QkFNQ0EwY0FNRVFDSUhFVmFBZldzcVM3T2VxaVFCdVJwbDR0dDRzeHNEUmhvYWMxUzYxLzBzSlNBaUJBcFVDaEhMWUw4di9tTGcvdGRFc3Rsb2tGeitwQmJwc00zV2dpMXZoQTV3PT0KLS0tLS1FTkQgQ0VSVElGSUNBVEUgUkVRVUVTVC0tLS0tCg==}}, want: "spec.request: Invalid value", text: "x509: ECDSA verification failure"}
- {set: {spec: {usages: []}}, want: "spec.usages: Required value"}
- {set: {spec: {usages: [painting]}}, want: "spec.usages[0]: Unsupported value"}
- {set: {spec: {usages: [client auth, client auth]}}, want: "spec.usages[1]: Duplicate value"}
- {set: {spec: {signerName: ""}}, want: "spec.signerName: Required value"}
- {set: {spec: {signerName: users}}, want: "spec.signerName: Invalid value", text: must be a fully qualified domain and path of the form 'example.com/signer-name'}
- {set: {spec: {signerName: example/users}}, want: "spec.signerName: Invalid value", text: should be a domain with at least two segments separated by dots}
- {set: {spec: {signerName: A_b.com/users}}, want: "spec.signerName: Invalid value"}
- {set: {spec: {signerName: kubernetes.io/legacy-unknown}}, want: "spec.signerName: Invalid value", text: the legacy signerName is not allowed via this API version}
- {set: {spec: {expirationSeconds: 60}}, want: "spec.expirationSeconds: Invalid value", text: may not specify a duration less than 600 seconds (10 minutes)}
- {status: true, set: {status: {certificate: Q0E=}}, want: "status.certificate: Invalid value"}
- {status: true, set: {status: {conditions: [{type: Failed, status: "False"}]}}, want: "status.conditions[0].status: Unsupported value"}
- {status: true, set: {status: {conditions: [{type: Mine, status: ""}]}}, want: "status.conditions[0].status: Required value"}
- {status: true, set: {status: {conditions: [{type: Approved, status: "True"}]}}, want: "status.conditions: Forbidden", text: /approval}
- {status: true, was: {status: {conditions: [{type: Failed, status: "True"}]}}, set: {status: {conditions: null}}, want: "status.conditions: Forbidden", text: may not remove}
- {status: true, was: {status: {certificate: LS0tLS1CRUdJTiBDRVJUSUZJQ0FURS0tLS0tCk1JSDhNSUd2b0FNQ0FRSUNBUUV3QlFZREsyVndNQTB4Q3pBSkJnTlZCQU1NQW1OaE1DQVhEVEkyTVRJeU5qRTEKTURjek1sb1lEekl4TWpZeE1qQXlNVFV3TnpNeVdqQU5NUXN3Q1FZRFZRUUREQUpqWVRBcU1BVUdBeXRsY0FNaApBS0prNzRySllwOWNHQ0RkenpvOVI2dU9VWC9ncVlhZ0hvd0dlc0M4S2laa296SXdNREFQQmdOVkhSTUJBZjhFCkJUQURBUUgvTUIwR0ExVWREZ1FXQkJUYlpudHJiYjFmSmd1UFBjUFduSkx3WDY3WnpqQUZCZ01yWlhBRFFRQjcKd2dFUXJTL0NLS1N6NVFRR3RhemwrREc1N0wvUE53aTZ0V2FCdkVMUWtWbzExWlVBTlAvdmdud0VNcDRGQXFVUgo5bXZZUUhKL09GTDlZOFJNTy93UAotLS0tLUVORCBDRVJUSUZJQ0FURS0tLS0tCg==}}, set: {status: {certificate: null}}, want: "status.certificate: Forbidden"}
---
base: {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration, metadata: {name: guard}, webhooks: [{name: a.example.com, clientConfig: {url: "https://a.example.com"}, sideEffects: None, admissionReviewVersions: [v1]}]}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {webhooks: [{name: guard, clientConfig: {url: "https://a.example.com"}, sideEffects: None, admissionReviewVersions: [v1]}]}, want: "webhooks[0].name: Invalid value", text: should be a domain with at least three segments separated by dots}
- {set: {webhooks: [{name: "", clientConfig: {url: "https://a.example.com"}, sideEffects: None, admissionReviewVersions: [v1]}]}, want: "webhooks[0].name: Required value"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {}, sideEffects: None, admissionReviewVersions: [v1]}]}, want: "webhooks[0].clientConfig: Required value", text: exactly one of url or service is required}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "http://x"}, sideEffects: None, admissionReviewVersions: [v1]}]}, want: "webhooks[0].clientConfig.url: Invalid value", text: "'https' is the only allowed URL scheme; desired format: https://host[/path]"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://u:p@x"}, sideEffects: None, admissionReviewVersions: [v1]}]}, want: "webhooks[0].clientConfig.url: Invalid value", text: user information is not permitted in the URL}
- {set: {webhooks: [{name: a.example.com, clientConfig: {service: {namespace: "", name: ""}}, sideEffects: None, admissionReviewVersions: [v1]}]}, want: "webhooks[0].clientConfig.service.name: Required value; webhooks[0].clientConfig.service.namespace: Required value"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {service: {namespace: "n", name: s, path: x}}, sideEffects: None, admissionReviewVersions: [v1]}]}, want: "webhooks[0].clientConfig.service.path: Invalid value; webhooks[0].clientConfig.service.path: Invalid value", text: must start with a '/'}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, admissionReviewVersions: [v1]}]}, want: "webhooks[0].sideEffects: Required value", text: "must specify one of None, NoneOnDryRun"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: Some, admissionReviewVersions: [v1]}]}, want: "webhooks[0].sideEffects: Unsupported value", text: 'supported values: "None", "NoneOnDryRun"'}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: []}]}, want: "webhooks[0].admissionReviewVersions: Required value", text: "must specify one of v1, v1beta1"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v7]}]}, want: "webhooks[0].admissionReviewVersions: Invalid value", text: "must include at least one of v1, v1beta1"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v1], timeoutSeconds: 31}]}, want: "webhooks[0].timeoutSeconds: Invalid value", text: the timeout value must be between 1 and 30 seconds}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v1], failurePolicy: Cry}]}, want: "webhooks[0].failurePolicy: Unsupported value", text: 'supported values: "Fail", "Ignore"'}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v1], matchPolicy: Near}]}, want: "webhooks[0].matchPolicy: Unsupported value"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v1], rules: [{}]}]}, want: "webhooks[0].rules[0].operations: Required value; webhooks[0].rules[0].apiGroups: Required value; webhooks[0].rules[0].apiVersions: Required value; webhooks[0].rules[0].resources: Required value"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v1], rules: [{operations: ["*", CREATE], apiGroups: ["*", a], apiVersions: ["*", v1], resources: ["*", pods]}]}]}, want: "webhooks[0].rules[0].operations: Invalid value; webhooks[0].rules[0].apiGroups: Invalid value; webhooks[0].rules[0].apiVersions: Invalid value; webhooks[0].rules[0].resources: Invalid value"}
---
base: {apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration, metadata: {name: paint}, webhooks: [{name: a.example.com, clientConfig: {url: "https://a.example.com"}, sideEffects: None, admissionReviewVersions: [v1]}]}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v1], reinvocationPolicy: Often}]}, want: "webhooks[0].reinvocationPolicy: Unsupported value", text: 'supported values: "IfNeeded", "Never"'}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v1]}, {name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v1]}]}, want: "webhooks[1].name: Duplicate value"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x?a=b#c"}, sideEffects: None, admissionReviewVersions: [v1]}]}, want: "webhooks[0].clientConfig.url: Invalid value; webhooks[0].clientConfig.url: Invalid value"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v1, v1]}]}, want: "webhooks[0].admissionReviewVersions[1]: Invalid value", text: duplicate version}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v1], rules: [{operations: [READ], apiGroups: [a], apiVersions: [v1], resources: [pods]}]}]}, want: "webhooks[0].rules[0].operations[0]: Unsupported value"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v1], rules: [{operations: [CREATE], apiGroups: [a], apiVersions: [v1], resources: [pods], scope: Galaxy}]}]}, want: "webhooks[0].rules[0].scope: Unsupported value"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v1], rules: [{operations: [CREATE], apiGroups: [a], apiVersions: [""], resources: [pods/*, pods/log]}]}]}, want: "webhooks[0].rules[0].apiVersions[0]: Required value; webhooks[0].rules[0].resources[1]: Invalid value", text: "if 'pods/*' is present, must not specify pods/log"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v1], objectSelector: {matchLabels: {"a b": c}}}]}, want: "webhooks[0].objectSelector.matchLabels: Invalid value"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v1], matchConditions: [{name: "", expression: ""}]}]}, want: "webhooks[0].matchConditions[0].expression: Required value; webhooks[0].matchConditions[0].name: Required value"}
- {set: {webhooks: [{name: a.example.com, clientConfig: {url: "https://x"}, sideEffects: None, admissionReviewVersions: [v1], matchConditions: [{name: a, expression: "true"}, {name: a, expression: "true"}]}]}, want: "webhooks[0].matchConditions[1].name: Duplicate value"}
---
base: {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicy, metadata: {name: few}, spec: {matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [apps], apiVersions: [v1], resources: [deployments]}]}, validations: [{expression: "true"}]}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {spec: {failurePolicy: Cry}}, want: "spec.failurePolicy: Unsupported value"}
- {set: {spec: {matchConstraints: null}}, want: "spec.matchConstraints: Required value"}
- {set: {spec: {matchConstraints: {resourceRules: null}}}, want: "spec.matchConstraints.resourceRules: Required value"}
- {set: {spec: {matchConstraints: {matchPolicy: Near}}}, want: "spec.matchConstraints.matchPolicy: Unsupported value"}
- {set: {spec: {validations: null}}, want: "spec.validations: Required value; spec.auditAnnotations: Required value", text: validations or auditAnnotations must contain at least one item}
- {set: {spec: {validations: [{expression: " "}]}}, want: "spec.validations[0].expression: Required value", text: expression is not specified}
- {set: {spec: {validations: [{expression: "true", message: " "}]}}, want: "spec.validations[0].message: Invalid value", text: message must be non-empty if specified}
- {set: {spec: {validations: [{expression: "true", message: "a\nb"}]}}, want: "spec.validations[0].message: Invalid value", text: message must not contain line breaks}
- {set: {spec: {validations: [{expression: "true", reason: Why}]}}, want: "spec.validations[0].reason: Unsupported value"}
- {set: {spec: {paramKind: {apiVersion: "", kind: ""}}}, want: "spec.paramKind.apiVersion: Required value; spec.paramKind.kind: Required value"}
- {set: {spec: {variables: [{name: a-b, expression: ""}]}}, want: "spec.variables[0].name: Invalid value; spec.variables[0].expression: Required value"}
- {set: {spec: {auditAnnotations: [{key: "a b", valueExpression: ""}]}}, want: "spec.auditAnnotations[0].key: Invalid value; spec.auditAnnotations[0].valueExpression: Required value"}
- {set: {metadata: {finalizers: [f]}, spec: {validations: [{expression: "true &&\ntrue"}]}}, want: ""}
- {set: {spec: {variables: [{name: namespace, expression: "1"}]}}, want: "spec.variables[0].name: Invalid value"}
- {set: {spec: {validations: [{expression: "true", reason: Unauthorized}]}}, want: "spec.validations[0].reason: Unsupported value"}
- {status: true, set: {status: {typeChecking: {expressionWarnings: [{fieldRef: "spec.a["}]}}}, want: "status.typeChecking.expressionWarnings[0].warning: Required value; status.typeChecking.expressionWarnings[0].fieldRef: Invalid value"}
---
base: {apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingAdmissionPolicyBinding, metadata: {name: few}, spec: {policyName: few, validationActions: [Deny]}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {spec: {policyName: ""}}, want: "spec.policyName: Required value"}
- {set: {spec: {policyName: A_b}}, want: "spec.policyName: Invalid value"}
- {set: {spec: {validationActions: []}}, want: "spec.validationActions: Required value", text: at least one validation action is required}
- {set: {spec: {validationActions: [Cry]}}, want: "spec.validationActions[0]: Unsupported value", text: 'supported values: "Audit", "Deny", "Warn"'}
- {set: {spec: {validationActions: [Deny, Deny]}}, want: "spec.validationActions[1]: Duplicate value"}
- {set: {spec: {validationActions: [Deny, Warn]}}, want: "spec.validationActions: Invalid value", text: must not contain both Deny and Warn}
- {set: {spec: {paramRef: {parameterNotFoundAction: Allow}}}, want: "spec.paramRef: Required value", text: one of name or selector must be specified}
- {set: {spec: {paramRef: {name: a}}}, want: "spec.paramRef.parameterNotFoundAction: Required value"}
- {set: {spec: {paramRef: {name: a, parameterNotFoundAction: Cry}}}, want: "spec.paramRef.parameterNotFoundAction: Unsupported value"}
- {set: {spec: {paramRef: {name: a, selector: {}, parameterNotFoundAction: Deny}}}, want: "spec.paramRef.name: Forbidden; spec.paramRef.selector: Forbidden", text: name and selector are mutually exclusive}
- {set: {spec: {matchResources: {resourceRules: [{}]}}}, want: "spec.matchResources.resourceRules[0].operations: Required value; spec.matchResources.resourceRules[0].apiGroups: Required value; spec.matchResources.resourceRules[0].apiVersions: Required value; spec.matchResources.resourceRules[0].resources: Required value"}
---
base: {apiVersion: admissionregistration.k8s.io/v1, kind: MutatingAdmissionPolicy, metadata: {name: blue}, spec: {reinvocationPolicy: Never, matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods]}]}, mutations: [{patchType: JSONPatch, jsonPatch: {expression: "[JSONPatch{op: 'remove', path: '/spec'}]"}}]}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {spec: {failurePolicy: Cry}}, want: "spec.failurePolicy: Unsupported value"}
- {set: {spec: {matchConstraints: null}}, want: "spec.matchConstraints: Required value"}
- {set: {spec: {mutations: null}}, want: "spec.mutations: Required value", text: mutations must contain at least one item}
- {set: {spec: {mutations: [{}]}}, want: "spec.mutations[0].patchType: Required value"}
- {set: {spec: {mutations: [{patchType: Brush}]}}, want: "spec.mutations[0].patchType: Unsupported value", text: 'supported values: "ApplyConfiguration", "JSONPatch"'}
- {set: {spec: {mutations: [{patchType: JSONPatch}]}}, want: "spec.mutations[0].jsonPatch: Required value"}
- {set: {spec: {mutations: [{patchType: JSONPatch, jsonPatch: {expression: " "}}]}}, want: "spec.mutations[0].jsonPatch.expression: Required value"}
- {set: {spec: {mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{}"}, jsonPatch: {expression: "[JSONPatch{op: 'remove', path: '/spec'}]"}}]}}, want: "spec.mutations[0].jsonPatch: Invalid value"}
- {set: {spec: {reinvocationPolicy: null}}, want: "spec.reinvocationPolicy: Required value"}
- {set: {spec: {reinvocationPolicy: Often}}, want: "spec.reinvocationPolicy: Unsupported value", text: 'supported values: "IfNeeded", "Never"'}
- {set: {spec: {matchConstraints: {resourceRules: [{operations: [DELETE], apiGroups: [""], apiVersions: [v1], resources: [pods]}]}}}, want: "spec.matchConstraints.resourceRules[0].operations: Unsupported value"}
---
base: {apiVersion: admissionregistration.k8s.io/v1, kind: MutatingAdmissionPolicyBinding, metadata: {name: blue}, spec: {policyName: blue}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {namespace: x}}, want: "metadata.namespace: Forbidden"}
- {set: {spec: {policyName: ""}}, want: "spec.policyName: Required value"}
- {set: {spec: {policyName: A_b}}, want: "spec.policyName: Invalid value"}
- {set: {spec: {paramRef: {parameterNotFoundAction: Allow}}}, want: "spec.paramRef: Required value"}
- {set: {spec: {paramRef: {name: a}}}, want: "spec.paramRef.parameterNotFoundAction: Required value"}
- {set: {spec: {paramRef: {name: a/b, parameterNotFoundAction: Deny}}}, want: "spec.paramRef.name: Invalid value"}
- {set: {spec: {paramRef: {selector: {matchLabels: {"a b": c}}, parameterNotFoundAction: Deny}}}, want: "spec.paramRef.selector.matchLabels: Invalid value"}
- {set: {spec: {matchResources: {matchPolicy: Near}}}, want: "spec.matchResources.matchPolicy: Unsupported value"}
- {set: {spec: {matchResources: {objectSelector: {matchLabels: {"a b": c}}}}}, want: "spec.matchResources.objectSelector.matchLabels: Invalid value"}
- {set: {spec: {matchResources: {resourceRules: [{resourceNames: [a, a], operations: [CREATE], apiGroups: [a], apiVersions: [v1], resources: [x]}]}}}, want: "spec.matchResources.resourceRules[0].resourceNames[1]: Duplicate value"}
- {set: {spec: {matchResources: {resourceRules: [{operations: [DELETE], apiGroups: [""], apiVersions: [v1], resources: [pods, "*"]}]}}}, want: "spec.matchResources.resourceRules[0].operations: Unsupported value"}
---
base: {apiVersion: admissionregistration.k8s.io/v1beta1, kind: MutatingAdmissionPolicy, metadata: {name: red}, spec: {reinvocationPolicy: Never, matchConstraints: {resourceRules: [{operations: [CREATE], apiGroups: [""], apiVersions: [v1], resources: [pods]}]}, mutations: [{patchType: ApplyConfiguration, applyConfiguration: {expression: "Object{}"}}]}}
few: its rules are those of v1
bad:
- {set: {spec: {mutations: null}}, want: "spec.mutations: Required value", text: mutations must contain at least one item}
---
base: {apiVersion: admissionregistration.k8s.io/v1beta1, kind: MutatingAdmissionPolicyBinding, metadata: {name: red}, spec: {policyName: red}}
few: its rules are those of v1
bad:
- {set: {spec: {policyName: ""}}, want: "spec.policyName: Required value"}
---
base: {apiVersion: apiregistration.k8s.io/v1, kind: APIService, metadata: {name: v1beta1.example.com}, spec: {group: example.com, version: v1beta1, groupPriorityMinimum: 100, versionPriority: 100, service: {namespace: shop, name: api}}}
bad:
- {set: {metadata: {name: x}}, want: "metadata.name: Invalid value", text: 'must be `spec.version+"."+spec.group`: "v1beta1.example.com"'}
- {set: {metadata: {name: v1beta1.}, spec: {group: null}}, want: "spec.group: Required value", text: only v1 may have an empty group and it better be legacy kube}
- {set: {metadata: {name: v1beta1.A_b}, spec: {group: A_b}}, want: "spec.group: Invalid value"}
- {set: {metadata: {name: V_.example.com}, spec: {version: V_}}, want: "spec.version: Invalid value"}
- {set: {spec: {groupPriorityMinimum: 0}}, want: "spec.groupPriorityMinimum: Invalid value", text: must be positive and less than 20000}
- {set: {spec: {groupPriorityMinimum: 20001}}, want: "spec.groupPriorityMinimum: Invalid value"}
- {set: {spec: {versionPriority: 1001}}, want: "spec.versionPriority: Invalid value", text: must be positive and less than 1000}
- {set: {spec: {service: {namespace: ""}}}, want: "spec.service.namespace: Required value"}
- {set: {spec: {service: {name: ""}}}, want: "spec.service.name: Required value"}
- {set: {spec: {service: {port: 70000}}}, want: "spec.service.port: Invalid value", text: port is not valid}
- {set: {spec: {caBundle: Q0E=, insecureSkipTLSVerify: true}}, want: "spec.insecureSkipTLSVerify: Invalid value", text: may not be true if caBundle is present}
- {set: {spec: {service: null, caBundle: Q0E=}}, want: "spec.caBundle: Invalid value", text: local APIServices may not have a caBundle}
- {set: {spec: {service: null, insecureSkipTLSVerify: true}}, want: "spec.insecureSkipTLSVerify: Invalid value"}
- {status: true, set: {status: {conditions: [{type: Available, status: Maybe}]}}, want: "status.conditions[0].status: Unsupported value"}
---
base: {apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: FlowSchema, metadata: {name: shop}, spec: {priorityLevelConfiguration: {name: shop}}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {spec: {matchingPrecedence: -1}}, want: "spec.matchingPrecedence: Invalid value", text: must be a positive value}
- {set: {spec: {matchingPrecedence: 10001}}, want: "spec.matchingPrecedence: Invalid value", text: must not be greater than 10000}
- {set: {spec: {matchingPrecedence: 1}}, want: "spec.matchingPrecedence: Invalid value", text: only the schema named 'exempt' may have matchingPrecedence 1}
- {set: {spec: {distinguisherMethod: {type: ByHat}}}, want: "spec.distinguisherMethod.type: Unsupported value", text: 'supported values: "ByNamespace", "ByUser"'}
- {set: {spec: {priorityLevelConfiguration: {name: ""}}}, want: "spec.priorityLevelConfiguration.name: Required value", text: must reference a priority level}
- {set: {spec: {priorityLevelConfiguration: {name: A_b}}}, want: "spec.priorityLevelConfiguration.name: Invalid value"}
- {set: {spec: {rules: [{}]}}, want: "spec.rules[0].subjects: Required value; spec.rules[0]: Required value", text: at least one of resourceRules and nonResourceRules has to be non-empty}
- {set: {spec: {rules: [{subjects: [{kind: Hat}], nonResourceRules: [{verbs: [get], nonResourceURLs: [/x]}]}]}}, want: "spec.rules[0].subjects[0].kind: Unsupported value"}
- {set: {spec: {rules: [{subjects: [{kind: User}], nonResourceRules: [{verbs: [get], nonResourceURLs: [/x]}]}]}}, want: "spec.rules[0].subjects[0].user: Required value", text: user is required when subject kind is 'User'}
- {set: {spec: {rules: [{subjects: [{kind: User, user: {name: a}, group: {name: b}}], nonResourceRules: [{verbs: [get], nonResourceURLs: [/x]}]}]}}, want: "spec.rules[0].subjects[0].group: Forbidden", text: group is forbidden when subject kind is not 'Group'}
- {set: {spec: {rules: [{subjects: [{kind: User, user: {name: a}}], resourceRules: [{verbs: ["*", get], apiGroups: [], resources: []}]}]}}, want: "spec.rules[0].resourceRules[0].verbs: Invalid value; spec.rules[0].resourceRules[0].apiGroups: Required value; spec.rules[0].resourceRules[0].resources: Required value; spec.rules[0].resourceRules[0].namespaces: Required value"}
- {set: {spec: {rules: [{subjects: [{kind: Group, group: {name: a}}], nonResourceRules: [{verbs: [post], nonResourceURLs: ["/a/*", "/a*"]}]}]}}, want: "spec.rules[0].nonResourceRules[0].verbs: Unsupported value; spec.rules[0].nonResourceRules[0].nonResourceURLs[1]: Invalid value"}
- {status: true, set: {status: {conditions: [{type: Dangling}, {type: Dangling}]}}, want: "status.conditions[1].type: Duplicate value"}
---
base: {apiVersion: flowcontrol.apiserver.k8s.io/v1, kind: PriorityLevelConfiguration, metadata: {name: shop}, spec: {type: Limited, limited: {limitResponse: {type: Queue, queuing: {}}}}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {spec: {type: Endless}}, want: "spec.limited: Forbidden; spec.type: Unsupported value", text: 'supported values: "Exempt", "Limited"'}
- {set: {spec: {type: Exempt, limited: null}}, want: "spec.type: Invalid value", text: type must be 'Exempt' if and only if `name` is 'exempt'}
- {set: {spec: {limited: null}}, want: "spec.limited: Required value", text: must not be empty when type is Limited}
- {set: {spec: {exempt: {}}}, want: "spec.exempt: Forbidden", text: must be nil if the type is not Exempt}
- {set: {spec: {limited: {nominalConcurrencyShares: -1}}}, want: "spec.limited.nominalConcurrencyShares: Invalid value", text: must be a non-negative integer}
- {set: {spec: {limited: {lendablePercent: 101}}}, want: "spec.limited.lendablePercent: Invalid value", text: "must be between 0 and 100, inclusive"}
- {set: {spec: {limited: {borrowingLimitPercent: -1}}}, want: "spec.limited.borrowingLimitPercent: Invalid value"}
- {set: {spec: {limited: {limitResponse: {type: Cry}}}}, want: "spec.limited.limitResponse.type: Unsupported value; spec.limited.limitResponse.queuing: Forbidden"}
- {set: {spec: {limited: {limitResponse: {type: Reject}}}}, want: "spec.limited.limitResponse.queuing: Forbidden"}
- {set: {spec: {limited: {limitResponse: {queuing: null}}}}, want: "spec.limited.limitResponse.queuing: Required value"}
- {set: {spec: {limited: {limitResponse: {queuing: {queues: 4, handSize: 5}}}}}, want: "spec.limited.limitResponse.queuing.handSize: Invalid value", text: should not be greater than queues (4)}
- {set: {spec: {limited: {limitResponse: {queuing: {queues: 256}}}}}, want: "spec.limited.limitResponse.queuing.handSize: Invalid value"}
- {set: {metadata: {name: exempt}, spec: {type: Exempt, limited: null, exempt: {lendablePercent: 101}}}, want: "spec.exempt.lendablePercent: Invalid value"}
- {status: true, set: {status: {conditions: [{status: "True"}]}}, want: "status.conditions[0].type: Required value"}
---
base: {apiVersion: resource.k8s.io/v1, kind: DeviceClass, metadata: {name: gpu}, spec: {selectors: [{cel: {expression: "true"}}], config: [{opaque: {driver: gpu.example.com, parameters: {a: 1}}}]}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {namespace: x}}, want: "metadata.namespace: Forbidden"}
- {set: {metadata: {name: ""}}, want: "metadata.name: Required value"}
- {set: {spec: {selectors: [{}]}}, want: "spec.selectors[0].cel: Required value"}
- {set: {spec: {selectors: [{cel: {expression: " "}}]}}, want: "spec.selectors[0].cel.expression: Required value"}
- {set: {spec: {config: [{}]}}, want: "spec.config[0].opaque: Required value"}
- {set: {spec: {config: [{opaque: {driver: "", parameters: {a: 1}}}]}}, want: "spec.config[0].opaque.driver: Required value"}
- {set: {spec: {config: [{opaque: {driver: A_b, parameters: {a: 1}}}]}}, want: "spec.config[0].opaque.driver: Invalid value"}
- {set: {spec: {config: [{opaque: {driver: d}}]}}, want: "spec.config[0].opaque.parameters: Required value"}
- {set: {spec: {extendedResourceName: gpu}}, want: "spec.extendedResourceName: Invalid value"}
---
base: {apiVersion: resource.k8s.io/v1, kind: ResourceClaim, metadata: {name: mine, namespace: shop}, spec: {devices: {requests: [{name: one, exactly: {deviceClassName: gpu}}]}}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {spec: {devices: {requests: [{name: "", exactly: {deviceClassName: gpu}}]}}}, want: "spec.devices.requests[0].name: Required value"}
- {set: {spec: {devices: {requests: [{name: A_b, exactly: {deviceClassName: gpu}}]}}}, want: "spec.devices.requests[0].name: Invalid value"}
- {set: {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu}}, {name: a, exactly: {deviceClassName: gpu}}]}}}, want: "spec.devices.requests[1]: Duplicate value"}
- {set: {spec: {devices: {requests: [{name: a}]}}}, want: "spec.devices.requests[0]: Required value"}
- {set: {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu}, firstAvailable: [{name: b, deviceClassName: gpu}]}]}}}, want: "spec.devices.requests[0]: Invalid value"}
- {set: {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: ""}}]}}}, want: "spec.devices.requests[0].exactly.deviceClassName: Required value"}
- {set: {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu, count: -1}}]}}}, want: "spec.devices.requests[0].exactly.count: Invalid value", text: must be greater than zero}
- {set: {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu, allocationMode: Some}}]}}}, want: "spec.devices.requests[0].exactly.allocationMode: Unsupported value", text: 'supported values: "All", "ExactCount"'}
- {set: {spec: {devices: {constraints: [{requests: [x], matchAttribute: d/a}]}}}, want: "spec.devices.constraints[0].requests[0]: Invalid value"}
- {update: true, set: {spec: {devices: {requests: [{name: two, exactly: {deviceClassName: gpu}}]}}}, want: "spec: Invalid value", text: field is immutable}
- {status: true, set: {status: {reservedFor: [{resource: pods, name: a, uid: "1"}]}}, want: "status.reservedFor: Forbidden"}
- {set: {spec: {devices: {constraints: [{matchAttribute: a.b/c, distinctAttribute: a}]}}}, want: "spec.devices.constraints[0].distinctAttribute: Invalid value"}
---
base: {apiVersion: resource.k8s.io/v1, kind: ResourceClaimTemplate, metadata: {name: each, namespace: shop}, spec: {spec: {devices: {requests: [{name: one, exactly: {deviceClassName: gpu}}]}}}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {namespace: null}}, want: "metadata.namespace: Required value"}
- {set: {spec: {spec: {devices: {requests: [{name: "", exactly: {deviceClassName: gpu}}]}}}}, want: "spec.spec.devices.requests[0].name: Required value"}
- {set: {spec: {spec: {devices: {requests: [{name: a}]}}}}, want: "spec.spec.devices.requests[0]: Required value"}
- {set: {spec: {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: A_b}}]}}}}, want: "spec.spec.devices.requests[0].exactly.deviceClassName: Invalid value"}
- {set: {spec: {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu, selectors: [{}]}}]}}}}, want: "spec.spec.devices.requests[0].exactly.selectors[0].cel: Required value"}
- {set: {spec: {spec: {devices: {requests: [{name: a, firstAvailable: [{name: b, deviceClassName: gpu}, {name: b, deviceClassName: gpu}]}]}}}}, want: "spec.spec.devices.requests[0].firstAvailable[1]: Duplicate value"}
- {set: {spec: {spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu, allocationMode: All, count: 2}}]}}}}, want: "spec.spec.devices.requests[0].exactly.count: Invalid value"}
- {set: {spec: {spec: {devices: {config: [{requests: [x], opaque: {driver: d, parameters: {a: 1}}}]}}}}, want: "spec.spec.devices.config[0].requests[0]: Invalid value"}
- {update: true, set: {spec: {spec: {devices: {requests: [{name: two, exactly: {deviceClassName: gpu}}]}}}}, want: "spec: Invalid value", text: field is immutable}
- {set: {spec: {metadata: {uid: a}}}, want: "spec.metadata.uid: Forbidden"}
---
base: {apiVersion: resource.k8s.io/v1, kind: ResourceSlice, metadata: {name: n1}, spec: {driver: gpu.example.com, nodeName: n1, pool: {name: n1, generation: 1, resourceSliceCount: 1}, devices: [{name: d0}]}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {spec: {driver: ""}}, want: "spec.driver: Required value"}
- {set: {spec: {driver: A_b}}, want: "spec.driver: Invalid value"}
- {set: {spec: {pool: {name: ""}}}, want: "spec.pool.name: Required value"}
- {set: {spec: {pool: {name: A_b}}}, want: "spec.pool.name: Invalid value"}
- {set: {spec: {pool: {resourceSliceCount: 0}}}, want: "spec.pool.resourceSliceCount: Invalid value", text: must be greater than zero}
- {set: {spec: {nodeName: null}}, want: "spec: Required value"}
- {set: {spec: {allNodes: true}}, want: "spec: Invalid value", text: but multiple fields are set}
- {set: {spec: {devices: [{name: A_b}]}}, want: "spec.devices[0].name: Invalid value"}
- {set: {spec: {devices: [{name: a}, {name: a}]}}, want: "spec.devices[1].name: Duplicate value"}
- {set: {spec: {devices: [{name: a, taints: [{key: a, effect: Burn}]}]}}, want: "spec.devices[0].taints[0].effect: Unsupported value"}
- {update: true, set: {spec: {driver: other.example.com}}, want: "spec.driver: Invalid value", text: field is immutable}
---
base: {apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: brushes.example.com}, spec: {group: example.com, scope: Namespaced, names: {plural: brushes, kind: Brush}, versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]}}
few: package customresource validates the rest
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {metadata: {namespace: x}}, want: "metadata.namespace: Forbidden"}
---
base: {apiVersion: certificates.k8s.io/v1, kind: ClusterTrustBundle, metadata: {name: "example.com:pods:a"}, spec: {signerName: example.com/pods, trustBundle: "-----BEGIN CERTIFICATE-----\nMIH8MIGvoAMCAQICAQEwBQYDK2VwMA0xCzAJBgNVBAMMAmNhMCAXDTI2MTIyNjE1\nMDczMloYDzIxMjYxMjAyMTUwNzMyWjANMQswCQYDVQQDDAJjYTAqMAUGAytlcAMh\nAKJk74rJYp9cGCDdzzo9R6uOUX/gqYagHowGesC8KiZkozIwMDAPBgNVHRMBAf8E\nBTADAQH/MB0GA1UdDgQWBBTbZntrbb1fJguPPcPWnJLwX67ZzjAFBgMrZXADQQB7\nwgEQrS/CKKSz5QQGtazl+DG57L/PNwi6tWaBvELQkVo11ZUANP/vgnwEMp4FAqUR\n9mvYQHJ/OFL9Y8RMO/wP\n-----END CERTIFICATE-----\n"}}
bad:
- {set: {metadata: {name: a}}, want: "metadata.name: Invalid value", text: "example.com:pods:"}
- {set: {metadata: {name: "example.com:pods:A_b"}}, want: "metadata.name: Invalid value"}
- {set: {spec: {signerName: null}}, want: "metadata.name: Invalid value", text: "only if the bundle has a signerName"}
- {set: {metadata: {name: "example:pods:a"}, spec: {signerName: example/pods}}, want: "spec.signerName: Invalid value"}
- {set: {spec: {trustBundle: ""}}, want: "spec.trustBundle: Invalid value", text: "must contain"}
- {set: {spec: {trustBundle: "-----BEGIN CERTIFICATE-----\nMIHGMHoCAQEwBQYDK2VwMA8xDTALBgNVBAMMBGxlYWYwIBcNMjYxMjI2MTUwNzMy\nWhgPMjEyNjEyMDIxNTA3MzJaMA8xDTALBgNVBAMMBGxlYWYwKjAFBgMrZXADIQCi\nZO+KyWKfXBgg3c86PUerjlF/4KmGoB6MBnrAvComZDAFBgMrZXADQQB3ZB7IgurY\ni+pk/seNmajUuz9dBd39nu3Hj66vndkE8atX4JsJOrLjCyAv+SIbBfnBwu1fRO3D\nqIZI7BFgy/0J\n-----END CERTIFICATE-----\n"}}, want: "spec.trustBundle: Invalid value", text: "not the certificate of a CA"}
- {set: {spec: {trustBundle: "-----BEGIN CERTIFICATE-----\nMIH8MIGvoAMCAQICAQEwBQYDK2VwMA0xCzAJBgNVBAMMAmNhMCAXDTI2MTIyNjE1\nMDczMloYDzIxMjYxMjAyMTUwNzMyWjANMQswCQYDVQQDDAJjYTAqMAUGAytlcAMh\nAKJk74rJYp9cGCDdzzo9R6uOUX/gqYagHowGesC8KiZkozIwMDAPBgNVHRMBAf8E\nBTADAQH/MB0GA1UdDgQWBBTbZntrbb1fJguPPcPWnJLwX67ZzjAFBgMrZXADQQB7\nwgEQrS/CKKSz5QQGtazl+DG57L/PNwi6tWaBvELQkVo11ZUANP/vgnwEMp4FAqUR\n9mvYQHJ/OFL9Y8RMO/wP\n-----END CERTIFICATE-----\n-----BEGIN CERTIFICATE-----\nMIH8MIGvoAMCAQICAQEwBQYDK2VwMA0xCzAJBgNVBAMMAmNhMCAXDTI2MTIyNjE1\nMDczMloYDzIxMjYxMjAyMTUwNzMyWjANMQswCQYDVQQDDAJjYTAqMAUGAytlcAMh\nAKJk74rJYp9cGCDdzzo9R6uOUX/gqYagHowGesC8KiZkozIwMDAPBgNVHRMBAf8E\nBTADAQH/MB0GA1UdDgQWBBTbZntrbb1fJguPPcPWnJLwX67ZzjAFBgMrZXADQQB7\nwgEQrS/CKKSz5QQGtazl+DG57L/PNwi6tWaBvELQkVo11ZUANP/vgnwEMp4FAqUR\n9mvYQHJ/OFL9Y8RMO/wP\n-----END CERTIFICATE-----\n"}}, want: "spec.trustBundle: Invalid value", text: "block 1 repeats"}
- {set: {spec: {trustBundle: "-----BEGIN CERTIFICATE-----\nA: b\n\nMIH8MIGvoAMCAQICAQEwBQYDK2VwMA0xCzAJBgNVBAMMAmNhMCAXDTI2MTIyNjE1\nMDczMloYDzIxMjYxMjAyMTUwNzMyWjANMQswCQYDVQQDDAJjYTAqMAUGAytlcAMh\nAKJk74rJYp9cGCDdzzo9R6uOUX/gqYagHowGesC8KiZkozIwMDAPBgNVHRMBAf8E\nBTADAQH/MB0GA1UdDgQWBBTbZntrbb1fJguPPcPWnJLwX67ZzjAFBgMrZXADQQB7\nwgEQrS/CKKSz5QQGtazl+DG57L/PNwi6tWaBvELQkVo11ZUANP/vgnwEMp4FAqUR\n9mvYQHJ/OFL9Y8RMO/wP\n-----END CERTIFICATE-----\n"}}, want: "spec.trustBundle: Invalid value", text: "PEM headers"}
- {set: {spec: {trustBundle: "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"}}, want: "spec.trustBundle: Invalid value", text: "instead of CERTIFICATE"}
- {set: {spec: {trustBundle: "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"}}, want: "spec.trustBundle: Invalid value", text: "x509"}
- {update: true, set: {spec: {trustBundle: x}}, want: "spec.trustBundle: Invalid value"}
- {update: true, set: {spec: {signerName: example.com/other}}, want: "metadata.name: Invalid value; spec.signerName: Invalid value", text: "immutable"}
---
base: {apiVersion: certificates.k8s.io/v1, kind: PodCertificateRequest, metadata: {name: a, namespace: shop}, spec: {signerName: example.com/pods, podName: web, podUID: "1", serviceAccountName: default, serviceAccountUID: "2", nodeName: n1, nodeUID: "3", stubPKCS10Request: "MH8wMwIBADAAMCowBQYDK2VwAyEAomTvislin1wYIN3POj1Hq45Rf+CphqAejAZ6wLwqJmSgADAFBgMrZXADQQDIzg4aldVmacc7zu9jgz/o6iow92IR8K+hTPfwPWG8CpabuVGhar4xlRm4vNd03sNoSvjPPyWzb5taI4oCzSAC"}}
bad:
- {set: {spec: {signerName: pods}}, want: "spec.signerName: Invalid value"}
- {set: {spec: {podName: A_b}}, want: "spec.podName: Invalid value"}
- {set: {spec: {serviceAccountUID: ""}}, want: "spec.serviceAccountUID: Invalid value"}
- {set: {spec: {nodeUID: xxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxxx}}, want: "spec.nodeUID: Too long"}
- {set: {spec: {maxExpirationSeconds: 3599}}, want: "spec.maxExpirationSeconds: Invalid value"}
- {set: {spec: {signerName: a.kubernetes.io/pods, maxExpirationSeconds: 86401}}, want: "spec.maxExpirationSeconds: Invalid value"}
- {set: {spec: {unverifiedUserAnnotations: {role: web}}}, want: "spec.unverifiedUserAnnotations: Invalid value"}
- {set: {spec: {stubPKCS10Request: null}}, want: "spec: Invalid value"}
- {set: {spec: {stubPKCS10Request: Q0E=}}, want: "spec.stubPKCS10Request: Invalid value", text: "DER"}
- {set: {spec: {stubPKCS10Request: "MIGnMFcCAQAwADBOMBAGByqGSM49AgEGBSuBBAAhAzoABBi1eajdrEW3BL0N3JL/GIn6mS0P/QJgZFZU6It857/mEfAWTCKKX0R580RIJpx/FsoJ6+T0odLfoAAwCgYIKoZIzj0EAwIDQAAwPQIdAOlkygkNoCVre5jQM0IDglGQ1UOzByYHQPd4BC0CHGfOlcU0usoMwFRZTL4ajdN8XLLuZ9Nj8RRpFbE="}}, want: "spec.stubPKCS10Request: Invalid value", text: "the key must be"}
- {set: {spec: {stubPKCS10Request: "MH8wMwIBADAAMCowBQYDK2VwAyEAomTvislin1wYIN3POj1Hq45Rf+CphqAejAZ6wLwqJmSgADAFBgMrZXADQQDIzg4aldVmacc7zu9jgz/o6iow92IR8K+hTPfwPWG8CpabuVGhar4xlRm4vNd03sNoSvjPPyWzb5taI4oCzSAD"}}, want: "spec.stubPKCS10Request: Invalid value", text: "signed with its key"}
- {update: true, set: {spec: {podName: db}}, want: "spec: Invalid value", text: "immutable"}
- {status: true, set: {status: {conditions: [{type: Mine, status: "True", reason: Test, message: "", lastTransitionTime: "2026-01-02T02:00:00Z"}]}}, want: "status.conditions[0].type: Unsupported value"}
- {status: true, set: {status: {conditions: [{type: Denied, status: "False", reason: Test, message: "", lastTransitionTime: "2026-01-02T02:00:00Z"}]}}, want: "status.conditions[0].status: Unsupported value"}
- {status: true, set: {status: {conditions: [{type: Denied, status: "True", reason: Test, message: "", lastTransitionTime: "2026-01-02T02:00:00Z"}, {type: Failed, status: "True", reason: Test, message: "", lastTransitionTime: "2026-01-02T02:00:00Z"}]}}, want: "status.conditions[1].type: Invalid value"}
- {status: true, set: {status: {certificateChain: x}}, want: "status: Invalid value", text: "only with the condition Issued"}
- {status: true, set: {status: {conditions: [{type: Issued, status: "True", reason: Test, message: "", lastTransitionTime: "2026-01-02T02:00:00Z"}]}}, want: "status.certificateChain: Invalid value", text: "must contain"}
---
base: {apiVersion: resource.k8s.io/v1, kind: DeviceTaintRule, metadata: {name: a}, spec: {taint: {key: broken, effect: None}}}
bad:
- {set: {metadata: {name: A_b}}, want: "metadata.name: Invalid value"}
- {set: {spec: {taint: {key: "a b"}}}, want: "spec.taint.key: Invalid value"}
- {set: {spec: {taint: {value: "a b"}}}, want: "spec.taint.value: Invalid value"}
- {set: {spec: {taint: {effect: ""}}}, want: "spec.taint.effect: Required value"}
- {set: {spec: {taint: {effect: Maybe}}}, want: "spec.taint.effect: Unsupported value"}
- {set: {spec: {deviceSelector: {driver: ""}}}, want: "spec.deviceSelector.driver: Required value"}
- {set: {spec: {deviceSelector: {pool: ""}}}, want: "spec.deviceSelector.pool: Required value"}
- {set: {spec: {deviceSelector: {pool: a/B_c}}}, want: "spec.deviceSelector.pool: Invalid value"}
- {set: {spec: {deviceSelector: {device: a.b}}}, want: "spec.deviceSelector.device: Invalid value"}
- {status: true, set: {status: {conditions: [{type: Mine, status: "Maybe", reason: Test, message: "", lastTransitionTime: "2026-01-02T02:00:00Z"}]}}, want: "status.conditions[0].status: Unsupported value"}
---
base: {apiVersion: storagemigration.k8s.io/v1, kind: StorageVersionMigration, metadata: {name: a}, spec: {resource: {group: example.com, resource: brushes}}}
few: its spec has two fields
bad:
- {set: {spec: {resource: {resource: ""}}}, want: "spec.resource.resource: Required value"}
- {set: {spec: {resource: {resource: a.b}}}, want: "spec.resource.resource: Invalid value"}
- {set: {spec: {resource: {group: A_b}}}, want: "spec.resource.group: Invalid value"}
- {update: true, set: {spec: {resource: {resource: combs}}}, want: "spec: Invalid value", text: "immutable"}
- {status: true, set: {status: {resourceVersion: x}}, want: "status.resourceVersion: Invalid value"}
- {status: true, set: {status: {conditions: [{type: Succeeded, status: "True", reason: Test, message: "", lastTransitionTime: "2026-01-02T02:00:00Z"}, {type: Failed, status: "True", reason: Test, message: "", lastTransitionTime: "2026-01-02T02:00:00Z"}]}}, want: "status.conditions: Invalid value", text: "exclude"}
- {status: true, was: {status: {conditions: [{type: Failed, status: "True", reason: Test, message: "", lastTransitionTime: "2026-01-02T02:00:00Z"}]}}, set: {status: {conditions: []}}, want: "status.conditions: Invalid value", text: "Failed must stay true"}
- {status: true, was: {status: {resourceVersion: "7"}}, set: {status: {resourceVersion: "8"}}, want: "status.resourceVersion: Invalid value", text: "immutable"}

# Valid objects that use many fields, so that mutations reach the rules of those fields.
apiVersion: v1
kind: Pod
metadata: {name: rich, labels: {app: a}}
spec:
  restartPolicy: OnFailure
  hostAliases: [{ip: 10.1.2.3, hostnames: [a.b]}]
  dnsConfig: {nameservers: [10.1.2.3], searches: [a.b], options: [{name: ndots, value: "2"}]}
  tolerations: [{key: a, operator: Equal, value: b, effect: NoExecute, tolerationSeconds: 5}]
  securityContext: {runAsUser: 1, sysctls: [{name: net.ipv4.tcp_syncookies, value: "1"}], seccompProfile: {type: RuntimeDefault}}
  containers:
  - name: a
    image: a:1
    ports: [{name: web, containerPort: 80, hostPort: 80}]
    env:
    - {name: A, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
    - {name: B, valueFrom: {resourceFieldRef: {resource: limits.cpu, divisor: 1m}}}
    - {name: C, valueFrom: {secretKeyRef: {name: a, key: a}}}
    envFrom: [{configMapRef: {name: a}}]
    resources: {requests: {cpu: 100m, memory: 1Gi}, limits: {cpu: "1", memory: 1Gi}}
    resizePolicy: [{resourceName: cpu, restartPolicy: NotRequired}]
    livenessProbe: {httpGet: {port: web, httpHeaders: [{name: a, value: b}]}}
    readinessProbe: {grpc: {port: 80}}
    lifecycle: {preStop: {sleep: {seconds: 1}}, postStart: {exec: {command: [a]}}}
    securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
  initContainers: [{name: b, image: a, restartPolicy: Always, startupProbe: {tcpSocket: {port: 80}}}]
---
apiVersion: v1
kind: Pod
metadata: {name: volumes}
spec:
  serviceAccountName: a
  containers:
  - name: a
    image: a:1
    volumeMounts: [{name: a, mountPath: /a, subPath: a}, {name: web, mountPath: /b, readOnly: true}]
    volumeDevices: [{name: b, devicePath: /dev/a}]
  volumes:
  - {name: a, emptyDir: {}}
  - {name: b, persistentVolumeClaim: {claimName: a}}
  - name: web
    projected:
      sources:
      - secret: {name: a, items: [{key: a, path: a}]}
      - downwardAPI: {items: [{path: b, fieldRef: {fieldPath: metadata.labels}}]}
      - serviceAccountToken: {path: web}
  - {name: c, ephemeral: {volumeClaimTemplate: {spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}
  - {name: d, csi: {driver: a.b, nodePublishSecretRef: {name: a}}}
---
apiVersion: v1
kind: Pod
metadata: {name: placed, labels: {app: a, b: b}}
spec:
  containers: [{name: a, image: a}]
  schedulingGates: [{name: a}]
  nodeSelector: {a: b}
  topologySpreadConstraints: [{maxSkew: 1, topologyKey: a, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: a}}}]
  affinity:
    nodeAffinity:
      requiredDuringSchedulingIgnoredDuringExecution:
        nodeSelectorTerms: [{matchExpressions: [{key: a, operator: In, values: [a]}]}]
      preferredDuringSchedulingIgnoredDuringExecution:
      - {weight: 1, preference: {matchFields: [{key: metadata.name, operator: In, values: [a]}]}}
    podAntiAffinity:
      requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: a, labelSelector: {matchLabels: {app: a}}}]
---
apiVersion: batch/v1
kind: Job
metadata: {name: rich}
spec:
  suspend: true
  completionMode: Indexed
  completions: 3
  parallelism: 3
  backoffLimitPerIndex: 1
  successPolicy: {rules: [{succeededIndexes: 0-1, succeededCount: 1}]}
  podFailurePolicy: {rules: [{action: FailIndex, onExitCodes: {operator: In, values: [1]}}, {action: Ignore, onPodConditions: [{type: a}]}]}
  template: {spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: rich}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: a}
  minReplicas: 0
  maxReplicas: 3
  behavior: {scaleDown: {policies: [{type: Pods, value: 1, periodSeconds: 60}]}}
  metrics:
  - {type: External, external: {metric: {name: a}, target: {type: Value, value: "1"}}}
  - {type: ContainerResource, containerResource: {name: cpu, container: a, target: {type: Utilization, averageUtilization: 50}}}
---
apiVersion: v1
kind: Pod
metadata:
  name: claims
  annotations: {container.apparmor.security.beta.kubernetes.io/a: runtime/default}
spec:
  nodeName: a
  restartPolicy: Never
  securityContext: {appArmorProfile: {type: RuntimeDefault}}
  resourceClaims: [{name: a, resourceClaimName: a}]
  resources: {limits: {cpu: "2", memory: 2Gi}}
  overhead: {cpu: 100m}
  containers:
  - name: a
    image: a
    resources: {limits: {example.com/a: "1", memory: 1Gi, hugepages-2Mi: 2Mi}, claims: [{name: a}]}
    restartPolicy: Never
    restartPolicyRules: [{action: Restart, exitCodes: {operator: In, values: [1]}}]
---
apiVersion: v1
kind: Service
metadata: {name: rich}
spec:
  type: LoadBalancer
  selector: {app: a}
  clusterIP: 10.1.2.3
  clusterIPs: [10.1.2.3, "fd00::1"]
  ipFamilies: [IPv4, IPv6]
  ipFamilyPolicy: RequireDualStack
  externalTrafficPolicy: Local
  healthCheckNodePort: 30081
  sessionAffinity: ClientIP
  ports: [{name: a, port: 80, nodePort: 30080}, {name: b, port: 81, nodePort: 30082, targetPort: web}]
---
apiVersion: v1
kind: Service
metadata: {name: alias}
spec: {type: ExternalName, externalName: a.b}
---
apiVersion: resource.k8s.io/v1
kind: ResourceSlice
metadata: {name: rich}
spec:
  driver: a.b
  pool: {name: a, resourceSliceCount: 1}
  perDeviceNodeSelection: true
  devices:
  - name: a
    nodeName: a
    allowMultipleAllocations: true
    consumesCounters: [{counterSet: a, counters: {a: {value: "1"}}}]
    capacity: {memory: {value: 2Gi, requestPolicy: {default: 1Gi, validRange: {min: 1Gi, step: 1Gi}}}}
    bindingConditions: [a]
    bindingFailureConditions: [b]

apiVersion: apps/v1
kind: DaemonSet
metadata: {name: logs, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  selector: {matchLabels: {app: logs}}
  template:
    metadata: {labels: {app: logs}}
    spec: {nodeSelector: {disk: ssd}, containers: [{name: a, image: "a:1"}]}
status: {desiredNumberScheduled: 5, currentNumberScheduled: 4, numberReady: 3, updatedNumberScheduled: 2, numberAvailable: 1}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  replicas: 3
  serviceName: db
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec: {containers: [{name: db, image: "db:1", volumeMounts: [{name: data, mountPath: /data}]}]}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
status: {replicas: 2, readyReplicas: 1}
---
apiVersion: apps/v1
kind: ControllerRevision
metadata:
  name: db-5d4f
  namespace: demo
  creationTimestamp: "2026-01-02T03:04:05Z"
  ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: db, uid: "1", controller: true}]
data: {spec: {template: {$patch: replace}}}
revision: 2
---
apiVersion: apps/v1
kind: ControllerRevision
metadata: {name: nobodys, namespace: demo}
data: {}
revision: 1
---
apiVersion: batch/v1
kind: Job
metadata: {name: sums, namespace: demo, uid: u1, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  completions: 5
  template: {spec: {restartPolicy: Never, containers: [{name: a, image: "a:1"}]}}
status: {succeeded: 5, startTime: "2026-01-02T02:04:05Z", completionTime: "2026-01-02T02:05:05Z", conditions: [{type: SuccessCriteriaMet, status: "True"}, {type: Complete, status: "True"}]}
---
apiVersion: batch/v1
kind: Job
metadata: {name: queue, namespace: demo, uid: u2, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  parallelism: 3
  template: {spec: {restartPolicy: OnFailure, containers: [{name: a, image: "a:1"}]}}
status: {active: 3, startTime: "2026-01-02T03:02:05Z"}
---
apiVersion: batch/v1
kind: Job
metadata: {name: each, namespace: demo, uid: u3}
spec:
  completions: 4
  completionMode: Indexed
  suspend: true
  backoffLimitPerIndex: 1
  podFailurePolicy: {rules: [{action: FailJob, onExitCodes: {operator: In, values: [3, 42]}}, {action: Ignore, onPodConditions: [{type: DisruptionTarget}]}]}
  successPolicy: {rules: [{succeededIndexes: "0,2-3", succeededCount: 2}]}
  template: {spec: {restartPolicy: Never, containers: [{name: a, image: "a:1"}]}}
status: {conditions: [{type: Suspended, status: "True"}]}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: nightly, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  schedule: "0 3 * * *"
  timeZone: Europe/Berlin
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: a, image: "a:1"}]}}}}
status: {active: [{kind: Job, name: nightly-1}], lastScheduleTime: "2026-01-02T03:00:05Z"}
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: hourly, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  schedule: "@hourly"
  suspend: true
  concurrencyPolicy: Forbid
  jobTemplate: {spec: {template: {spec: {restartPolicy: OnFailure, containers: [{name: a, image: "a:1"}]}}}}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: web, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  maxReplicas: 10
  behavior: {scaleDown: {stabilizationWindowSeconds: 60}}
status: {currentReplicas: 2, desiredReplicas: 2, currentMetrics: [{type: Resource, resource: {name: cpu, current: {averageUtilization: 10, averageValue: 100m}}}]}
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: many, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: db}
  minReplicas: 2
  maxReplicas: 4
  metrics:
  - {type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 1Gi}}}
  - {type: Pods, pods: {metric: {name: requests}, target: {type: AverageValue, averageValue: "100"}}}
  - {type: External, external: {metric: {name: queue}, target: {type: Value, value: "30"}}}
---
apiVersion: autoscaling/v1
kind: HorizontalPodAutoscaler
metadata: {name: plain, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}
  minReplicas: 2
  maxReplicas: 3
  targetCPUUtilizationPercentage: 50
status: {currentReplicas: 2, desiredReplicas: 2, currentCPUUtilizationPercentage: 20}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: web, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec: {minAvailable: 50%, selector: {matchLabels: {app: web}}}
status: {disruptionsAllowed: 1, currentHealthy: 2, desiredHealthy: 1, expectedPods: 2}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: all, namespace: demo, creationTimestamp: "2026-01-02T03:04:05Z"}
spec: {maxUnavailable: 1, selector: {}, unhealthyPodEvictionPolicy: AlwaysAllow}

# The objects that scripts patch and create. NAME stands for the object's name.
Pod: &pod
  metadata: {labels: {app: NAME}}
  spec: {containers: [{name: c, image: v1}]}
Deployment: &workload
  spec: {selector: {matchLabels: {app: NAME}}, template: *pod}
ReplicaSet: *workload
StatefulSet: *workload
DaemonSet: *workload
ReplicationController:
  spec: {template: *pod}
Job: &job
  spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: v1}]}}}
CronJob:
  spec: {schedule: "* * * * *", jobTemplate: *job}
PodDisruptionBudget:
  spec: {selector: {matchLabels: {app: NAME}}}
HorizontalPodAutoscaler:
  spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: NAME}}
PersistentVolumeClaim:
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
Service:
  spec: {selector: {app: NAME}, ports: [{port: 80}]}
ConfigMap: {}
PriorityClass: {}
ResourceQuota: {}
ServiceAccount: {}

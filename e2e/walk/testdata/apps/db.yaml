# A StatefulSet with two replicas, which rolls back with its data.
apiVersion: v1
kind: Namespace
metadata: {name: db}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: db
  annotations: {wherry.dev/auto-rollback: data, wherry.dev/progress-deadline-seconds: "10"}
spec:
  replicas: 2
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 5
      containers:
      - name: main
        image: example.test/writer:1
        args: [$(POD), version-1, /data]
        env: [{name: POD, valueFrom: {fieldRef: {fieldPath: metadata.name}}}]
        readinessProbe: {httpGet: {path: /ready, port: 8080}, periodSeconds: 1, timeoutSeconds: 60}
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: Service
metadata: {name: db-0}
spec: {selector: {statefulset.kubernetes.io/pod-name: db-0}, ports: [{port: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: db-0}
spec:
  rules:
  - host: db-0.walk.test
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: db-0, port: {number: 8080}}}}]}
---
apiVersion: v1
kind: Service
metadata: {name: db-1}
spec: {selector: {statefulset.kubernetes.io/pod-name: db-1}, ports: [{port: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: db-1}
spec:
  rules:
  - host: db-1.walk.test
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: db-1, port: {number: 8080}}}}]}

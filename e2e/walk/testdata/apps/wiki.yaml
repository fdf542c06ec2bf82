# A plain Deployment. A loop applies this file again and again, as Flux does.
apiVersion: v1
kind: Namespace
metadata: {name: wiki}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: pages
  annotations: {wherry.dev/grow: 16Mi}  # so that this file still applies after the claim has grown
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: wiki
spec:
  progressDeadlineSeconds: 10
  strategy: {type: Recreate}
  selector: {matchLabels: {app: wiki}}
  template:
    metadata: {labels: {app: wiki}}
    spec:
      terminationGracePeriodSeconds: 5
      containers:
      - name: main
        image: example.test/writer:1
        args: [wiki, version-1, /pages]
        readinessProbe: {httpGet: {path: /ready, port: 8080}, periodSeconds: 1, timeoutSeconds: 60}
        volumeMounts:
        - {name: pages, mountPath: /pages}
      volumes:
      - {name: pages, persistentVolumeClaim: {claimName: pages}}
---
apiVersion: v1
kind: Service
metadata: {name: wiki}
spec: {selector: {app: wiki}, ports: [{port: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: wiki}
spec:
  rules:
  - host: wiki.walk.test
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: wiki, port: {number: 8080}}}}]}

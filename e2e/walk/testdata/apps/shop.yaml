# A Deployment with two claims, which rolls back with its data.
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: orders
  annotations: {wherry.dev/grow: 16Mi}  # so that this file still applies after the claim has grown
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: photos
  annotations: {wherry.dev/grow: 16Mi}  # so that this file still applies after the claim has grown
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: shop
  annotations: {wherry.dev/auto-rollback: data}
spec:
  progressDeadlineSeconds: 10
  strategy: {type: Recreate}
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      terminationGracePeriodSeconds: 5
      containers:
      - name: main
        image: example.test/writer:1
        args: [shop, version-1, /orders, /photos]
        readinessProbe: {httpGet: {path: /ready, port: 8080}, periodSeconds: 1, timeoutSeconds: 60}
        volumeMounts:
        - {name: orders, mountPath: /orders}
        - {name: photos, mountPath: /photos}
      volumes:
      - {name: orders, persistentVolumeClaim: {claimName: orders}}
      - {name: photos, persistentVolumeClaim: {claimName: photos}}
---
apiVersion: v1
kind: Service
metadata: {name: shop}
spec: {selector: {app: shop}, ports: [{port: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop}
spec:
  rules:
  - host: shop.walk.test
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: shop, port: {number: 8080}}}}]}

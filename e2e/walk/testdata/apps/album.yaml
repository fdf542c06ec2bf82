# A Deployment with two claims, a ConfigMap, and a directory of its host.
apiVersion: v1
kind: Namespace
metadata: {name: album}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: tags
  annotations: {wherry.dev/grow: 16Mi}  # so that this file still applies after the claim has grown
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: thumbs
  annotations: {wherry.dev/grow: 16Mi}  # so that this file still applies after the claim has grown
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: album
spec:
  progressDeadlineSeconds: 10
  strategy: {type: Recreate}
  selector: {matchLabels: {app: album}}
  template:
    metadata: {labels: {app: album}, annotations: {wherry.dev/backup-directories: pictures}}
    spec:
      nodeSelector: {kubernetes.io/hostname: n1}
      terminationGracePeriodSeconds: 5
      containers:
      - name: main
        image: example.test/writer:1
        args: [album, version-1, /tags, /thumbs, /pictures]
        envFrom: [{configMapRef: {name: settings}}]
        readinessProbe: {httpGet: {path: /ready, port: 8080}, periodSeconds: 1, timeoutSeconds: 60}
        volumeMounts:
        - {name: tags, mountPath: /tags}
        - {name: thumbs, mountPath: /thumbs}
        - {name: pictures, mountPath: /pictures}
      volumes:
      - {name: tags, persistentVolumeClaim: {claimName: tags}}
      - {name: thumbs, persistentVolumeClaim: {claimName: thumbs}}
      - {name: pictures, hostPath: {path: /var/srv/album, type: DirectoryOrCreate}}
---
apiVersion: v1
kind: Service
metadata: {name: album}
spec: {selector: {app: album}, ports: [{port: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: album}
spec:
  rules:
  - host: album.walk.test
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: album, port: {number: 8080}}}}]}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: settings}
data: {SCHEMA: version-1}

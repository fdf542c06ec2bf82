# No action touches this application.
apiVersion: v1
kind: Namespace
metadata: {name: bystander}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: letters
  annotations: {wherry.dev/grow: 16Mi}  # so that this file still applies after the claim has grown
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: bystander
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: bystander}}
  template:
    metadata: {labels: {app: bystander}}
    spec:
      nodeSelector: {kubernetes.io/hostname: n1}
      terminationGracePeriodSeconds: 5
      containers:
      - name: main
        image: example.test/writer:1
        args: [bystander, version-1, /letters]
        readinessProbe: {httpGet: {path: /ready, port: 8080}, periodSeconds: 1, timeoutSeconds: 60}
        volumeMounts:
        - {name: letters, mountPath: /letters}
      volumes:
      - {name: letters, persistentVolumeClaim: {claimName: letters}}
---
apiVersion: v1
kind: Service
metadata: {name: bystander}
spec: {selector: {app: bystander}, ports: [{port: 8080}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: bystander}
spec:
  rules:
  - host: bystander.walk.test
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: bystander, port: {number: 8080}}}}]}

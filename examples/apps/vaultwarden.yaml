# Vaultwarden, a password manager, at https://vaultwarden.home.arpa. Set SIGNUPS_ALLOWED to false once you have an account.
apiVersion: v1
kind: Namespace
metadata: {name: vaultwarden}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: vaultwarden}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 1Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: vaultwarden, namespace: vaultwarden}
spec:
  strategy: {type: Recreate} # two pods must not open the same database
  selector: {matchLabels: {app: vaultwarden}}
  template:
    metadata: {labels: {app: vaultwarden}}
    spec:
      enableServiceLinks: false
      securityContext: {runAsUser: 1000, runAsGroup: 1000}
      containers:
      - name: vaultwarden
        image: vaultwarden/server:1.34.3
        env:
        - {name: DOMAIN, value: "https://vaultwarden.home.arpa"}
        - {name: ROCKET_PORT, value: "8080"}
        - {name: SIGNUPS_ALLOWED, value: "true"}
        ports: [{name: http, containerPort: 8080}]
        readinessProbe: {httpGet: {path: /alive, port: http}}
        resources: {requests: {memory: 64Mi}, limits: {memory: 256Mi}}
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
---
apiVersion: v1
kind: Service
metadata: {name: vaultwarden, namespace: vaultwarden}
spec:
  selector: {app: vaultwarden}
  ports: [{name: http, port: 80, targetPort: http}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: vaultwarden
  namespace: vaultwarden
  annotations: {wherry.dev/certificates: "true"}
spec:
  tls: [{hosts: [vaultwarden.home.arpa]}]
  rules:
  - host: vaultwarden.home.arpa
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: vaultwarden, port: {name: http}}}}

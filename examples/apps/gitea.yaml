# Gitea, a Git server, at https://gitea.home.arpa, with PostgreSQL. After applying, give the database a password:
#   wherry -n gitea create secret generic database --from-literal=password=$(head -c 18 /dev/urandom | base64)
apiVersion: v1
kind: Namespace
metadata: {name: gitea}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: database, namespace: gitea}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 2Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: database, namespace: gitea}
spec:
  strategy: {type: Recreate} # two pods must not open the same database
  selector: {matchLabels: {app: database}}
  template:
    metadata: {labels: {app: database}}
    spec:
      enableServiceLinks: false
      containers:
      - name: postgres
        image: postgres:17
        env:
        - {name: POSTGRES_USER, value: gitea}
        - {name: POSTGRES_PASSWORD, valueFrom: {secretKeyRef: {name: database, key: password}}}
        readinessProbe: {exec: {command: [pg_isready, --host=localhost, --username=gitea]}}
        resources: {requests: {memory: 128Mi}, limits: {memory: 512Mi}}
        volumeMounts: [{name: data, mountPath: /var/lib/postgresql/data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: database}}]
---
apiVersion: v1
kind: Service
metadata: {name: database, namespace: gitea}
spec:
  selector: {app: database}
  ports: [{port: 5432}]
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: data, namespace: gitea}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 10Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: gitea, namespace: gitea}
spec:
  strategy: {type: Recreate} # two pods must not open the same database
  selector: {matchLabels: {app: gitea}}
  template:
    metadata:
      labels: {app: gitea}
      annotations: {wherry.dev/start-after: database} # like depends_on in Compose
    spec:
      enableServiceLinks: false
      containers:
      - name: gitea
        image: gitea/gitea:1.24
        env:
        - {name: GITEA__server__ROOT_URL, value: "https://gitea.home.arpa/"}
        - {name: GITEA__database__DB_TYPE, value: postgres}
        - {name: GITEA__database__HOST, value: "database:5432"}
        - {name: GITEA__database__NAME, value: gitea}
        - {name: GITEA__database__USER, value: gitea}
        - {name: GITEA__database__PASSWD, valueFrom: {secretKeyRef: {name: database, key: password}}}
        ports: [{name: http, containerPort: 3000}]
        readinessProbe: {httpGet: {path: /api/healthz, port: http}}
        resources: {requests: {memory: 256Mi}, limits: {memory: 1Gi}}
        volumeMounts: [{name: data, mountPath: /data}]
      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]
---
apiVersion: v1
kind: Service
metadata: {name: gitea, namespace: gitea}
spec:
  selector: {app: gitea}
  ports: [{name: http, port: 80, targetPort: http}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: gitea
  namespace: gitea
  annotations: {wherry.dev/certificates: "true"}
spec:
  tls: [{hosts: [gitea.home.arpa]}]
  rules:
  - host: gitea.home.arpa
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: gitea, port: {name: http}}}}

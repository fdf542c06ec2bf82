# A poll: two web pages, a queue, a worker and a database; each with its Service.
apiVersion: v1
kind: ConfigMap
metadata: {name: options, labels: {part-of: voting}}
data:
  a: Cats
  b: Dogs
  nginx.conf: |
    server {
      listen 80;
      location / { proxy_pass http://vote; }
    }
binaryData: {logo: iVBORw0KGgo=}
---
apiVersion: v1
kind: Secret
metadata: {name: db, labels: {part-of: voting}}
type: Opaque
stringData: {username: postgres, password: "s3cret\n"}
---
apiVersion: v1
kind: Service
metadata: {name: vote, labels: {part-of: voting}}
spec: {type: LoadBalancer, ports: [{name: vote, port: 5000, targetPort: 8080}], selector: {app: vote}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: vote, labels: {part-of: voting}}
spec:
  replicas: 2
  revisionHistoryLimit: 3
  selector: {matchLabels: {app: vote}}
  template:
    metadata:
      labels: {app: vote}
      annotations: {prometheus.io/scrape: "true"}
    spec:
      containers:
      - name: vote
        image: example.test/hello:1
        envFrom: [{configMapRef: {name: options}, prefix: OPTION_}]
        ports: [{containerPort: 8080, name: vote}]
        volumeMounts: [{name: conf, mountPath: /etc/nginx, readOnly: true}]
        resources: {requests: {cpu: 1m, memory: 8Mi}}
      volumes: [{name: conf, configMap: {name: options, items: [{key: nginx.conf, path: nginx.conf}]}}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: worker, labels: {part-of: voting}}
spec:
  strategy: {type: Recreate}
  selector: {matchLabels: {app: worker}}
  template:
    metadata: {labels: {app: worker}}
    spec:
      initContainers:
      - {name: wait, image: example.test/busybox:1, command: [sh, -c, "exit 0"]}
      containers:
      - name: worker
        image: example.test/busybox:1
        args: [sleep, "3600"]
        env:
        - name: PASSWORD
          valueFrom: {secretKeyRef: {name: db, key: password}}
        - name: LIMIT
          valueFrom: {resourceFieldRef: {resource: limits.memory, divisor: 1Mi}}
        resources: {requests: {cpu: 1m, memory: 8Mi}, limits: {memory: 64Mi}}
        securityContext: {runAsNonRoot: true, runAsUser: 1000, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: voting
  labels: {part-of: voting}
  annotations: {example.test/rewrite: /}
spec:
  ingressClassName: other # ingressd would take port 80 from other tests
  tls: [{hosts: [vote.example.test], secretName: vote-tls}]
  rules:
  - host: vote.example.test
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: vote, port: {name: vote}}}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: db, labels: {part-of: voting}}
spec:
  podSelector: {matchLabels: {app: db}}
  policyTypes: [Ingress, Egress]
  ingress:
  - from:
    - podSelector: {matchLabels: {app: worker}}
    - ipBlock: {cidr: 10.0.0.0/8, except: [10.1.0.0/16]}
    ports: [{protocol: TCP, port: 5432}]
  egress: [{}]
---
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata: {name: vote, labels: {part-of: voting}}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: vote}
  minReplicas: 2 # as many as the Deployment has, so that its generation does not change
  maxReplicas: 2
  metrics:
  - {type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 70}}}
  - {type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 100Mi}}}
  behavior: {scaleDown: {stabilizationWindowSeconds: 60, policies: [{type: Percent, value: 50, periodSeconds: 30}]}}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata: {name: vote, labels: {part-of: voting}}
spec: {maxUnavailable: 50%, selector: {matchLabels: {app: vote}}}

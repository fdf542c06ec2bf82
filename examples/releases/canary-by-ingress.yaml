# Two versions behind one name; a second Ingress chooses the requests for the new one. See README.md.
apiVersion: apps/v1
kind: Deployment
metadata: {name: wiki}
spec:
  replicas: 1
  selector:
    matchLabels: {app: wiki}
  template:
    metadata:
      labels: {app: wiki}
    spec:
      containers:
      - name: web
        image: example.test/hello:1
        env: [{name: PAGE, value: v1}]
        readinessProbe:
          tcpSocket: {port: 8080}
          periodSeconds: 1
---
apiVersion: v1
kind: Service
metadata: {name: wiki}
spec:
  selector: {app: wiki}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: wiki}
spec:
  rules:
  - host: wiki.home.arpa
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service: {name: wiki, port: {number: 80}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: wiki-canary}
spec:
  replicas: 1
  selector:
    matchLabels: {app: wiki-canary}
  template:
    metadata:
      labels: {app: wiki-canary}
    spec:
      containers:
      - name: web
        image: example.test/hello:1
        env: [{name: PAGE, value: v2}]
        readinessProbe:
          tcpSocket: {port: 8080}
          periodSeconds: 1
---
apiVersion: v1
kind: Service
metadata: {name: wiki-canary}
spec:
  selector: {app: wiki-canary}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: wiki-canary
  annotations:
    nginx.ingress.kubernetes.io/canary: "true"
    nginx.ingress.kubernetes.io/canary-by-header: X-Canary
    nginx.ingress.kubernetes.io/canary-weight: "0"
spec:
  rules:
  - host: wiki.home.arpa
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service: {name: wiki-canary, port: {number: 80}}

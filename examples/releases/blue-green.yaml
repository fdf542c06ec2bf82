# Two complete versions, of which the Service selects one. See README.md.
apiVersion: apps/v1
kind: Deployment
metadata: {name: news-blue}
spec:
  replicas: 1
  selector:
    matchLabels: {app: news, color: blue}
  template:
    metadata:
      labels: {app: news, color: blue}
    spec:
      containers:
      - name: web
        image: example.test/hello:1
        env: [{name: PAGE, value: v1}]
        readinessProbe:
          tcpSocket: {port: 8080}
          periodSeconds: 1
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: news-green}
spec:
  replicas: 1
  selector:
    matchLabels: {app: news, color: green}
  template:
    metadata:
      labels: {app: news, color: green}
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
metadata: {name: news}
spec:
  selector: {app: news, color: blue}
  ports: [{port: 80, targetPort: 8080}]

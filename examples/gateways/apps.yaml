# Three applications for docs/guides/gateways.md. The image is that of ../hello.yaml.
apiVersion: apps/v1
kind: Deployment
metadata: {name: wiki}
spec:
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
---
apiVersion: v1
kind: Service
metadata: {name: wiki}
spec:
  selector: {app: wiki}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: blog}
spec:
  selector:
    matchLabels: {app: blog}
  template:
    metadata:
      labels: {app: blog}
    spec:
      containers:
      - name: web
        image: example.test/hello:1
        env: [{name: PAGE, value: posts}]
        readinessProbe:
          tcpSocket: {port: 8080}
---
apiVersion: v1
kind: Service
metadata: {name: blog}
spec:
  selector: {app: blog}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: photos}
spec:
  selector:
    matchLabels: {app: photos}
  template:
    metadata:
      labels: {app: photos}
    spec:
      containers:
      - name: web
        image: example.test/hello:1
        env: [{name: PAGE, value: albums}]
        readinessProbe:
          tcpSocket: {port: 8080}
---
apiVersion: v1
kind: Service
metadata: {name: photos}
spec:
  selector: {app: photos}
  ports: [{port: 80, targetPort: 8080}]

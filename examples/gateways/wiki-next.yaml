# The next version of the wiki, for the canary in docs/guides/gateway-canary.md.
apiVersion: apps/v1
kind: Deployment
metadata: {name: wiki-next}
spec:
  selector:
    matchLabels: {app: wiki-next}
  template:
    metadata:
      labels: {app: wiki-next}
    spec:
      containers:
      - name: web
        image: example.test/hello:1
        env: [{name: PAGE, value: v2}]
        readinessProbe:
          tcpSocket: {port: 8080}
---
apiVersion: v1
kind: Service
metadata: {name: wiki-next}
spec:
  selector: {app: wiki-next}
  ports: [{port: 80, targetPort: 8080}]

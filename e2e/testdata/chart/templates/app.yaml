apiVersion: helm.example.com/v1
kind: Note
metadata: {name: note}
text: {{ .Values.text }}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: example.test/busybox:1
        command: [sh, -c, "echo {{ .Values.text }} >/index.html && exec httpd -f -h /"]

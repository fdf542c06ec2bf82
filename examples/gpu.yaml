# Each pod gets a device of the class gpu.example.com. See docs/guides/devices.md.
apiVersion: resource.k8s.io/v1
kind: ResourceClaimTemplate
metadata: {name: one-gpu}
spec:
  spec:
    devices:
      requests:
      - name: gpu
        exactly: {deviceClassName: gpu.example.com}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: transcoder}
spec:
  strategy: {type: Recreate} # with one device, the old pod must end first
  selector: {matchLabels: {app: transcoder}}
  template:
    metadata: {labels: {app: transcoder}}
    spec:
      resourceClaims:
      - {name: gpu, resourceClaimTemplateName: one-gpu}
      containers:
      - name: main
        image: busybox:1.37
        command: [sh, -c, "env; trap exit TERM; sleep 1000000 & wait"]
        resources:
          claims: [{name: gpu}]

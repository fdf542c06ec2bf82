# Home Assistant, at port 8123 of its node. It uses the node's network, so that it can discover devices.
apiVersion: v1
kind: Namespace
metadata: {name: home-assistant}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: config, namespace: home-assistant}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 5Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: home-assistant, namespace: home-assistant}
spec:
  strategy: {type: Recreate} # two pods must not open the same database
  selector: {matchLabels: {app: home-assistant}}
  template:
    metadata: {labels: {app: home-assistant}}
    spec:
      enableServiceLinks: false
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      containers:
      - name: home-assistant
        image: homeassistant/home-assistant:2025.10
        ports: [{name: http, containerPort: 8123}]
        readinessProbe: {tcpSocket: {port: http}}
        resources:
          requests: {memory: 512Mi}
          limits:
            memory: 2Gi
            # home.arpa/zigbee: 1 # a USB stick; see "Device files" in docs/guides/devices.md
        volumeMounts: [{name: config, mountPath: /config}]
      volumes: [{name: config, persistentVolumeClaim: {claimName: config}}]

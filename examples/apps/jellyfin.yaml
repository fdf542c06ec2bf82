# Jellyfin, a media server, at https://jellyfin.home.arpa. Enter the address and path of your NAS below.
apiVersion: v1
kind: Namespace
metadata: {name: jellyfin}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: config, namespace: jellyfin}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 5Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: jellyfin, namespace: jellyfin}
spec:
  strategy: {type: Recreate} # two pods must not open the same database
  selector: {matchLabels: {app: jellyfin}}
  template:
    metadata: {labels: {app: jellyfin}}
    spec:
      enableServiceLinks: false
      securityContext: {runAsUser: 1000, runAsGroup: 1000}
      containers:
      - name: jellyfin
        image: jellyfin/jellyfin:10.10.7
        ports: [{name: http, containerPort: 8096}]
        readinessProbe: {httpGet: {path: /health, port: http}}
        resources:
          requests: {memory: 512Mi}
          limits:
            memory: 2Gi
            # home.arpa/gpu: 1 # for transcoding; see "Device files" in docs/guides/devices.md
        volumeMounts:
        - {name: config, mountPath: /config}
        - {name: cache, mountPath: /cache}
        - {name: media, mountPath: /media, readOnly: true}
      volumes:
      - {name: config, persistentVolumeClaim: {claimName: config}}
      - {name: cache, emptyDir: {sizeLimit: 10Gi}}
      - {name: media, nfs: {server: nas.home.arpa, path: /media, readOnly: true}}
---
apiVersion: v1
kind: Service
metadata: {name: jellyfin, namespace: jellyfin}
spec:
  selector: {app: jellyfin}
  ports: [{name: http, port: 80, targetPort: http}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: jellyfin
  namespace: jellyfin
  annotations: {wherry.dev/certificates: "true"}
spec:
  tls: [{hosts: [jellyfin.home.arpa]}]
  rules:
  - host: jellyfin.home.arpa
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: jellyfin, port: {name: http}}}}

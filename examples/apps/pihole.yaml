# Pi-hole, a DNS server that blocks advertisements, with its page at https://pihole.home.arpa/admin. After applying, set a password:
#   wherry -n pihole create secret generic password --from-literal=password=…
# `wherry -n pihole get service dns` shows the addresses to enter in your router.
apiVersion: v1
kind: Namespace
metadata: {name: pihole}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: config, namespace: pihole}
spec:
  accessModes: [ReadWriteOnce]
  resources: {requests: {storage: 2Gi}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: pihole, namespace: pihole}
spec:
  strategy: {type: Recreate} # two pods must not open the same database
  selector: {matchLabels: {app: pihole}}
  template:
    metadata: {labels: {app: pihole}}
    spec:
      enableServiceLinks: false
      containers:
      - name: pihole
        image: pihole/pihole:2025.08.0
        env:
        - {name: FTLCONF_dns_listeningMode, value: all}
        - {name: FTLCONF_webserver_api_password, valueFrom: {secretKeyRef: {name: password, key: password}}}
        ports: [{name: http, containerPort: 80}]
        readinessProbe: {tcpSocket: {port: 53}}
        resources: {requests: {memory: 128Mi}, limits: {memory: 512Mi}}
        volumeMounts: [{name: config, mountPath: /etc/pihole}]
      volumes: [{name: config, persistentVolumeClaim: {claimName: config}}]
---
apiVersion: v1
kind: Service
metadata: {name: dns, namespace: pihole}
spec:
  type: LoadBalancer
  externalTrafficPolicy: Local # Pi-hole sees the addresses of its clients
  selector: {app: pihole}
  ports:
  - {name: udp, port: 53, protocol: UDP}
  - {name: tcp, port: 53, protocol: TCP}
---
apiVersion: v1
kind: Service
metadata: {name: pihole, namespace: pihole}
spec:
  selector: {app: pihole}
  ports: [{name: http, port: 80, targetPort: http}]
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: pihole
  namespace: pihole
  annotations: {wherry.dev/certificates: "true"}
spec:
  tls: [{hosts: [pihole.home.arpa]}]
  rules:
  - host: pihole.home.arpa
    http:
      paths:
      - {path: /, pathType: Prefix, backend: {service: {name: pihole, port: {name: http}}}}

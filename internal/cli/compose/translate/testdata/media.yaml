# volumes.nas.driver_opts: the data are on 192.0.2.2, and are not backed up
# services.2player.restart: the number of restarts is ignored, because reboots would count too
# services.vpn.dns: queries to the container's default DNS server bypass this VPN's tunnel; set `dns` to a server behind the tunnel
# services.worker.logging: ignored, because the node stores and rotates the logs
# services.worker.network_mode: the service can still reach its node and the DNS
# services.worker.volumes: each replica has its own /scratch, which ends with its container; use a named volume for data that must last
apiVersion: v1
kind: Namespace
metadata:
  name: media
  labels:
    compose.wherry.dev/project: media
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: network-default
  namespace: media
  labels:
    compose.wherry.dev/project: media
spec:
  podSelector:
    matchLabels:
      compose.wherry.dev/network.default: "true"
  ingress:
  - from:
    - podSelector:
        matchLabels:
          compose.wherry.dev/network.default: "true"
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: state
  namespace: media
  labels:
    compose.wherry.dev/project: media
  annotations:
    compose.wherry.dev/source: volume:state
    wherry.dev/grow: "true"
spec:
  accessModes:
  - ReadWriteOnce
  resources:
    requests:
      storage: 5Gi
  storageClassName: local
---
apiVersion: v1
kind: Secret
metadata:
  name: 2player-settings-20075a5145
  namespace: media
  labels:
    compose.wherry.dev/project: media
    compose.wherry.dev/service: 2player
stringData:
  settings: |
    volume = 11
---
apiVersion: v1
kind: Service
metadata:
  name: 2player
  namespace: media
  labels:
    compose.wherry.dev/project: media
    compose.wherry.dev/service: 2player
spec:
  selector:
    compose.wherry.dev/service: 2player
  clusterIP: None
  publishNotReadyAddresses: true
---
apiVersion: batch/v1
kind: Job
metadata:
  name: 2player
  namespace: media
  labels:
    compose.wherry.dev/project: media
    compose.wherry.dev/service: 2player
  annotations:
    compose.wherry.dev/replace-deleted-pods: "true"
spec:
  backoffLimit: 2147483647
  podReplacementPolicy: Failed
  template:
    metadata:
      labels:
        compose.wherry.dev/project: media
        compose.wherry.dev/service: 2player
      annotations:
        compose.wherry.dev/container: '{"prefix":"media-2player-","tmpfs":{"2player":[{"target":"/dev/shm","options":["mode=1777","size=67108864"]}]}}'
    spec:
      containers:
      - name: 2player
        image: player
        resources:
          requests:
            memory: 64Mi
        volumeMounts:
        - name: media
          readOnly: true
          recursiveReadOnly: IfPossible
          mountPath: /media
        - name: settings
          readOnly: true
          mountPath: /etc/player.ini
          subPath: settings
        imagePullPolicy: IfNotPresent
      restartPolicy: OnFailure
      terminationGracePeriodSeconds: 10
      dnsPolicy: None
      nodeSelector:
        kubernetes.io/hostname: n1
      automountServiceAccountToken: false
      hostNetwork: true
      hostPID: true
      securityContext:
        supplementalGroups:
        - 44
      dnsConfig:
        nameservers:
        - 192.0.2.53
      enableServiceLinks: false
      volumes:
      - name: media
        hostPath:
          path: /srv/media
      - name: settings
        secret:
          secretName: 2player-settings-20075a5145
          defaultMode: 256
---
apiVersion: v1
kind: Secret
metadata:
  name: vpn-env-4f24bec4dc
  namespace: media
  labels:
    compose.wherry.dev/project: media
    compose.wherry.dev/service: vpn
stringData:
  1-logging-level: debug
---
apiVersion: v1
kind: Service
metadata:
  name: vpn
  namespace: media
  labels:
    compose.wherry.dev/project: media
    compose.wherry.dev/service: vpn
  annotations:
    compose.wherry.dev/names: '[{"label":"compose.wherry.dev/network.default","network":"media_default","names":["vpn","vpn.home.arpa","media-vpn-1","fetcher","media-fetcher-1"]}]'
spec:
  selector:
    compose.wherry.dev/service: vpn
  clusterIP: None
  publishNotReadyAddresses: true
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: vpn.published
  namespace: media
  labels:
    compose.wherry.dev/project: media
    compose.wherry.dev/service: vpn
spec:
  podSelector:
    matchLabels:
      compose.wherry.dev/service: vpn
  ingress:
  - ports:
    - protocol: TCP
      port: 80
    - protocol: TCP
      port: 9000
    - protocol: UDP
      port: 6881
      endPort: 6883
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: vpn
  namespace: media
  labels:
    compose.wherry.dev/project: media
    compose.wherry.dev/service: vpn
spec:
  replicas: 1
  selector:
    matchLabels:
      compose.wherry.dev/service: vpn
  strategy:
    type: Recreate
  template:
    metadata:
      labels:
        compose.wherry.dev/network.default: "true"
        compose.wherry.dev/project: media
        compose.wherry.dev/service: vpn
      annotations:
        compose.wherry.dev/container: '{"prefix":"media-vpn-","hostname":"vpn.home.arpa","hostGateway":["host.docker.internal"]}'
        wherry.dev/container-options: '{"fetcher":{"ulimits":{"nofile":{"soft":1024,"hard":4096}}},"fetcher-pre-start-1":{"ulimits":{"nofile":{"soft":1024,"hard":4096}}},"vpn":{"devices":[{"hostPath":"/dev/net/tun"}]}}'
    spec:
      initContainers:
      - name: vpn
        image: vpn
        restartPolicy: Always
        readinessProbe:
          exec:
            command:
            - vpn
            - status
          timeoutSeconds: 30
          periodSeconds: 30
          failureThreshold: 3
        startupProbe:
          exec:
            command:
            - vpn
            - status
          timeoutSeconds: 30
          periodSeconds: 30
          failureThreshold: 2147483647
        imagePullPolicy: IfNotPresent
        securityContext:
          capabilities:
            add:
            - NET_ADMIN
      - name: fetcher-pre-start-1
        image: fetcher
        args:
        - chown
        - "1000"
        - /state
        env:
        - name: Logging:Level
          valueFrom:
            secretKeyRef:
              name: vpn-env-4f24bec4dc
              key: 1-logging-level
        volumeMounts:
        - name: media
          mountPath: /media
        - name: nas
          readOnly: true
          mountPath: /archive
        - name: state
          mountPath: /state
        imagePullPolicy: IfNotPresent
        securityContext:
          runAsUser: 0
      containers:
      - name: fetcher
        image: fetcher
        ports:
        - hostPort: 6881
          containerPort: 6881
          protocol: UDP
        - hostPort: 6882
          containerPort: 6882
          protocol: UDP
        - hostPort: 6883
          containerPort: 6883
          protocol: UDP
        - hostPort: 8080
          containerPort: 80
          protocol: TCP
        - hostPort: 8081
          containerPort: 80
          protocol: TCP
        - hostPort: 61246
          containerPort: 9000
          protocol: TCP
        env:
        - name: Logging:Level
          valueFrom:
            secretKeyRef:
              name: vpn-env-4f24bec4dc
              key: 1-logging-level
        restartPolicy: OnFailure
        volumeMounts:
        - name: media
          mountPath: /media
        - name: nas
          readOnly: true
          mountPath: /archive
        - name: state
          mountPath: /state
        lifecycle:
          postStart:
            exec:
              command:
              - /bin/sh
              - -c
              - (cd /state && touch 'it'\''s up')
        imagePullPolicy: IfNotPresent
      terminationGracePeriodSeconds: 10
      nodeSelector:
        kubernetes.io/hostname: n1
      automountServiceAccountToken: false
      securityContext:
        sysctls:
        - name: net.ipv4.tcp_syncookies
          value: "1"
      enableServiceLinks: false
      volumes:
      - name: media
        hostPath:
          path: /srv/media
      - name: nas
        nfs:
          server: 192.0.2.2
          path: /export
      - name: state
        persistentVolumeClaim:
          claimName: state
---
apiVersion: v1
kind: Service
metadata:
  name: worker
  namespace: media
  labels:
    compose.wherry.dev/project: media
    compose.wherry.dev/service: worker
spec:
  selector:
    compose.wherry.dev/service: worker
  clusterIP: None
  publishNotReadyAddresses: true
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: worker.isolated
  namespace: media
  labels:
    compose.wherry.dev/project: media
    compose.wherry.dev/service: worker
spec:
  podSelector:
    matchLabels:
      compose.wherry.dev/service: worker
  policyTypes:
  - Ingress
  - Egress
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: worker
  namespace: media
  labels:
    compose.wherry.dev/project: media
    compose.wherry.dev/service: worker
spec:
  replicas: 2
  selector:
    matchLabels:
      compose.wherry.dev/service: worker
  strategy:
    type: Recreate
  template:
    metadata:
      labels:
        compose.wherry.dev/project: media
        compose.wherry.dev/service: worker
      annotations:
        compose.wherry.dev/container: '{"prefix":"media-worker-","internal":true,"tmpfs":{"worker":[{"target":"/dev/shm","options":["mode=1777","size=67108864"]}]}}'
        wherry.dev/copy-image-files: scratch
    spec:
      containers:
      - name: worker
        image: worker
        volumeMounts:
        - name: scratch
          mountPath: /scratch
        - name: models
          mountPath: /models
        imagePullPolicy: IfNotPresent
      terminationGracePeriodSeconds: 10
      nodeSelector:
        kubernetes.io/hostname: n1
      automountServiceAccountToken: false
      shareProcessNamespace: true
      enableServiceLinks: false
      volumes:
      - name: scratch
        emptyDir: {}
      - name: models
        image:
          reference: models:1
          pullPolicy: IfNotPresent

# services.migrate.image: the configuration of localhost/my-shop-e26f51a570/migrate:latest is unknown, so its HEALTHCHECK and its VOLUMEs are missing; `wherry compose up` reads them from the image
apiVersion: v1
kind: Namespace
metadata:
  name: my-shop
  labels:
    compose.wherry.dev/project: my_shop
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: network-back
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
spec:
  podSelector:
    matchLabels:
      compose.wherry.dev/network.back: "true"
  ingress:
  - from:
    - podSelector:
        matchLabels:
          compose.wherry.dev/network.back: "true"
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: shared-network-proxy
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
spec:
  podSelector:
    matchLabels:
      compose.wherry.dev/shared.proxy: "true"
  ingress:
  - from:
    - podSelector:
        matchLabels:
          compose.wherry.dev/shared.proxy: "true"
      namespaceSelector:
        matchExpressions:
        - key: compose.wherry.dev/project
          operator: Exists
---
apiVersion: v1
kind: Secret
metadata:
  name: wherry-compose.middlewares
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
stringData:
  offer.json: '{"middlewares":{"staff":null},"names":{"web.my-shop.svc.cluster.local.":["web","shop_web"]}}'
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: db-data
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
  annotations:
    compose.wherry.dev/source: volume:db_data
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
kind: PersistentVolumeClaim
metadata:
  name: uploads
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
  annotations:
    compose.wherry.dev/source: directory:uploads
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
kind: PersistentVolumeClaim
metadata:
  name: web-shop
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
  annotations:
    compose.wherry.dev/source: anonymous-volume:web:/var/cache/shop
    wherry.dev/grow: "true"
spec:
  accessModes:
  - ReadWriteOnce
  resources:
    requests:
      storage: 1Gi
  storageClassName: local
---
apiVersion: v1
kind: Secret
metadata:
  name: my-db-password-e8dab4f086
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: my-db
stringData:
  password: swordfish
---
apiVersion: v1
kind: Service
metadata:
  name: my-db
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: my-db
  annotations:
    compose.wherry.dev/names: '[{"label":"compose.wherry.dev/network.back","network":"my_shop_back","names":["my_db","my_shop-my_db-1","database"]}]'
spec:
  selector:
    compose.wherry.dev/service: my-db
  clusterIP: None
  publishNotReadyAddresses: true
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: my-db.isolated
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: my-db
spec:
  podSelector:
    matchLabels:
      compose.wherry.dev/service: my-db
  egress:
  - to:
    - podSelector:
        matchLabels:
          compose.wherry.dev/network.back: "true"
  policyTypes:
  - Ingress
  - Egress
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: my-db
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: my-db
spec:
  replicas: 1
  selector:
    matchLabels:
      compose.wherry.dev/service: my-db
  strategy:
    type: Recreate
  template:
    metadata:
      labels:
        compose.wherry.dev/network.back: "true"
        compose.wherry.dev/project: my_shop
        compose.wherry.dev/service: my-db
      annotations:
        compose.wherry.dev/container: '{"prefix":"my_shop-my_db-","internal":true,"tmpfs":{"my-db":[{"target":"/dev/shm","options":["mode=1777","size=134217728"]}]}}'
        compose.wherry.dev/images: postgres:17=sha256:2
        wherry.dev/container-options: '{"my-db":{"stopSignal":"SIGINT"}}'
        wherry.dev/copy-image-files: db-data
    spec:
      containers:
      - name: my-db
        image: postgres:17
        volumeMounts:
        - name: db-data
          mountPath: /var/lib/postgresql/data
        - name: password
          readOnly: true
          mountPath: /run/secrets/password
          subPath: password
        readinessProbe:
          exec:
            command:
            - /bin/sh
            - -c
            - pg_isready
          timeoutSeconds: 30
          periodSeconds: 5
          failureThreshold: 3
        imagePullPolicy: IfNotPresent
      terminationGracePeriodSeconds: 60
      nodeSelector:
        kubernetes.io/hostname: n1
      automountServiceAccountToken: false
      enableServiceLinks: false
      volumes:
      - name: db-data
        persistentVolumeClaim:
          claimName: db-data
      - name: password
        secret:
          secretName: my-db-password-e8dab4f086
          defaultMode: 292
---
apiVersion: v1
kind: Service
metadata:
  name: migrate
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: migrate
  annotations:
    compose.wherry.dev/names: '[{"label":"compose.wherry.dev/network.back","network":"my_shop_back","names":["migrate","my_shop-migrate-1"]}]'
spec:
  selector:
    compose.wherry.dev/service: migrate
  clusterIP: None
  publishNotReadyAddresses: true
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: migrate.isolated
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: migrate
spec:
  podSelector:
    matchLabels:
      compose.wherry.dev/service: migrate
  egress:
  - to:
    - podSelector:
        matchLabels:
          compose.wherry.dev/network.back: "true"
  policyTypes:
  - Ingress
  - Egress
---
apiVersion: batch/v1
kind: Job
metadata:
  name: migrate
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: migrate
spec:
  backoffLimit: 0
  podReplacementPolicy: Failed
  template:
    metadata:
      labels:
        compose.wherry.dev/network.back: "true"
        compose.wherry.dev/project: my_shop
        compose.wherry.dev/service: migrate
      annotations:
        compose.wherry.dev/container: '{"prefix":"my_shop-migrate-","internal":true,"tmpfs":{"migrate":[{"target":"/dev/shm","options":["mode=1777","size=67108864"]}]}}'
        wherry.dev/start-after: my-db
    spec:
      containers:
      - name: migrate
        image: localhost/my-shop-e26f51a570/migrate:latest
        imagePullPolicy: IfNotPresent
      restartPolicy: Never
      terminationGracePeriodSeconds: 10
      nodeSelector:
        kubernetes.io/hostname: n1
      automountServiceAccountToken: false
      enableServiceLinks: false
---
apiVersion: v1
kind: Secret
metadata:
  name: web-env-c54de63e72
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: web
stringData:
  DATABASE: postgres://shop:swordfish@my_db/shop
  EMPTY: ""
---
apiVersion: v1
kind: Secret
metadata:
  name: web-conf-db02636921
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: web
stringData:
  1-sites-shop-conf: |
    listen 80
---
apiVersion: v1
kind: Secret
metadata:
  name: web-start-sh-a6350c63c3
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: web
stringData:
  start.sh: |
    #!/bin/sh
    exec shop
---
apiVersion: v1
kind: Service
metadata:
  name: web
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: web
  annotations:
    compose.wherry.dev/auth-ports: compose.wherry.dev/shared.proxy
    compose.wherry.dev/names: '[{"label":"compose.wherry.dev/network.back","network":"my_shop_back","names":["web","shop_web"]},{"label":"compose.wherry.dev/shared.proxy","network":"proxy","names":["web","shop_web"]}]'
spec:
  selector:
    compose.wherry.dev/service: web
  clusterIP: None
  publishNotReadyAddresses: true
---
apiVersion: v1
kind: Secret
metadata:
  name: web-auth-5f7f0e659a
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: web
stringData:
  auth: |
    ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: admin
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: web
  annotations:
    nginx.ingress.kubernetes.io/auth-secret: web-auth-5f7f0e659a
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
    nginx.ingress.kubernetes.io/use-regex: "true"
    wherry.dev/certificates: "true"
spec:
  tls:
  - hosts:
    - shop.example.com
  rules:
  - host: shop.example.com
    http:
      paths:
      - path: /admin
        pathType: ImplementationSpecific
        backend:
          service:
            name: web-http
            port:
              number: 80
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: shop
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: web
  annotations:
    nginx.ingress.kubernetes.io/force-ssl-redirect: "true"
    wherry.dev/certificates: "true"
spec:
  tls:
  - hosts:
    - shop.example.com
  rules:
  - host: shop.example.com
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service:
            name: web-http
            port:
              number: 80
---
apiVersion: v1
kind: Service
metadata:
  name: web-http
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: web
spec:
  ports:
  - name: port-80
    port: 80
    targetPort: 80
  selector:
    compose.wherry.dev/service: web
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
  namespace: my-shop
  labels:
    compose.wherry.dev/project: my_shop
    compose.wherry.dev/service: web
  annotations:
    com.example.team: sales
spec:
  replicas: 1
  selector:
    matchLabels:
      compose.wherry.dev/service: web
  strategy:
    type: Recreate
  template:
    metadata:
      labels:
        compose.wherry.dev/network.back: "true"
        compose.wherry.dev/project: my_shop
        compose.wherry.dev/service: web
        compose.wherry.dev/shared.proxy: "true"
      annotations:
        compose.wherry.dev/container: '{"name":"shop_web","prefix":"my_shop-web-","tmpfs":{"web":[{"target":"/tmp","options":["size=64m"]},{"target":"/dev/shm","options":["mode=1777","size=67108864"]}]}}'
        compose.wherry.dev/images: example.com/shop:2=sha256:1
        wherry.dev/copy-image-files: web-shop
        wherry.dev/start-after: my-db
    spec:
      containers:
      - name: web
        image: example.com/shop:2
        args:
        - serve
        - --at=$$(hostname)
        - --pid=$$$
        ports:
        - hostPort: 8080
          containerPort: 80
          protocol: TCP
          hostIP: 127.0.0.1
        envFrom:
        - secretRef:
            name: web-env-c54de63e72
        resources:
          limits:
            cpu: 500m
            memory: 512Mi
          requests:
            cpu: "0"
            memory: "0"
        volumeMounts:
        - name: conf
          readOnly: true
          mountPath: /etc/shop
        - name: start-sh
          readOnly: true
          mountPath: /start.sh
          subPath: start.sh
        - name: uploads
          mountPath: /srv/uploads
        - name: uploads
          mountPath: /srv/large
          subPath: large
        - name: web-shop
          mountPath: /var/cache/shop
        readinessProbe:
          exec:
            command:
            - shop
            - check
          timeoutSeconds: 30
          periodSeconds: 2
          failureThreshold: 3
        imagePullPolicy: IfNotPresent
        securityContext:
          capabilities:
            drop:
            - ALL
          runAsUser: 70
          runAsGroup: 71
          readOnlyRootFilesystem: true
          allowPrivilegeEscalation: false
      terminationGracePeriodSeconds: 10
      nodeSelector:
        kubernetes.io/hostname: n1
      automountServiceAccountToken: false
      enableServiceLinks: false
      volumes:
      - name: conf
        secret:
          secretName: web-conf-db02636921
          items:
          - key: 1-sites-shop-conf
            path: sites/shop.conf
      - name: start-sh
        secret:
          secretName: web-start-sh-a6350c63c3
          items:
          - key: start.sh
            path: start.sh
            mode: 493
      - name: uploads
        persistentVolumeClaim:
          claimName: uploads
      - name: web-shop
        persistentVolumeClaim:
          claimName: web-shop

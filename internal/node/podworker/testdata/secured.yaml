metadata: {name: web, namespace: demo, uid: uid-1}
spec:
  restartPolicy: Always
  hostname: h
  subdomain: s
  setHostnameAsFQDN: true
  shareProcessNamespace: true
  securityContext:
    runAsUser: 1000
    runAsGroup: 2000
    fsGroup: 3000
    supplementalGroups: [4000]
    supplementalGroupsPolicy: Strict
    seccompProfile: {type: Unconfined}
    sysctls: [{name: net.ipv4.tcp_syncookies, value: "1"}]
  initContainers:
  - {name: root, image: img, securityContext: {runAsUser: 0, runAsNonRoot: true}}
  - {name: sidecar, image: img, restartPolicy: Always, resources: {requests: {cpu: 100m, memory: 64Mi}, limits: {cpu: 200m, memory: 128Mi}}}
  containers:
  - name: pod-wide
    image: img
    resources: {requests: {cpu: 500m, memory: 128Mi}, limits: {cpu: "1", memory: 256Mi}}
  - name: own
    image: img
    resources: {limits: {cpu: 1500m}}
    securityContext:
      runAsUser: 1
      runAsGroup: 2
      readOnlyRootFilesystem: true
      allowPrivilegeEscalation: false
      capabilities: {add: [NET_ADMIN], drop: [ALL]}
      seccompProfile: {type: Localhost, localhostProfile: ../x/p.json}
  - name: privileged
    image: img
    securityContext: {privileged: true}
status: {qosClass: Burstable}

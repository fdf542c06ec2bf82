metadata: {name: web, namespace: demo, uid: uid-1, labels: {app: web}}
spec:
  restartPolicy: Always
  hostNetwork: true
  hostPID: true
  hostIPC: true
  containers:
  - name: a
    image: img
    env: [{name: SUB, value: deep}]
    volumeMounts:
    - {name: scratch, mountPath: /scratch/}
    - {name: scratch, mountPath: /part, subPath: x/y}
    - {name: scratch, mountPath: /expr, subPathExpr: "$(SUB)/z", readOnly: true, recursiveReadOnly: Enabled}
    - {name: host, mountPath: /host, mountPropagation: HostToContainer}
    - {name: host, mountPath: /both, mountPropagation: Bidirectional}
    - {name: down, mountPath: /down}
    - {name: scratch, mountPath: /etc/hosts, subPath: hosts}
  - name: missing
    image: img
    volumeMounts: [{name: none, mountPath: /x}]
  volumes:
  - {name: scratch, emptyDir: {}}
  - {name: host, hostPath: {path: /srv}}
  - {name: down, downwardAPI: {items: [{path: labels, fieldRef: {fieldPath: metadata.labels}}]}}
status: {qosClass: BestEffort}

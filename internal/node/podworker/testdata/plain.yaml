metadata: {name: web, namespace: demo, uid: uid-1}
spec:
  restartPolicy: Always
  containers:
  - {name: image-only, image: img}
  - {name: args, image: img, args: ["x$(N)", "$(NONE)"], env: [{name: N, value: "1"}]}
  - {name: command, image: img, command: ["/c", "$(KUBERNETES_SERVICE_HOST)"], workingDir: /w, tty: true, stdin: true, stdinOnce: true, terminationMessagePath: /dev/termination-log}
status: {qosClass: BestEffort}

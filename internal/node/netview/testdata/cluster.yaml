kind: Namespace
metadata: {name: demo}
---
kind: Node
metadata: {name: n1}
spec: {podCIDRs: [10.244.0.0/24]}
status: {addresses: [{type: Hostname, address: n1}, {type: InternalIP, address: 10.0.0.1}]}
---
kind: Node
metadata: {name: n3}
spec: {podCIDR: 10.244.2.0/24}
status: {addresses: [{type: InternalIP, address: 10.0.0.3}]}
---
kind: Node
metadata: {name: n2}
spec: {podCIDR: 10.244.1.0/24}
status: {addresses: [{type: InternalIP, address: 10.0.0.2}]}
---
kind: Service
metadata: {namespace: default, name: kubernetes}
spec:
  clusterIP: 10.96.0.1
  clusterIPs: [10.96.0.1]
  ports: [{name: https, port: 443, protocol: TCP}]
---
kind: Service
metadata: {namespace: demo, name: my-web}
spec:
  type: NodePort
  clusterIP: 10.96.0.5
  clusterIPs: [10.96.0.5]
  externalIPs: [192.0.2.7]
  externalTrafficPolicy: Local
  internalTrafficPolicy: Local
  sessionAffinity: ClientIP
  sessionAffinityConfig: {clientIP: {timeoutSeconds: 60}}
  ports:
  - {name: http, port: 80, protocol: TCP, nodePort: 30080}
  - {name: dns, port: 53, protocol: UDP}
---
kind: Service
metadata: {namespace: demo, name: balanced}
spec:
  type: LoadBalancer
  loadBalancerClass: example.com/other
  clusterIP: 10.96.0.6
  sessionAffinity: ClientIP
  ports: [{port: 80, protocol: SCTP}]
status: {loadBalancer: {ingress: [{ip: 192.0.2.8}, {ip: 192.0.2.9, ipMode: Proxy}, {hostname: x.test}]}}
---
kind: Service
metadata: {namespace: demo, name: headless}
spec: {clusterIP: None, ports: [{port: 80, protocol: TCP}]}
---
kind: Service
metadata: {namespace: demo, name: outside}
spec: {type: ExternalName, externalName: example.test}
---
kind: Service
metadata: {namespace: demo, name: portless}
spec: {clusterIP: 10.96.0.9}
---
kind: EndpointSlice
metadata: {namespace: demo, name: my-web-a, labels: {kubernetes.io/service-name: my-web}}
addressType: IPv4
ports: [{name: http, port: 8080, protocol: TCP}, {name: dns, port: 5353, protocol: UDP}]
endpoints:
- {addresses: [10.244.1.2], conditions: {ready: true}}
- {addresses: [10.244.0.2], conditions: {}}
- {addresses: [10.244.0.3], conditions: {ready: false, serving: true, terminating: true}}
---
kind: EndpointSlice
metadata: {namespace: demo, name: my-web-b, labels: {kubernetes.io/service-name: my-web}}
addressType: IPv4
ports: [{name: http, port: 9090, protocol: TCP}]
endpoints: [{addresses: [10.244.2.2], conditions: {ready: true}}]
---
kind: EndpointSlice
metadata: {namespace: demo, name: my-web-c, labels: {kubernetes.io/service-name: my-web}}
addressType: FQDN
ports: [{name: http, port: 9090, protocol: TCP}]
endpoints: [{addresses: [x.test], conditions: {ready: true}}]
---
kind: Pod
metadata: {namespace: demo, name: hosted}
spec:
  initContainers: [{name: s, restartPolicy: Always, ports: [{hostPort: 81, containerPort: 8081, protocol: TCP}]}, {name: i, ports: [{hostPort: 82, containerPort: 8082}]}]
  containers: [{name: a, ports: [{hostPort: 80, containerPort: 8080, protocol: UDP, hostIP: 10.0.0.1}, {containerPort: 99}, {hostPort: 83, containerPort: 83, hostIP: 0.0.0.0}]}]
status: {phase: Running, podIP: 10.244.0.9}
---
kind: Pod
metadata: {namespace: demo, name: on-the-host}
spec: {hostNetwork: true, containers: [{name: a, ports: [{hostPort: 84, containerPort: 84}]}]}
status: {phase: Running, podIP: 10.0.0.1}
---
kind: Pod
metadata: {namespace: demo, name: ended}
spec: {containers: [{name: a, ports: [{hostPort: 85, containerPort: 85}]}]}
status: {phase: Succeeded, podIP: 10.244.0.8}
---
kind: Pod
metadata: {namespace: demo, name: without-address}
spec: {containers: [{name: a, ports: [{hostPort: 86, containerPort: 86}]}]}

apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web, namespace: shop, creationTimestamp: "2026-01-02T02:00:00Z"}
spec:
  ingressClassName: edge
  tls: [{hosts: [a.example.com], secretName: cert}]
  defaultBackend: {resource: {apiGroup: example.com, kind: Bucket, name: files}}
  rules:
  - {host: a.example.com, http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}]}}
  - {host: "*.example.com", http: {paths: [{path: /x, pathType: Exact, backend: {service: {name: web, port: {name: http}}}}]}}
  - {host: c.example.com}
  - {host: d.example.com}
status: {loadBalancer: {ingress: [{ip: 192.0.2.7}, {hostname: lb.example.com}]}}
---
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: edge, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {controller: example.com/edge, parameters: {apiGroup: example.com, kind: Edge, name: default}}
---
apiVersion: networking.k8s.io/v1
kind: IPAddress
metadata: {name: 10.96.0.10, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {parentRef: {resource: services, namespace: kube-system, name: kube-dns}}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: web, namespace: shop, creationTimestamp: "2026-01-02T02:00:00Z"}
spec:
  podSelector: {matchLabels: {app: web}}
  ingress: [{from: [{podSelector: {}, namespaceSelector: {}}], ports: [{port: http}, {port: 80, endPort: 90}]}]
  egress: [{to: [{ipBlock: {cidr: 192.0.2.0/24, except: [192.0.2.128/25]}}]}]
---
apiVersion: networking.k8s.io/v1
kind: ServiceCIDR
metadata: {name: kubernetes, creationTimestamp: "2026-01-02T02:00:00Z"}
spec: {cidrs: [10.96.0.0/16, "2001:db8::/108"]}
status: {conditions: [{type: Ready, status: "True", reason: "Ready", message: "", lastTransitionTime: "2026-01-02T02:00:00Z"}]}

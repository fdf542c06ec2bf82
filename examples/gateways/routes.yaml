# routes.yaml
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: wiki}
spec:
  parentRefs: [{name: internal, namespace: network, sectionName: https}]
  hostnames: [wiki.home.arpa]
  rules:
  - backendRefs: [{name: wiki, port: 80}]
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: blog}
spec:
  parentRefs: [{name: external, namespace: network, sectionName: https}]
  hostnames: [blog.example.com]
  rules:
  - backendRefs: [{name: blog, port: 80}]

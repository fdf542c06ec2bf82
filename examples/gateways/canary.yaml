# canary.yaml
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: wiki}
spec:
  parentRefs: [{name: internal, namespace: network, sectionName: https}]
  hostnames: [wiki.home.arpa]
  rules:
  - backendRefs:
    - {name: wiki, port: 80, weight: 100}
    - {name: wiki-next, port: 80, weight: 0}
  - matches: [{headers: [{name: X-Canary, value: always}]}]
    backendRefs: [{name: wiki-next, port: 80}]

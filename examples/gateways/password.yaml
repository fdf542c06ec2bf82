# password.yaml
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata:
  name: photos
  annotations:
    nginx.ingress.kubernetes.io/auth-type: basic
    nginx.ingress.kubernetes.io/auth-secret: family
spec:
  parentRefs: [{name: external, namespace: network, sectionName: https}]
  hostnames: [photos.example.com]
  rules:
  - backendRefs: [{name: photos, port: 80}]

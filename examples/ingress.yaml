# The page of hello.yaml under a name, for clients outside the cluster:
#
#   wherry apply -f examples/hello.yaml -f examples/ingress.yaml
#   wherry -n demo get ingress hello     # ADDRESS has the nodes' addresses
#   curl --resolve hello.home.arpa:80:ADDRESS http://hello.home.arpa/
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata:
  name: hello
  namespace: demo
spec:
  rules:
  - host: hello.home.arpa
    http:
      paths:
      - path: /
        pathType: Prefix
        backend:
          service:
            name: hello
            port: {name: http}

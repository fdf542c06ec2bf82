# The gRPC API. `make check` lints it and holds it against the image in
# proto/wherry.binpb, which `make api-image` moves on when an addition is meant.
version: v2
modules:
  - path: proto
lint:
  use:
    - STANDARD
  except:
    - SERVICE_SUFFIX # the services are named as design and users name them: Pods, not PodsService
breaking:
  use:
    - FILE

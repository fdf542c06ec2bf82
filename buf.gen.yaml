# `make generate` runs this with the plugins that tools/go.mod pins. The option go_package of a file names its directory.
version: v2
plugins:
  - local: protoc-gen-go
    out: .
    opt: module=github.com/wherry-project/wherry
  - local: protoc-gen-go-grpc
    out: .
    opt: module=github.com/wherry-project/wherry

# scripts/package.sh appends the compression, the maintainer scripts and the list of files.
name: wherry
arch: ${ARCH}
version: ${PACKAGE_VERSION}
version_schema: none
section: admin
priority: optional
maintainer: The Wherry authors <wherry-project@users.noreply.github.com>
homepage: https://github.com/wherry-project/wherry
license: Apache-2.0
description: |
  Kubernetes' API and behaviour in two small daemons
  Wherry runs containers from Kubernetes manifests on one machine or on many.
  This package has the control plane (controld), the node (noded) and the
  command line (wherry). Installing it starts nothing: run "wherry cluster
  create" on the first machine, and "wherry cluster join" on the others.
depends: [e2fsprogs]

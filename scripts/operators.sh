#!/usr/bin/env bash
# Builds the programs of other projects that `make suite NAME=operators` runs, and
# collects their manifests and CustomResourceDefinitions.
#
# usage: scripts/operators.sh DIRECTORY
set -euo pipefail
out=$(realpath -m "${1:?usage: scripts/operators.sh DIRECTORY}")
cd "$(dirname "$0")/.."

# The programs share no compiled packages with Wherry, because they need other
# versions of its modules. They compile much faster without inlining.
build() {
	CGO_ENABLED=0 go -C "$1" build -buildvcs=false -gcflags 'all=-l -dwarf=false' -ldflags '-s -w' -o "$out/" "${@:2}"
}

# usage: required GO_MOD_DIRECTORY MODULE. Prints the module's directory.
required() { go -C "$1" list -m -f '{{.Dir}}' "$2"; }

# usage: definitions PROJECT MODULE@VERSION PATTERN
definitions() {
	go -C / mod download "$2"
	# shellcheck disable=SC2086 # the pattern is to be expanded
	install -D -m 644 -t "$out/definitions/$1" "$(required / "$2")"/$3
}

mkdir -p "$out"
build e2e/operator . tool
build tools/metricsserver tool

rm -rf "$out/manifests" "$out/definitions"
install -m 644 "$(required e2e/operator k8s.io/sample-controller)/artifacts/examples/crd-status-subresource.yaml" "$out/"
install -D -m 644 -t "$out/manifests/kube-state-metrics" "$(required e2e/operator k8s.io/kube-state-metrics/v2)"/examples/standard/*
install -D -m 644 -t "$out/manifests/metrics-server" "$(required tools/metricsserver sigs.k8s.io/metrics-server)"/manifests/base/*

definitions argo-cd github.com/argoproj/argo-cd/v3@v3.4.18 'manifests/crds/*-crd.yaml'
definitions cert-manager github.com/cert-manager/cert-manager@v1.21.3 'deploy/crds/*.yaml'
definitions cloudnative-pg github.com/cloudnative-pg/cloudnative-pg@v1.30.2 'config/crd/bases/*.yaml'
definitions gateway-api sigs.k8s.io/gateway-api@v1.6.3 'config/crd/standard/*.io_[!v]*.yaml'
definitions prometheus-operator github.com/prometheus-operator/prometheus-operator@v0.92.1 'example/prometheus-operator-crd/*.yaml'

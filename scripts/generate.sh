#!/usr/bin/env bash
# Generates files from proto/: the Go code and the descriptor set for gRPC
# reflection. With --check it changes no files: it generates into a temporary
# directory, prints the differences, and fails if there are any.
#
# usage: scripts/generate.sh [--check] [DIRECTORY OF THE TOOLS]
set -euo pipefail
cd "$(dirname "$0")/.."

check=
if [[ ${1:-} == --check ]]; then
	check=1
	shift
fi
tools=$(realpath "${1:-.cache/tools}")
export PATH="$tools:$PATH"

# All generated files, which --check compares.
generated=(client/wherryv1 gen/internalv1 internal/apiserver/descriptors/descriptors.binpb)

# The Kubernetes messages that are sent in google.protobuf.Any. They are not
# fields of Wherry's messages, so no import includes them. This list adds them to
# the descriptors for reflection.
kubernetes=(
	api/{core,apps,batch,policy,networking,discovery,events,coordination,rbac,storage,scheduling,node}/v1 api/scheduling/v1alpha3
	api/autoscaling/v{1,2}
	api/{authentication,authorization,certificates,admissionregistration,flowcontrol,resource,storagemigration}/v1
	apimachinery/pkg/{api/resource,apis/meta/v1,runtime,runtime/schema,util/intstr}
	apiextensions-apiserver/pkg/apis/apiextensions/v1 kube-aggregator/pkg/apis/apiregistration/v1
	metrics/pkg/apis/metrics/{v1,v1beta1}
)

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

root=$scratch/out
mkdir -p "$root/internal/apiserver/descriptors"

buf generate --output "$root"

protos=$scratch/protos
mkdir -p "$protos/wherry"
go mod download k8s.io/api k8s.io/apimachinery k8s.io/apiextensions-apiserver k8s.io/kube-aggregator k8s.io/metrics
cp -r proto/wherry/v1 "$protos/wherry/"
for at in "${kubernetes[@]}"; do
	module=k8s.io/${at%%/*}
	install -D -m 644 "$(go list -m -f '{{.Dir}}' "$module")/${at#*/}/generated.proto" "$protos/k8s.io/$at/generated.proto"
done
buf build "$protos" --exclude-source-info --as-file-descriptor-set -o "$root/internal/apiserver/descriptors/descriptors.binpb"

if [[ -z $check ]]; then
	rm -rf "${generated[@]}"
	cp -r "$root/." .
	exit 0
fi
stale=0
for at in "${generated[@]}"; do
	diff -rq "$at" "$root/$at" || stale=1
done
if ((stale)); then
	echo "generated files are not what proto/ and tools/go.mod make: run \`make generate\` and commit the result" >&2
	exit 1
fi

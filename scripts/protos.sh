#!/usr/bin/env bash
# Copies the .proto files that a client needs into a directory: Wherry's public ones, Kubernetes' and Google's.
# The descriptor set for reflection and the release's archive are made of them.
#
# usage: scripts/protos.sh DIRECTORY [DIRECTORY OF GOOGLE'S FILES]
set -euo pipefail
out=$(realpath -m "${1:?usage: scripts/protos.sh DIRECTORY}")
cd "$(dirname "$0")/.."

# The Kubernetes messages that are sent in google.protobuf.Any. They are not
# fields of Wherry's messages, so no import includes them.
kubernetes=(
	api/{core,apps,batch,policy,networking,discovery,events,coordination,rbac,storage,scheduling,node}/v1 api/scheduling/v1alpha3
	api/autoscaling/v{1,2}
	api/{authentication,authorization,certificates,admissionregistration,flowcontrol,resource,storagemigration}/v1
	apimachinery/pkg/{api/resource,apis/meta/v1,runtime,runtime/schema,util/intstr}
	apiextensions-apiserver/pkg/apis/apiextensions/v1 kube-aggregator/pkg/apis/apiregistration/v1
	metrics/pkg/apis/metrics/{v1,v1beta1}
)

mkdir -p "$out/wherry"
cp -r proto/wherry/v1 "$out/wherry/"
cp -r "${2:-gen/protos}/google" "$out/"
modules=(k8s.io/{api,apimachinery,apiextensions-apiserver,kube-aggregator,metrics})
go mod download "${modules[@]}"
go list -m -f '{{.Path}} {{.Dir}}' "${modules[@]}" | while read -r module dir; do
	for at in "${kubernetes[@]}"; do
		[[ k8s.io/${at%%/*} != "$module" ]] || install -D -m 644 "$dir/${at#*/}/generated.proto" "$out/k8s.io/$at/generated.proto"
	done
done

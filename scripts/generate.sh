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
generated=(client/wherryv1 gen/internalv1 gen/protos internal/apiserver/descriptors/descriptors.binpb)

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT

root=$scratch/out
mkdir -p "$root/internal/apiserver/descriptors"

buf generate --output "$root"

go -C tools run ./googleprotos "$root/gen/protos"

# Two encoded sets, one after the other, are one set. Only Wherry's files keep their comments: Kubernetes' take a megabyte.
scripts/protos.sh "$scratch/protos" "$root/gen/protos"
cd "$scratch/protos"
{
	buf build --as-file-descriptor-set --exclude-path wherry --exclude-source-info -o -
	buf build --as-file-descriptor-set --path wherry --exclude-imports -o -
} >"$root/internal/apiserver/descriptors/descriptors.binpb"
cd "$OLDPWD"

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

#!/usr/bin/env bash
# Fills a directory with one archive for each image, which a testbed can load. It removes the directory's other archives.
#
# usage: scripts/pull.sh DIRECTORY IMAGE…
set -euo pipefail
: "${2:?usage: scripts/pull.sh DIRECTORY IMAGE…}"
dir=$1
mkdir -p "$dir"
rm -f "$dir"/*.tar
for image in "${@:2}"; do
	echo "pull $image"
	skopeo copy --quiet --retry-times 3 "docker://$image" "docker-archive:$dir/${image//[\/:]/_}.tar:$image"
done

#!/usr/bin/env bash
# Packs built programs, and prints the paths of the results. The same programs and commit
# always give the same bytes.
#
# usage: scripts/package.sh SOURCE OUT FORMAT…
#
# SOURCE is a directory of programs, or a tree that this script has made. The formats:
#   tree           OUT/{usr,etc}, the files that every other way of installing copies
#   deb, rpm, tar  the packages
#   client         a .tar.gz with wherry alone
#   api            a .tar.gz with the .proto files for clients, and their descriptor set; SOURCE is not used
#   licences       LICENSES.txt, for all programs below SOURCE
# VERSION overrides scripts/version.sh. NATIVE is a directory of programs that run on this
# machine, if those of SOURCE do not. COMPRESSION=none makes a .deb quickly. NFPM names nfpm.
set -euo pipefail
shopt -s inherit_errexit
(($# >= 3)) || { sed -n 's/^# usage: /usage: /p' "$0" >&2 && exit 2; }
source=$(realpath "$1") out=$(realpath -m "$2")
shift 2
native=$(realpath "${NATIVE:-$source}")
cd "$(dirname "$0")/.."
umask 022
export LC_ALL=C TZ=UTC
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(scripts/version.sh time)}
programs=(controld noded ingressd wherry podshim podrun)
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir -p "$out"

# dpkg and rpm both sort 0.2.0~rc1 < 0.2.0 < 0.2.0+7.g1a2b < 0.2.0+10.g0c0d < 0.2.1.
version=$(sed -E 's/^v//; s/-([0-9]+)-g([0-9a-f]+)/+\1.g\2/; s/-dirty$/+dirty/; s/-/~/; s/-/./g' <<<"${VERSION:-$(scripts/version.sh)}")
if [[ ! $version =~ ^[0-9][0-9A-Za-z.+~]*$ ]]; then
	echo "VERSION=${VERSION:-}: must be like v0.2.0 or v0.2.0-rc1" >&2
	exit 1
fi
# GitHub renames the files of a release that contain a tilde.
label=${version/'~'/-}

# put MODE FILE writes standard input to a file.
put() { install -D -m "$1" /dev/stdin "$2"; }

# hook NAME prints a script of packaging/hooks as a complete program.
hook() { printf '#!/bin/sh\nset -e\n' && grep -hv '^# shellcheck' packaging/host.sh "packaging/hooks/$1.sh"; }

# built KEY PROGRAM prints GOOS or GOARCH of a program.
built() { go version -m "$2" | sed -n "s/^\tbuild\t$1=//p"; }

# licences PROGRAM… prints Wherry's licence, and those of everything that the programs link.
licences() {
	local module dir file files
	printf 'Wherry, https://github.com/wherry-project/wherry\n\n'
	cat LICENSE
	command -v go >/dev/null || return 0 # `sudo make install`, which passes nothing on to others
	printf '\n==== The Go standard library\n\n'
	cat "$(go env GOROOT)/LICENSE" 2>/dev/null || cat "/usr/share/doc/golang-$(go env GOVERSION | grep -oE '1\.[0-9]+')-go/copyright"
	# The module in client/ has Wherry's licence.
	go version -m "$@" | awk -v own="$(go list -m)/client" '$1 == "dep" && $2 != own { print $2 }' | sort -u |
		xargs go list -m -f '{{with or .Replace .}}{{.Path}}@{{.Version}} {{.Dir}}{{end}}' >"$work/modules"
	while read -r module dir; do
		files=$(find "${dir:?$module is not downloaded}" -name testdata -prune -o -type f -regextype egrep \
			-iregex '.*/(licen[cs]e|copying|notice|patents)[^/]*' ! -name '*.go' -printf '%P\n' | sort)
		if [[ -z $files ]]; then
			echo "the module $module has no licence file" >&2
			return 1
		fi
		while read -r file; do
			printf '\n==== %s: %s\n\n%s\n' "$module" "$file" "$(<"$dir/$file")"
		done <<<"$files"
	done <"$work/modules"
	if [[ $* == *podrun* ]]; then
		printf '\n==== %s\n%s\n\n' "podrun is statically linked with the GNU C Library and libseccomp, unchanged from Debian." \
			"Their sources are Debian's packages glibc and libseccomp; \`make build\` links podrun with other versions."
		cat /usr/share/common-licenses/LGPL-2.1 2>/dev/null || echo 'Both are under the GNU Lesser General Public License 2.1.'
	fi
}

# api_licences prints the licences of the .proto files.
api_licences() {
	printf '==== wherry, k8s.io and google/rpc\n\n%s\n\n==== google/protobuf\n\n' "$(<LICENSE)"
	go mod download google.golang.org/protobuf
	cat "$(go list -m -f '{{.Dir}}' google.golang.org/protobuf)/LICENSE"
}

# stage DIR writes the files of an installation with the prefix /usr.
stage() {
	local usr=$1/usr p
	for p in "${programs[@]}"; do
		if [[ ! -x $source/$p ]]; then
			echo "$source/$p is missing: run \`make\` first" >&2
			exit 1
		fi
		install -D "$source/$p" "$usr/bin/$p"
	done
	install -D -m 644 -t "$usr/lib/systemd/system" packaging/systemd/*
	hook generator | put 755 "$usr/lib/systemd/system-generators/wherry"
	put 644 "$usr/lib/systemd/network/05-wherry.network" <packaging/network/wherry.network
	put 644 "$usr/lib/systemd/networkd.conf.d/50-wherry.conf" <packaging/network/networkd.conf
	put 644 "$usr/lib/NetworkManager/conf.d/50-wherry.conf" <packaging/network/networkmanager.conf
	put 644 "$1/etc/needrestart/conf.d/wherry.conf" <packaging/needrestart.conf
	"$native/wherry" completion bash | put 644 "$usr/share/bash-completion/completions/wherry"
	"$native/wherry" completion zsh | put 644 "$usr/share/zsh/site-functions/_wherry"
	"$native/wherry" completion fish | put 644 "$usr/share/fish/vendor_completions.d/wherry.fish"
	scripts/manual.sh page "$native/wherry" | gzip -9n | put 644 "$usr/share/man/man1/wherry.1.gz"
	for p in controld noded; do
		scripts/manual.sh page "$native/$p" | gzip -9n | put 644 "$usr/share/man/man8/$p.8.gz"
		scripts/manual.sh settings "$native/$p" | put 644 "$usr/share/wherry/$p.yaml"
	done
	licences "$usr"/bin/* | put 644 "$usr/share/doc/wherry/copyright"
}

# nfpm_config FORMAT prints nfpm's configuration.
nfpm_config() {
	local path mode to
	cat packaging/nfpm.yaml
	for path in packaging/hooks/"$1"-*.sh; do
		path=$(basename "$path" .sh)
		hook "$path" >"$work/$path"
	done
	echo "recommends: [ca-certificates, restic]"
	# These are only suggested: drbd-utils brings a mail server, and the package for NFS starts rpcbind on an open port.
	case $1 in
	deb)
		echo "suggests: [drbd-utils, nfs-common]"
		echo "scripts: {postinstall: $work/deb-postinst, preremove: $work/deb-prerm, postremove: $work/deb-postrm}"
		echo "deb: {compression: ${COMPRESSION:-gzip}}"
		;;
	rpm)
		echo "suggests: [drbd-utils, nfs-utils]"
		echo "scripts: {preremove: $work/rpm-preun, postremove: $work/rpm-postun}"
		echo "rpm: {buildhost: reproducible, scripts: {posttrans: $work/rpm-posttrans}}"
		;;
	esac
	echo "contents:"
	find "$tree" -mindepth 1 -type d -name wherry -printf '- {dst: /%P, type: dir, file_info: {mode: 0755}}\n' | sort
	find "$tree" -type f -printf '%P %m\n' | sort | while read -r path mode; do
		to=$path
		[[ $1 == rpm ]] || to=${path/site-functions/vendor-completions} # where Debian's zsh looks
		echo "- {src: '$tree/$path', dst: /$to, file_info: {mode: 0$mode, mtime: $(date -d "@$SOURCE_DATE_EPOCH" +%FT%TZ)}}"
	done
}

# archive NAME TAR-ARGUMENT… writes NAME.tar.gz with the given files in the directory NAME.
archive() {
	tar --create --format=gnu --sort=name --owner=0 --group=0 --numeric-owner --mode=u+w,go=u-w --mtime="@$SOURCE_DATE_EPOCH" \
		--transform="s,^,$1/," "${@:2}" | gzip -n >"$out/$1.tar.gz"
	echo "$out/$1.tar.gz"
}

tree=$source
for format; do
	if [[ $format =~ ^(deb|rpm|tar)$ ]]; then
		[[ -d $tree/usr ]] || { tree=$work/tree && stage "$tree"; }
		arch=$(built GOARCH "$tree/usr/bin/podshim")
	fi
	case $format in
	tree)
		stage "$out"
		;;
	deb | rpm)
		file=$out/wherry_${label}_$arch.$format
		nfpm_config "$format" >"$work/nfpm.yaml"
		ARCH=$arch PACKAGE_VERSION=$version "${NFPM:-.cache/tools/nfpm}" package -f "$work/nfpm.yaml" -p "$format" -t "$file" >/dev/null
		echo "$file"
		;;
	tar)
		archive "wherry_${label}_linux_$arch" -C "$PWD/packaging" install.sh host.sh -C "$tree" etc usr
		;;
	client)
		program=$(echo "$source"/wherry*)
		licences "$program" >"$work/LICENSES.txt"
		archive "wherry-cli_${label}_$(built GOOS "$program")_$(built GOARCH "$program")" \
			-C "$source" "$(basename "$program")" -C "$work" LICENSES.txt
		;;
	api)
		scripts/protos.sh "$work/api"
		cp internal/apiserver/descriptors/descriptors.binpb "$work/api"
		api_licences >"$work/api/LICENSES.txt"
		archive "wherry-api_$label" -C "$work/api" LICENSES.txt descriptors.binpb google k8s.io wherry
		;;
	licences)
		mapfile -t files < <(find "$source" -type f)
		licences "${files[@]}" >"$out/LICENSES.txt"
		echo "$out/LICENSES.txt"
		;;
	*)
		echo "unknown format $format: use tree, deb, rpm, tar, client, api or licences" >&2
		exit 2
		;;
	esac
done

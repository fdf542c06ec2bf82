#!/usr/bin/env bash
# The steps that turn the files of `make package` into a release. `make release` runs them all.
#
# usage: scripts/release.sh DIST STEP…
#
#   check      refuses changed sources; like every step, also a bad version, address or key
#   notes      NOTES.md, from CHANGELOG.md
#   contents   LICENSES.txt and an SBOM of each program in the archives; CYCLONEDX and CROSS are as in the Makefile
#   installer  install.sh and the public key, also in repository/
#   checksums  SHA256SUMS of the files above and of the packages, and its signature
#   archive    repository/archive, for machines without apt and dnf
#   apt, rpm   repository/apt and repository/rpm
# The steps need VERSION, RELEASE_URL, and the secret OpenPGP key in WHERRY_SIGNING_KEY.
set -euo pipefail
shopt -s inherit_errexit
(($# >= 2)) || { sed -n 's/^# usage: /usage: /p' "$0" >&2 && exit 2; }
dist=$(realpath -m "$1")
shift
cd "$(dirname "$0")/.."
sources=$PWD
umask 022
export LC_ALL=C TZ=UTC

fail() {
	echo "$*" >&2
	exit 1
}

secret=${WHERRY_SIGNING_KEY:-}
unset WHERRY_SIGNING_KEY
export SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(scripts/version.sh time)}
version=${VERSION:-} url=${RELEASE_URL:-}
version=${version#v} url=${url%/}
repository=$dist/repository

number='(0|[1-9][0-9]*)'
[[ $version =~ ^$number\.$number\.$number(-(alpha|beta|rc)\.?[0-9]+)?$ && $version != 0.0.0 ]] ||
	fail "VERSION=${VERSION:-}: must be like 0.2.0 or 0.2.0-rc1"
[[ $url =~ ^(https://[A-Za-z0-9.-]+|http://127\.0\.0\.1)(:[0-9]+)?(/[A-Za-z0-9._~/-]*)?$ ]] ||
	fail "RELEASE_URL=$url: must be like https://example.org/wherry; only 127.0.0.1 may use http"
[[ -n $secret ]] || fail "WHERRY_SIGNING_KEY is empty: set it to the output of \`gpg --armor --export-secret-keys KEY\`"

work=$(mktemp -d)
export GNUPGHOME=$work/gnupg
trap 'gpgconf --kill gpg-agent; rm -rf "$work"' EXIT
mkdir -m 700 "$GNUPGHOME"
printf '%s\n' batch yes quiet 'pinentry-mode error' 'digest-algo SHA256' >"$GNUPGHOME/gpg.conf"
gpg --import <<<"$secret" || fail "WHERRY_SIGNING_KEY: must be an ASCII-armoured secret OpenPGP key"
fingerprint=$(gpg --list-secret-keys --with-colons | awk -F: 'last == "sec" { print $10 } { last = $1 }')
[[ $fingerprint =~ ^[0-9A-F]+$ ]] || fail "WHERRY_SIGNING_KEY: must hold exactly one secret key"
# Installed machines keep their copy of the key, and would refuse all upgrades after its last day.
expiring=$(gpg --list-secret-keys --with-colons | awk -F: '($1 == "sec" || $1 == "ssb" && $12 ~ /s/) && $7 != ""')
[[ -z $expiring ]] ||
	fail "WHERRY_SIGNING_KEY must never expire: run \`gpg --quick-set-expire $fingerprint never\`, with '*' at the end for subkeys"
gpg --detach-sign </dev/null >/dev/null || fail "WHERRY_SIGNING_KEY cannot sign: the key must have no passphrase"

# sign FILE writes FILE.asc.
sign() { gpg --armor --detach-sign "$1"; }

# fresh DIR creates an empty directory below repository/, and enters it.
fresh() {
	rm -rf "${repository:?}/$1"
	mkdir -p "$repository/$1"
	cd "$repository/$1"
}

# section NAME prints the text below a heading such as "## NAME" or "## NAME: a title" in CHANGELOG.md.
section() {
	awk -v name="$1" '/^## / { title = $2; gsub(/^\[?v?|[]:,]+$/, "", title); on = title == name; next } on' CHANGELOG.md
}

# changes prints the section of this version. Until the section has that name, it is "Unreleased".
changes() {
	local name text
	for name in "$version" Unreleased; do
		text=$(section "$name")
		if [[ $text == *[![:space:]]* ]]; then
			echo "$text"
			return
		fi
	done
	fail "CHANGELOG.md describes no changes below \"## $version\" or \"## Unreleased\""
}

step_check() {
	local changed=''
	changes >/dev/null
	[[ ! -e .git ]] || changed=$(git status --porcelain)
	[[ -z $changed ]] || fail "a release is made from a clean checkout; commit or remove these changes:"$'\n'"$changed"
}

# The notes are shown outside the repository, so relative links become links to the tag.
step_notes() {
	local module
	module=$(sed -n 's/^module //p' go.mod)
	changes | sed -E -e '/./,$!d' -e "s,\]\(([^):#][^):]*)\),](https://$module/blob/v$version/\1),g" >"$dist/NOTES.md"
}

# c_libraries ARCH prints the SBOM components that podrun links statically, and that Go does not record.
c_libraries() {
	local glibc seccomp
	if [[ $1 == "$(dpkg --print-architecture)" ]]; then
		glibc=$(dpkg-query --show --showformat '${Version}' "libc6-dev:$1")
		seccomp=$(pkg-config --modversion libseccomp)
	else
		glibc=$(dpkg-query --show --showformat '${Version}' "libc6-dev-$1-cross")
		seccomp=$(pkg-config --modversion "$CROSS/libseccomp-$1"/usr/lib/*/pkgconfig/libseccomp.pc)
	fi
	jq -n --arg glibc "$glibc" --arg seccomp "$seccomp" '[["gnu", "glibc", $glibc], ["libseccomp_project", "libseccomp", $seccomp]] |
		map({"bom-ref": .[1], type: "library", name: .[1], version: .[2], cpe: "cpe:/a:\(.[0]):\(.[1]):\(.[2] | split("-")[0])"})'
}

# name_client gives the client module its path and version in an SBOM. Go records only the directory that replaces it.
name_client() {
	jq --arg path "$(sed -n 's/^module //p' client/go.mod)" --arg version "v$version" '
		(.components[] | select(.name == "./client")) += {name: $path, version: $version} |
		(.. | strings) |= sub("^pkg:golang/[.]/client@[(]devel[)]"; "pkg:golang/\($path)@\($version)")'
}

step_contents() {
	local archive system program name libraries
	for archive in "$dist"/*_"$version"_*.tar.gz; do # the archive of the API has no system, and no programs
		system=${archive##*_"$version"_}
		system=${system%.tar.gz}
		mkdir -p "$work/programs/$system"
		if [[ $system == linux_* ]]; then
			tar -xzf "$archive" -C "$work/programs/$system" --strip-components=3 --wildcards '*/usr/bin/*'
		else
			tar -xzf "$archive" -C "$work/programs/$system" --strip-components=1 --exclude LICENSES.txt
		fi
		for program in "$work/programs/$system"/*; do
			name=$(basename "$program" .exe)
			libraries='[]'
			[[ $name != podrun ]] || libraries=$(c_libraries "${system#linux_}")
			"$CYCLONEDX" bin -json -std -noserial -notimestamp -short-purls -version "v$version" "$program" |
				name_client | jq --argjson more "$libraries" '.components += $more' >"$dist/${name}_${version}_$system.cdx.json"
		done
	done
	scripts/package.sh "$work/programs" "$dist" licences >/dev/null
}

step_installer() {
	local script key
	key=$(gpg --armor --export-options export-minimal --export "$fingerprint")
	script=$(<packaging/get.sh)
	script=${script/@URL@/"$url"}
	script=${script/@VERSION@/"${version/-/'~'}"}
	echo "${script/@KEY@/"$key"}" >"$dist/install.sh"
	echo "$key" >"$dist/wherry.asc"
	install -D -m 644 -t "$repository" "$dist"/{install.sh,wherry.asc}
}

step_checksums() {
	cd "$dist"
	find . -maxdepth 1 -type f ! -name 'SHA256SUMS*' -printf '%P\n' | sort | xargs sha256sum -- >"$work/SHA256SUMS"
	mv "$work/SHA256SUMS" .
	sign SHA256SUMS
}

step_archive() {
	fresh archive
	cp "$dist"/wherry_*.tar.gz "$dist"/SHA256SUMS{,.asc} .
}

# apt ignores a Release file that is older than the one it has, so the date must grow with each release.
step_apt() {
	local package arch architectures=()
	fresh apt
	mkdir pool
	cp "$dist"/*.deb pool
	for package in pool/*.deb; do
		arch=$(dpkg-deb --field "$package" Architecture)
		architectures+=("$arch")
		mkdir -p "dists/stable/main/binary-$arch"
		apt-ftparchive --no-md5 --no-sha1 --arch "$arch" packages pool >"dists/stable/main/binary-$arch/Packages"
	done
	cd dists/stable
	{
		printf '%s\n' 'Origin: Wherry' 'Label: Wherry' 'Suite: stable' 'Codename: stable' 'Components: main' \
			"Architectures: ${architectures[*]}" "Date: $(date -R -d "@$SOURCE_DATE_EPOCH")"
		apt-ftparchive --no-md5 --no-sha1 release . | sed '/^Date:/d'
	} >"$work/Release"
	mv "$work/Release" .
	gpg --clearsign --output InRelease Release
}

# rpm keeps a signature inside the package. Only this copy gets one, so that SHA256SUMS can be reproduced.
step_rpm() {
	fresh rpm
	cp "$dist"/*.rpm .
	GPG_TTY=/dev/null rpmsign --define "__gpg $(command -v gpg)" --define "_gpg_name $fingerprint" --addsign ./*.rpm >/dev/null
	createrepo_c --quiet --error-exit-val --no-database --general-compress-type gz .
	sign repodata/repomd.xml
}

for step; do
	declare -F "step_$step" >/dev/null || fail "unknown step $step: the head of $0 lists the steps"
	"step_$step"
	cd "$sources"
done

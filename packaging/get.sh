#!/bin/sh
# Installs Wherry, and does not start it. With apt or dnf, it adds the signed repository and installs
# the package. Elsewhere it verifies the archive, and installs its files below /usr/local.
# The shell reads up to the last brace before it runs anything, so a partial download does nothing.
{
set -eu
url='@URL@'
oldest='@VERSION@' # Older releases are refused, so that nobody can replay them.
key='@KEY@'

fail() { echo "install.sh: $*" >&2; exit 1; }
has() { command -v "$1" >/dev/null; }
unverified() { fail "nothing was installed: $url is unreachable, or is not signed with the key in this script"; }
failed() { fail "the installation failed: see above; a wrong checksum means that the package was damaged or changed"; }

# at_least OFFERED WANTED fails unless the offered version is the wanted one, or newer.
at_least() {
	wanted=$(echo "$2" | tr - '~') # 0.2.0~rc1 sorts before 0.2.0
	[ "$(printf '%s\n' "$1" "$2" | tr - '~' | sort -V | head -n 1)" = "$wanted" ] ||
		fail "nothing was installed: $url offers ${1:-no version} for this machine, and $2 or newer is needed"
}

# The functions for apt and dnf try the repository in $tmp before they change /etc.
with_apt() {
	entry() { echo "deb [arch=$(dpkg --print-architecture) signed-by=$1] $url/apt stable main"; }
	entry "$tmp/key.asc" >wherry.list
	mkdir lists
	set -- -o Dir::Etc::SourceList="$tmp/wherry.list" -o Dir::Etc::SourceParts=/dev/null \
		-o Dir::State::Lists="$tmp/lists" -o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache=
	apt-get -qq "$@" -o APT::Update::Error-Mode=any update || unverified
	version=$(LC_ALL=C apt-cache "$@" policy wherry | awk '/Candidate: [0-9]/ { print $2 }')
	at_least "$version" "$oldest"

	install -D -m 644 key.asc /etc/apt/keyrings/wherry.asc
	entry /etc/apt/keyrings/wherry.asc >/etc/apt/sources.list.d/wherry.list
	apt-get -qq update || echo "install.sh: continuing without the repositories that failed" >&2
	apt-get install -y -o DPkg::Lock::Timeout=300 "wherry=$version" || failed
}

with_dnf() {
	entry() { printf '%s\n' '[wherry]' name=Wherry "baseurl=$url/rpm" gpgcheck=1 repo_gpgcheck=1 "gpgkey=file://$1"; }
	entry "$tmp/key.asc" >wherry.repo
	set -- -qy --setopt=reposdir="$tmp" --setopt=cachedir="$tmp/cache" --setopt=wherry.skip_if_unavailable=0
	dnf "$@" makecache || unverified
	at_least "$(dnf "$@" repoquery --queryformat '%{version}\n' wherry | head -n 1)" "$oldest"

	install -D -m 644 key.asc /etc/pki/rpm-gpg/RPM-GPG-KEY-wherry
	mkdir -p /etc/yum.repos.d
	entry /etc/pki/rpm-gpg/RPM-GPG-KEY-wherry >/etc/yum.repos.d/wherry.repo
	rm -rf /var/cache/dnf/wherry-*/pubring /var/cache/libdnf5/wherry-*/pubring # or dnf would still trust a former key
	dnf install -y --refresh --best "wherry >= $oldest" || failed
}

with_archive() {
	for tool in bash curl gpgv gzip tar; do has $tool || fail "$tool is missing: install it first"; done
	# With the limit of 512 MB, an endless download cannot fill the disk.
	fetch() (ulimit -f 1000000 && curl -fsSL --connect-timeout 30 --speed-time 60 -o "$1" "$url/archive/$1")
	sed '/^-----/d; /^=/d' key.asc | base64 -d >key.gpg
	{ fetch SHA256SUMS && fetch SHA256SUMS.asc && gpgv -q --keyring "$tmp/key.gpg" SHA256SUMS.asc SHA256SUMS; } || unverified

	arch=$(uname -m | sed 's/x86_64/amd64/; s/aarch64/arm64/')
	version=$(sed -n "s/^[0-9a-f]*  wherry_\(.*\)_linux_$arch\.tar\.gz$/\1/p" SHA256SUMS)
	at_least "$version" "$oldest"
	installed=${PREFIX:-/usr/local}/bin/noded
	[ ! -x "$installed" ] || at_least "$version" "$("$installed" --version | sed 's/.* v//')"

	name=wherry_${version}_linux_$arch
	fetch "$name.tar.gz" || fail "nothing was installed: the download of $name.tar.gz failed"
	grep -qxF "$(sha256sum "$name.tar.gz")" SHA256SUMS || fail "nothing was installed: $name.tar.gz does not match its signed checksum"
	tar -xzf "$name.tar.gz"
	bash "$name/install.sh" install
}

main() {
	[ "$(uname -s)" = Linux ] || fail "the daemons need Linux; each release has the command wherry for macOS and Windows"
	[ "$(id -u)" = 0 ] || fail "run this script as root"
	umask 022
	tmp=$(mktemp -d)
	trap 'rm -rf "$tmp"' EXIT
	chmod 755 "$tmp" # apt verifies as the user _apt
	cd "$tmp"
	echo "$key" >key.asc
	if has apt-get && has dpkg; then
		with_apt
	elif has dnf; then
		with_dnf
	else
		with_archive
		return
	fi
	echo "installed; on a new machine, next: wherry cluster create, or wherry cluster join"
}

main </dev/null
}

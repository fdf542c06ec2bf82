#!/usr/bin/env bash
# Installs the missing packages that Wherry needs for building and testing, and
# prints why each is needed. If none is missing, it does not use the network. The names
# are those of Debian and Ubuntu. Without root it uses sudo, if that needs no password.
#
# usage: scripts/deps.sh build|cross|release|test|bench|browser|network|registry|vm|replicas|vagrant|conformance|pull|site …
set -euo pipefail

export PATH=$PATH:/usr/sbin:/sbin

go_wanted=1.26
missing=()

# need WHAT PACKAGE REASON: WHAT is a command, or a path if it contains a slash.
need() {
	local what=$1 package=$2 reason=$3
	if [[ $what == */* ]]; then
		[[ -e $what ]] && return
	else
		command -v "$what" >/dev/null && return
	fi
	echo "$package: $reason" >&2
	missing+=("$package")
}

# static PATH PACKAGE REASON: PATH is a statically linked program.
static() {
	[[ -e $1 && $(ldd "$1" 2>&1) =~ "not a dynamic"|"statically linked" ]] && return
	echo "$2: $3" >&2
	missing+=("$2")
}

# need_debian REASON: mmdebstrap installs Debian 12, whose keys other systems lack.
need_debian() {
	need mmdebstrap mmdebstrap "$1"
	need /usr/share/keyrings/debian-archive-keyring.gpg debian-archive-keyring "verifies Debian's packages"
}

build() {
	need gcc gcc "podrun's first steps inside a namespace are C, and the race detector needs it"
	need /usr/include/stdio.h libc6-dev "the headers and the static C library for podrun"
	need pkg-config pkg-config "finds libseccomp"
	need /usr/include/seccomp.h libseccomp-dev "podrun loads seccomp profiles; it links the static library"
	need git git "the version that the programs print"
}

cross() {
	local arch=arm64 triplet=aarch64-linux-gnu
	[[ $(uname -m) == x86_64 ]] || arch=amd64 triplet=x86_64-linux-gnu
	need "$triplet-gcc" "gcc-${triplet/_/-}" "compiles podrun for $arch"
	need "/usr/$triplet/lib/libc.a" "libc6-dev-$arch-cross" "the static C library for $arch"
	grep -qsx ID=debian /etc/os-release || need_debian "downloads libseccomp for $arch"
}

signing() {
	need gpg gpg "signs a release"
	need gpg-agent gpg-agent "holds the key meanwhile"
}

release() {
	signing
	need apt-ftparchive apt-utils "writes the index of the apt repository"
	need rpmsign rpm "signs the .rpm"
	need createrepo_c createrepo-c "writes the index of the dnf repository"
	need jq jq "adds the C libraries to the SBOM of podrun"
}

test() {
	need /etc/ssl/certs/ca-certificates.crt ca-certificates "the Go modules come over HTTPS"
	static /bin/busybox busybox-static "the programs inside the test images"
	need node nodejs "runs the client in examples/grpc/node"
	need npm npm "installs the packages that it imports"
	need /usr/lib/python3/dist-packages/grpc python3-grpcio "runs the client in examples/grpc/python"
	need /usr/lib/python3/dist-packages/google/protobuf python3-protobuf "its messages"
	need /usr/lib/python3/dist-packages/yaml python3-yaml "reads its kubeconfig"
	need nft nftables "lists the rules of the pod network"
	need ufw ufw "a firewall that the pod network has to pass"
	need mkfs.ext4 e2fsprogs "creates the file systems of claims and of hosts with a small disk"
	need nginx nginx "the proxy with which the ingress is compared"
	need restic restic "stores the backups"
	need mkfs.xfs xfsprogs "a disk that can clone the volumes for a backup"
	need mkfs.btrfs btrfs-progs "a disk that copies on write"
	need ssh-keyscan openssh-client "backups by SFTP"
	need /usr/lib/openssh/sftp-server openssh-sftp-server "their other end"
	need losetup mount "finds the loop devices of those hosts"
	need systemd-nspawn systemd-container "hosts with a real systemd, on which the package is tested"
	need_debian "the Debian on them"
	need ip iproute2 "their network"
	need pgrep procps "finds their first process"
	signing
	need gpgv gpgv "install.sh verifies a release with it"
	need curl curl "install.sh downloads a release with it"
}

bench() {
	need etcd etcd-server "the store of Kubernetes' own API server"
	need nginx nginx "the peer beside which the ingress is measured, and the backend of both"
	need wrk wrk "sends their requests"
}

browser() {
	need chromium chromium "shows the page of wherry ui"
	need /usr/share/fonts/opentype/inter fonts-inter "its font in the screenshots"
}

network() {
	need dnsmasq dnsmasq-base "the resolver and DHCP server of the hosts"
}

registry() {
	need docker-registry docker-registry "the registry that nodes pull from"
}

vm() {
	need qemu-system-x86_64 qemu-system-x86 "the virtual machines"
	need qemu-img qemu-utils "their disks"
	need_debian "the Debian on them"
	need mke2fs e2fsprogs "its disk image"
	need dnsmasq dnsmasq-base "their router"
	need ip iproute2 "their network"
	need ssh openssh-client "commands on them"
	need cpio cpio "their initial RAM disk"
	need depmod kmod "the modules in it"
	need xz xz-utils "unpacks the modules"
	need curl curl "fetches web pages from them"
	need qemu-system-aarch64 qemu-system-arm "the arm64 machine"
	need qemu-aarch64-static qemu-user-static "installs the Debian on it"
}

replicas() {
	need qemu-system-x86_64 qemu-system-x86 "the guests that run DRBD"
	need_debian "the Debian on them"
	need mke2fs e2fsprogs "its disk image"
	need mkfs.xfs xfsprogs "a disk for the volumes"
	need mkfs.btrfs btrfs-progs "another disk for the volumes"
	need cpio cpio "their initial RAM disk"
	need depmod kmod "the modules in it"
	need xz xz-utils "unpacks the modules"
}

vagrant() {
	need /usr/bin/vagrant vagrant "runs the Vagrantfile"
	need /usr/share/doc/vagrant-libvirt vagrant-libvirt "its provider"
	need /etc/libvirt/libvirtd.conf libvirt-daemon-system "runs its machines"
}

conformance() {
	need_debian "the Debian in the test images"
	static /bin/bash-static bash-static "the shell in the smallest of them"
}

pull() {
	need skopeo skopeo "downloads images, since a testbed cannot reach a registry"
}

site() {
	need mkdocs mkdocs "makes a web site of the manual"
	need /usr/share/doc/mkdocs-material mkdocs-material "its theme, with navigation and search"
}

if [[ $* != site ]] && ! command -v go >/dev/null; then
	echo "Go is not installed: get $go_wanted or newer from https://go.dev/dl/ and put it on the PATH" >&2
	exit 1
fi

for group in "$@"; do
	case $group in
	build | cross | release | test | bench | browser | network | registry | vm | replicas | vagrant | conformance | pull | site) "$group" ;;
	*)
		echo "usage: $0 build|cross|release|test|bench|browser|network|registry|vm|replicas|vagrant|conformance|pull|site …" >&2
		exit 2
		;;
	esac
done
((${#missing[@]} == 0)) && exit 0

root=()
((EUID == 0)) || root=(sudo --non-interactive)
if ! command -v apt-get >/dev/null || ! "${root[@]}" true 2>/dev/null; then
	echo "install these first (as root, with apt-get or your system's own tool): ${missing[*]}" >&2
	exit 1
fi
echo "installing: ${missing[*]}" >&2
# On Ubuntu, needrestart would restart the machine's services, and a new machine may still be updating itself.
apt=("${root[@]}" env DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 apt-get -qq -o DPkg::Lock::Timeout=600)
"${apt[@]}" update
# Prevent packages from starting services: the benchmark and the tests run etcd and nginx themselves.
policy=/usr/sbin/policy-rc.d
if [[ ! -e $policy ]]; then
	printf '#!/bin/sh\nexit 101\n' | "${root[@]}" tee "$policy" >/dev/null
	"${root[@]}" chmod +x "$policy"
	trap '"${root[@]}" rm -f "$policy"' EXIT
fi
"${apt[@]}" install -y --no-install-recommends "${missing[@]}" >/dev/null
for server in nginx docker-registry; do
	if [[ " ${missing[*]} " == *" $server "* ]] && command -v systemctl >/dev/null; then
		"${root[@]}" systemctl --quiet disable "$server" # or it would take its port at the next boot
	fi
done

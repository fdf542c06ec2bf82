#!/usr/bin/env bash
# Runs hosts with a real systemd under systemd-nspawn, on a network that has no connection
# to this machine's. Host hN has the address 10.97.0.N, and sees DIR/share as /mnt.
#
# usage: hosts.sh up DIR ROOT.tar COUNT     runs the hosts until standard input ends, then removes them
# usage: hosts.sh exec DIR HOST COMMAND…    runs a command on a host
set -euo pipefail
export PATH=$PATH:/usr/sbin:/sbin
action=${1:-} dir=$(realpath -m "${2:-.}")

# cgroups prints the directory of these hosts in each hierarchy. With cgroup v2, the cgroup of
# this process cannot hand controllers down, so the directory is beside it.
cgroups() {
	local controllers own name
	name=wherry-test-$$-hosts # like testkit.Cgroup
	while IFS=: read -r _ controllers own; do
		if [[ -n $controllers ]]; then
			findmnt -rn -t cgroup -O "$controllers" -o TARGET,FSROOT | head -n 1 | while read -r mount root; do
				echo "$mount/${own#"$root"}/$name"
			done
		else
			findmnt -rn -t cgroup2 -o TARGET | head -n 1 | sed "s,\$,/$name,"
		fi
	done </proc/self/cgroup
}

# make_cgroup DIR creates a cgroup with all the controllers that its parent can give.
make_cgroup() {
	local file controller
	# shellcheck disable=SC2013 # the file is one line of words
	for controller in $(cat "${1%/*}/cgroup.controllers" 2>/dev/null); do
		echo "+$controller" 2>/dev/null >"${1%/*}/cgroup.subtree_control" || true
	done
	mkdir -p "$1"
	for file in cpuset.cpus cpuset.mems; do
		[[ ! -e $1/tasks || ! -e $1/$file ]] || cat "${1%/*}/$file" >"$1/$file"
	done
}

# remove_cgroup DIR waits for the kernel to release the cgroups of processes that have ended.
remove_cgroup() {
	for _ in {1..600}; do
		[[ -d $1 ]] || return 0
		find "$1" -depth -type d -delete 2>/dev/null || sleep 0.1
	done
	echo "cannot remove the cgroup $1" >&2
	return 1
}

# Runs in a host before its systemd. systemd-nspawn provides no loop devices, and mounts their
# settings, the network's sysctls and the controllers of cgroup v1 read-only.
# shellcheck disable=SC2016
prelude='
for m in $(findmnt -rn -t cgroup -O ro -o TARGET); do mount -o remount,bind,rw $m; done
mount -o remount,rw /sys && mount -o remount,bind,ro /sys
for m in /proc/sys/net /sys/devices/virtual/block; do mount --bind $m $m && mount -o remount,bind,rw $m; done
mknod /dev/loop-control c 10 237
i=0; while [ $i -lt 128 ]; do mknod /dev/loop$i b 7 $i; i=$((i + 1)); done
exec /lib/systemd/systemd'

# boot N runs a host until it powers off or reboots.
boot() {
	local host=h$1 group
	ip netns add "$host"
	ip link add "$host" up master lan type veth peer name eth0 address "$(printf '02:00:00:00:00:%02x' "$1")" netns "$host"
	ip -n "$host" -batch - <<<$'link set lo up\nlink set eth0 up\n'"address add 10.97.0.$1/24 dev eth0"$'\nroute add default via 10.97.0.254'
	for group in "${groups[@]}"; do
		remove_cgroup "$group/$host"
		make_cgroup "$group/$host"
		echo "$BASHPID" >"$group/$host/cgroup.procs"
	done
	SYSTEMD_SECCOMP=0 exec systemd-nspawn --quiet --register=no --keep-unit --console=pipe --link-journal=no --resolv-conf=off \
		--timezone=off --directory="$dir/$host" --machine="$host" --network-namespace-path="/run/netns/$host" --bind="$dir/share:/mnt" \
		--capability=all --drop-capability=CAP_SYS_TIME,CAP_SYS_MODULE /bin/sh -c "$prelude"
}

# host N ROOT.tar COUNT installs a host, and boots it again whenever it reboots.
host() {
	local root=$dir/h$1 i
	mkdir "$root"
	tar -C "$root" --exclude='./dev/*' -xf "$2"
	echo "h$1" >"$root/etc/hostname"
	echo 'nameserver 10.97.0.254' >"$root/etc/resolv.conf"
	{
		echo '127.0.0.1 localhost'
		for ((i = 1; i <= $3; i++)); do echo "10.97.0.$i h$i"; done
	} >"$root/etc/hosts"
	: >"$root/etc/machine-id"
	# These units would use the network, or change files at any time.
	for i in apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer e2scrub_all.timer e2scrub_reap.service fstrim.timer \
		console-getty.service systemd-tmpfiles-clean.timer; do
		ln -s /dev/null "$root/etc/systemd/system/$i"
	done
	while :; do
		boot "$1" &
		wait $! && return # the host has powered off
		(($? == 133)) || return
		ip link delete "h$1"
		ip netns delete "h$1"
	done
}

case $action in
up)
	mkdir -p "$dir/share"
	mapfile -t groups < <(cgroups)
	finish() {
		for group in "${groups[@]}"; do remove_cgroup "$group"; done
		rm -rf --one-file-system "$dir"/h[0-9]*
	}
	trap finish EXIT
	for group in "${groups[@]}"; do make_cgroup "$group"; done
	# All processes, mounts and links end with the first process of these namespaces.
	unshare --net --mount --pid --fork --kill-child --mount-proc "$0" lan "$dir" "$(realpath "$3")" "$4" "${groups[@]}"
	;;
lan)
	groups=("${@:5}")
	mount -t tmpfs tmpfs /run
	echo 0 >/proc/sys/net/ipv4/ip_forward # inherited from this machine, where Docker turns it on
	ip link add lan up type bridge
	ip address add 10.97.0.254/24 dev lan
	for ((n = 1; n <= $4; n++)); do
		host "$n" "$3" "$4" </dev/null >"$dir/share/h$n.log" 2>&1 &
	done
	cat >/dev/null
	;;
exec)
	# A host's process 1 is the only process of that name with the host's root.
	for pid in $(pgrep -x systemd); do
		if [[ /proc/$pid/root -ef $dir/$3 ]]; then
			exec nsenter --target "$pid" --all --root --wd env -i HOME=/root LC_ALL=C.UTF-8 DEBIAN_FRONTEND=noninteractive \
				PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin "${@:4}"
		fi
	done
	echo "the host $3 does not run" >&2
	exit 1
	;;
*)
	sed -n 's/^# usage: /usage: /p' "$0" >&2
	exit 2
	;;
esac

#!/usr/bin/env bash
# Creates the root file system and the kernels for the guests of e2e/replicas, from the packages of
# Debian 12. The guests have no systemd and mount the image read-only. Existing files are not rebuilt.
#
# usage: scripts/replica-image.sh DIR     → DIR/root.img, DIR/{6.1,6.12}/{vmlinuz,initrd.img}
set -euo pipefail

export PATH=$PATH:/usr/sbin:/sbin
dir=$(realpath -m "$1")
root=$dir/root
[[ -f $dir/root.img ]] && exit
rm -rf "$root"
mkdir -p "$dir"

# Debian builds the cloud kernels from the same source as its other kernels, with fewer drivers.
packages=(linux-image-cloud-amd64 linux-image-6.12-cloud-amd64 busybox-static kmod util-linux mount iproute2 wireguard-tools
	drbd-utils e2fsprogs xfsprogs btrfs-progs dmsetup dash coreutils curl postgresql-15)
mmdebstrap --mode=root --quiet --variant=extract --architectures=amd64 --aptopt='Acquire::Languages "none"' \
	--include="${packages[*]}" bookworm "$root"
rm -rf "$root"/usr/share/{doc,man,locale,perl} "$root"/usr/lib/postgresql/15/lib/bitcode
mkdir -p "$root"/{dev,proc,sys,run,tmp,disk,payload,busybox,seed}
chroot "$root" /bin/busybox --install -s /busybox
ln -sf dash "$root/bin/sh" # the shell of busybox would prefer its own losetup, dd and mount
for writable in var/run var/lock var/lib/drbd; do
	rm -rf "${root:?}/$writable"
	ln -s /run "$root/$writable"
done
printf 'root:x:0:0::/run:/bin/sh\npostgres:x:70:70::/run:/bin/sh\n' >"$root/etc/passwd"
printf 'root:x:0:\npostgres:x:70:\n' >"$root/etc/group"
[[ -e $root/dev/null ]] || mknod -m 666 "$root/dev/null" c 1 3

# /seed is a small PostgreSQL cluster: initdb takes minutes on an emulated processor.
chown 70:70 "$root/seed"
postgres() { LC_ALL=C chroot --userspec=70:70 "$root" "/usr/lib/postgresql/15/bin/$1" "${@:2}" >/dev/null; }
postgres initdb -D /seed --no-sync --auth=trust --wal-segsize=1 --data-checksums -U postgres
cat >>"$root/seed/postgresql.conf" <<-'EOF'
	listen_addresses = ''
	dynamic_shared_memory_type = sysv
	shared_buffers = 2MB
	max_connections = 8
	min_wal_size = 2MB
	max_wal_size = 4MB
	recovery_init_sync_method = syncfs
	autovacuum = off
	jit = off
	log_checkpoints = off
EOF
postgres postgres --single -D /seed -F template1 <<-'EOF'
	CREATE TABLE commits (id integer PRIMARY KEY, padding text)
	ALTER DATABASE template0 IS_TEMPLATE false
	DROP DATABASE template0
	DROP DATABASE postgres
EOF

# The second disk has the programs of the test. The agent is the only service.
cat >"$root/init" <<-'EOF'
	#!/bin/sh -e
	export PATH=/usr/sbin:/usr/bin:/sbin:/bin:/busybox:/payload
	mount -t tmpfs run /run
	mount -t tmpfs tmp /tmp
	mount -t cgroup2 cgroup /sys/fs/cgroup
	mount -t ext4 -o ro /dev/vdb /payload
	modprobe -a virtio_console virtio_net virtio_rng loop
	ip link set lo up
	agent &
	while :; do sleep 3600; done # reaps orphans
EOF
chmod +x "$root/init"

# kernel NAME VERSION copies a kernel, and creates an initrd that mounts the first disk.
kernel() {
	local initrd=$dir/initrd n=0 module
	rm -rf "$initrd"
	mkdir -p "$dir/$1" "$initrd"/{bin,dev,proc,sys,root,modules}
	depmod -b "$root" "$2"
	mv "$root/boot/vmlinuz-$2" "$dir/$1/vmlinuz"
	cp "$root/bin/busybox" "$initrd/bin/"
	for module in $(modprobe -d "$root" -S "$2" --show-depends -a virtio_pci virtio_blk | awk '$1 == "insmod" && !seen[$2]++ { print $2 }'); do
		n=$((n + 1))
		xz -dcf "$module" >"$initrd/modules/$n.ko"
	done
	cat >"$initrd/init" <<-'EOF'
		#!/bin/busybox sh
		alias mount='/bin/busybox mount'
		mount -t devtmpfs dev /dev
		mount -t proc proc /proc
		mount -t sysfs sys /sys
		for m in /modules/*; do /bin/busybox insmod $m; done
		mount -t ext4 -o ro /dev/vda /root
		for d in dev proc sys; do mount --move /$d /root/$d; done
		exec /bin/busybox switch_root /root /init
	EOF
	chmod +x "$initrd/init"
	(cd "$initrd" && find . | cpio -o -H newc --quiet) >"$dir/$1/initrd.img"
	rm -rf "$initrd"
}

for modules in "$root"/lib/modules/*; do
	version=${modules##*/}
	kernel "$(cut -d. -f1,2 <<<"$version")" "$version"
done
rm -f "$dir/root.img.new"
mke2fs -q -t ext4 -O ^has_journal -d "$root" "$dir/root.img.new" 2G >/dev/null
rm -rf "$root"
mv "$dir/root.img.new" "$dir/root.img"

#!/usr/bin/env bash
# Creates the disk images and the kernel for the virtual machines of e2e/vm. QEMU boots the
# kernel without a boot loader. Existing files are not rebuilt.
#
#   stock    Debian as installed with "SSH server" and "standard system utilities", an NFS server and restic
#   crowded  stock with Docker and NetworkManager; like the NFS server, they do not start by themselves
#   guarded  stock with firewalld and Docker at their defaults, and sudo; only of Debian 13
#   lean     stock with the tools of DRBD and WireGuard, for tests that boot often: a static address, a second disk, and few services
#   box      stock with the user and the network card that Vagrant expects, and the packages that the Vagrantfile downloads
#
# usage: [DEBIAN=13] [ARCH=arm64] scripts/vm-image.sh DIR IMAGE…     → DIR/debianDEBIAN-ARCH/{IMAGE.img,vmlinuz,initrd.img}, DIR/id
set -euo pipefail

: "${ARCH:=amd64}" "${DEBIAN:=12}"
case $DEBIAN in
12) release=bookworm ;;
13) release=trixie ;;
*)
	echo "DEBIAN must be 12 or 13, not '$DEBIAN'" >&2
	exit 2
	;;
esac
export PATH=$PATH:/usr/sbin:/sbin

# Use a private mount table. For arm64, also use a user namespace: it has its own list of
# interpreters (since Linux 6.7), so that QEMU runs arm64 programs only for this script.
if [[ -z ${UNSHARED:-} ]]; then
	export UNSHARED=1
	[[ $ARCH == amd64 ]] && exec unshare --mount "$0" "$@"
	coproc holder { exec unshare --user sh -c 'echo ready; cat'; }
	read -r -u "${holder[0]}"
	# shellcheck disable=SC2154 # coproc sets holder_PID
	for map in uid_map gid_map; do echo '0 0 65536' >"/proc/$holder_PID/$map"; done
	nsenter --user --target "$holder_PID" unshare --mount --pid --fork --mount-proc "$0" "$@"
	exit
fi
if [[ $ARCH == arm64 ]]; then
	mount -t binfmt_misc none /proc/sys/fs/binfmt_misc
	cat /usr/lib/binfmt.d/qemu-aarch64.conf >/proc/sys/fs/binfmt_misc/register
fi

key=$(realpath -m "$1/id")
dir=$(realpath -m "$1/debian$DEBIAN-$ARCH")
root=$dir/root
shift
mkdir -p "$dir"
[[ -f $key ]] || ssh-keygen -q -t ed25519 -N '' -f "$key"

bootstrap() {
	mmdebstrap --mode=root --quiet --architectures="$ARCH" --skip=check/qemu,chroot/mount/sys --aptopt='Acquire::Languages "none"' "$@"
}

# kernel unpacks Debian's cloud kernel, its modules and busybox without installing them.
kernel() {
	local name
	rm -rf "$dir/kernel.new"
	bootstrap --variant=extract --include="linux-image-cloud-$ARCH,busybox-static" "$release" "$dir/kernel.new"
	for name in bin lib; do
		[[ -e $dir/kernel.new/$name ]] || ln -s "usr/$name" "$dir/kernel.new/$name"
	done
	depmod -b "$dir/kernel.new" "$(ls "$dir/kernel.new/lib/modules")"
	mv "$dir/kernel.new" "$dir/kernel"
}

# initrd creates an initrd that mounts the disk. It contains the virtio modules; ext4
# is built into the cloud kernel.
initrd() {
	local module n=0 file
	rm -rf "$root"
	mkdir -p "$root"/{bin,dev,proc,sys,root,modules}
	cp "$dir/kernel/bin/busybox" "$root/bin/"
	for module in virtio_ring virtio virtio_pci_legacy_dev virtio_pci_modern_dev virtio_pci virtio_mmio virtio_blk; do
		file=$(find "$dir/kernel/lib/modules" -name "$module.ko*" -print -quit)
		n=$((n + 1))
		[[ -z $file ]] || xzcat --force "$file" >"$root/modules/$n-$module.ko"
	done
	cat >"$root/init" <<-'EOF'
		#!/bin/busybox sh
		alias mount='/bin/busybox mount'
		mount -t devtmpfs dev /dev
		mount -t proc proc /proc
		mount -t sysfs sys /sys
		for m in /modules/*; do /bin/busybox insmod $m; done
		i=0
		while [ ! -b /dev/vda ] && [ $i -lt 300 ]; do /bin/busybox sleep 0.1; i=$((i+1)); done
		mount -t ext4 /dev/vda /root
		for d in dev proc sys; do mount --move /$d /root/$d; done
		exec /bin/busybox switch_root /root /sbin/init
	EOF
	chmod +x "$root/init"
	(cd "$root" && find . | cpio -o -H newc --quiet) >"$dir/initrd.img.new"
	rm -rf "$root"
	mv "$dir/initrd.img.new" "$dir/initrd.img"
}

# stock creates the root file system in a disk image.
stock() {
	rm -rf "$root"
	bootstrap --variant=important \
		--include=dbus,openssh-server,ca-certificates,bash-completion,apparmor,libpam-systemd,wget,nfs-kernel-server,restic \
		--dpkgopt=force-unsafe-io \
		--dpkgopt='path-exclude=/usr/share/doc/*' --dpkgopt='path-exclude=/usr/share/man/*' --dpkgopt='path-exclude=/usr/share/locale/*' \
		"$release" "$root"
	cp -a "$dir/kernel/lib/modules/." "$root/lib/modules/"
	cp "$dir"/kernel/boot/config-* "$root/boot/"
	chroot "$root" passwd -q -d root
	: >"$root/etc/machine-id"
	rm -f "$root/etc/hostname"
	install -D -m 600 "$key.pub" "$root/root/.ssh/authorized_keys"
	chmod 700 "$root/root/.ssh"
	echo '/dev/vda / ext4 errors=remount-ro 0 1' >"$root/etc/fstab"
	# As from Debian's installer, and a second card, which is behind a NAT if the machine has it.
	cat >"$root/etc/network/interfaces" <<-'EOF'
		source /etc/network/interfaces.d/*
		auto lo
		iface lo inet loopback
		allow-hotplug enp0s5
		iface enp0s5 inet dhcp
		allow-hotplug enp0s3
		iface enp0s3 inet static
		address 10.0.2.15/24
		gateway 10.0.2.2
	EOF
	# At the first boot, set the host name from the kernel command line.
	cat >"$root/usr/local/sbin/vm-name" <<-'EOF'
		#!/bin/sh
		name=$(sed -n 's/.*vm.name=\([^ ]*\).*/\1/p' /proc/cmdline)
		hostname "$name"
		echo "$name" >/etc/hostname
		printf '127.0.0.1\tlocalhost\n127.0.1.1\t%s.home\t%s\n\n::1     localhost ip6-localhost ip6-loopback\n' "$name" "$name" >/etc/hosts
	EOF
	chmod +x "$root/usr/local/sbin/vm-name"
	cat >"$root/etc/systemd/system/vm-name.service" <<-'EOF'
		[Unit]
		DefaultDependencies=no
		ConditionPathExists=!/etc/hostname
		After=systemd-remount-fs.service
		Before=sysinit.target
		[Service]
		Type=oneshot
		ExecStart=/usr/local/sbin/vm-name
		[Install]
		WantedBy=sysinit.target
	EOF
	chroot "$root" systemctl -q enable vm-name
	# A test starts the NFS server.
	chroot "$root" systemctl -q disable nfs-server rpcbind.service rpcbind.socket nfs-blkmap
	# Disable services that only take time on an emulated processor.
	chroot "$root" systemctl -q mask apt-daily.timer apt-daily-upgrade.timer man-db.timer dpkg-db-backup.timer \
		e2scrub_all.timer e2scrub_reap.service fstrim.timer getty@tty1.service
	find "$root/etc/apparmor.d" -maxdepth 1 -type f -delete # compiled at every first boot
	# The tests derive a machine's link-local address from its MAC address.
	[[ $DEBIAN == 12 ]] || sed -i 's/^slaac private/slaac hwaddr/' "$root/etc/dhcpcd.conf"
	rm -f "$dir/stock.img.new"
	truncate -s 6G "$dir/stock.img.new"
	mke2fs -q -t ext4 -d "$root" "$dir/stock.img.new"
	rm -rf "$root"
	mv "$dir/stock.img.new" "$dir/stock.img"
}

# derive NAME PACKAGE… copies stock.img, installs packages in the copy, and runs the script on standard input there.
derive() {
	local image=$dir/$1.img
	shift
	cp --sparse=always "$dir/stock.img" "$image.new"
	mkdir -p "$root"
	mount -o loop "$image.new" "$root"
	mount -t proc proc "$root/proc"
	printf '#!/bin/sh\nexit 101\n' | install /dev/stdin "$root/usr/sbin/policy-rc.d" # no service may start on this machine
	DEBIAN_FRONTEND=noninteractive chroot "$root" sh -ec "
		apt-get update -qq; apt-get install -qq --no-install-recommends $*; apt-get clean; rm -r /var/lib/apt/lists/*
		rm /usr/sbin/policy-rc.d; : >/etc/machine-id" </dev/null >/dev/null
	chroot "$root" bash -euo pipefail
	umount -R "$root"
	mv "$image.new" "$image"
}

crowded() {
	derive crowded docker.io network-manager <<-'EOF'
		systemctl -q disable docker.service docker.socket containerd NetworkManager
	EOF
}

guarded() {
	derive guarded firewalld docker.io docker-cli sudo </dev/null
}

# udev still runs, because it opens every new block device.
lean() {
	derive lean drbd-utils wireguard-tools <<-'EOF'
		systemctl -q mask apparmor cron networking ifup@ ifupdown-pre serial-getty@ttyS0 getty-static ldconfig nftables \
			nfs-client.target systemd-{sysusers,hwdb-update,journal-catalog-update,update-done,update-utmp,update-utmp-runlevel} \
			systemd-{binfmt,pstore,firstboot,random-seed,tmpfiles-clean.timer,repart} modprobe@ logrotate.timer \
			{dev-hugepages,dev-mqueue,sys-kernel-debug,sys-kernel-tracing,sys-kernel-config,sys-fs-fuse-connections}.mount
		sed -i 's/^UsePAM yes/UsePAM no/' /etc/ssh/sshd_config
		printf 'KexAlgorithms curve25519-sha256\nPrintLastLog no\n' >/etc/ssh/sshd_config.d/lean.conf
		printf 'virtio_net\nvirtio_rng\n' >/etc/modules-load.d/lean.conf
		install -D -m 644 /dev/stdin /etc/systemd/system/systemd-udev-trigger.service.d/lean.conf <<-'END'
			[Service]
			ExecStart=
			ExecStart=udevadm trigger --action=add --subsystem-match=block
		END
		cat >/etc/systemd/system/vm-address.service <<-'END'
			[Unit]
			After=systemd-modules-load.service
			Before=network.target
			Wants=network.target
			[Service]
			Type=oneshot
			RemainAfterExit=yes
			ExecStart=sh -ec 'read name </etc/hostname; ip address add 10.77.0.1$${name#vm}/24 dev eth1; ip link set eth1 up'
			ExecStart=ip route add default via 10.77.0.1
			[Install]
			WantedBy=multi-user.target
		END
		systemctl -q enable vm-address
		mkdir /srv/disk
		echo '/dev/vdb /srv/disk ext4 x-systemd.device-timeout=0 0 0' >>/etc/fstab
	EOF
}

box() {
	derive box sudo drbd-utils <<-'EOF'
		useradd --create-home --shell /bin/bash vagrant
		cp -r /root/.ssh /home/vagrant/ && chown -R vagrant: /home/vagrant
		echo 'vagrant ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/vagrant
		echo box >/etc/hostname
		printf '127.0.0.1\tlocalhost\n127.0.1.1\tbox\n' >/etc/hosts
		printf 'auto lo\niface lo inet loopback\nallow-hotplug eth0\niface eth0 inet dhcp\n' >/etc/network/interfaces
	EOF
}

[[ -d $dir/kernel ]] || kernel
ln -sf "$(cd "$dir" && ls kernel/boot/vmlinuz-*)" "$dir/vmlinuz"
[[ -f $dir/initrd.img ]] || initrd
for image in stock "$@"; do
	[[ -f $dir/$image.img ]] || "$image"
done

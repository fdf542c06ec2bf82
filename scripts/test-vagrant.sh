#!/usr/bin/env bash
# Runs the Vagrantfile with vagrant-libvirt and checks the cluster from the host. The box is
# made from box.img of scripts/vm-image.sh. libvirtd runs in namespaces of its own, so it
# sees nothing of this machine's libvirt and network, and its machines end with the script.
#
# usage: WHERRY_PACKAGE=FILE.deb scripts/test-vagrant.sh IMAGES     (the directory of scripts/vm-image.sh)
set -euo pipefail
export PATH=$PATH:/usr/sbin:/sbin

if [[ -z ${WORK:-} ]]; then
	WORK=$(mktemp -d /var/tmp/wherry-vagrant-XXXXXX)
	trap 'rm -rf "$WORK"' EXIT
	WORK=$WORK unshare --net --mount --pid --fork --kill-child --mount-proc "$0" "$@"
	exit
fi

images=$(realpath "$1")
WHERRY_PACKAGE=$(realpath "$WHERRY_PACKAGE")
export HOME=$WORK VAGRANT_CHECKPOINT_DISABLE=1 VAGRANT_DEFAULT_PROVIDER=libvirt WHERRY_BOX=test
cp "$(dirname "$0")/../Vagrantfile" "$WORK"
cd "$WORK"

start_libvirt() {
	local dir
	ip link set lo up
	mount -t sysfs sysfs /sys # the links of this namespace, and no cgroups
	for dir in /run /etc/libvirt /var/{lib,log,cache}/libvirt; do
		mkdir -p "$WORK/host$dir"
		mount --bind "$WORK/host$dir" "$dir"
	done
	mkdir /var/lib/libvirt/images
	printf '%s\n' 'auth_unix_ro="none"' 'auth_unix_rw="none"' >/etc/libvirt/libvirtd.conf
	printf '%s\n' 'user="root"' 'group="root"' 'security_driver="none"' 'dynamic_ownership=0' 'remember_owner=0' \
		'cgroup_controllers=[]' 'namespaces=[]' 'stdio_handler="file"' >/etc/libvirt/qemu.conf
	libvirtd --daemon
}

# host_clock prints the kernel parameters for a fast clock in an emulated machine. See hostClock in e2e/vm.
host_clock() {
	[[ ${WHERRY_KVM:-} != 1 ]] || return 0
	if grep -qw constant_tsc /proc/cpuinfo; then
		awk '/^bogomips/ { printf "tsc=reliable tsc_early_khz=%d", $3 * 500; exit }' /proc/cpuinfo
	else
		echo tsc=unstable
	fi
}

# add_box adds the box, which has no boot loader. The processor model is the fastest to emulate.
add_box() {
	local driver=qemu
	[[ ${WHERRY_KVM:-} != 1 ]] || driver=kvm
	mkdir box
	qemu-img create -q -f qcow2 -b "$images/debian13-amd64/box.img" -F raw box/box.img
	echo '{"provider": "libvirt", "format": "qcow2", "virtual_size": 6}' >box/metadata.json
	cat >box/Vagrantfile <<-END
		Vagrant.configure("2") do |config|
		  config.ssh.private_key_path = "$images/id"
		  config.vm.boot_timeout = 900
		  if "$driver" == "qemu" # emulated members need longer time limits, as in e2e/vm
		    config.vm.provision "shell", inline: "mkdir -p /etc/wherry; echo heartbeat-timeout: 5s >/etc/wherry/controld.yaml
		      echo election-timeout: 5s >>/etc/wherry/controld.yaml"
		  end
		  config.vm.provider "libvirt" do |libvirt|
		    libvirt.driver = "$driver"
		    libvirt.cpu_mode = "custom"
		    libvirt.cpu_model = "Nehalem"
		    libvirt.graphics_type = "none"
		    libvirt.kernel = "$images/debian13-amd64/vmlinuz"
		    libvirt.initrd = "$images/debian13-amd64/initrd.img"
		    libvirt.cmd_line = "net.ifnames=0 mitigations=off nokaslr norandmaps cryptomgr.notests no_timer_check $(host_clock)"
		  end
		end
	END
	tar -C box -cf test.box .
	vagrant box add --name "$WHERRY_BOX" test.box
}

start_libvirt
add_box
dpkg --fsys-tarfile "$WHERRY_PACKAGE" | tar -x --strip-components=3 ./usr/bin/wherry
timeout 1h vagrant up --no-tty
export KUBECONFIG=$WORK/.vagrant/kubeconfig
./wherry wait --for=condition=Ready --timeout=5m node/wherry{1,2,3}
./wherry get nodes -o wide
./wherry net check --timeout 30s --outside 192.168.56.1:53 # emulated machines are slow; the server is libvirt's dnsmasq
./wherry wait --for='jsonpath={.metadata.annotations.local\.wherry\.dev/replicas}=supported' --timeout=5m node --all

# accepts_writes waits until the cluster has a majority.
accepts_writes() {
	timeout 5m sh -c "until ./wherry label namespace default --overwrite written=$SECONDS; do sleep 2; done"
}

timeout 10m vagrant halt --force wherry1
accepts_writes
timeout 10m vagrant halt --force
timeout 30m vagrant up --no-tty wherry1 wherry2 # the first machine has no majority at its boot
accepts_writes
timeout 10m vagrant destroy --force
echo "the Vagrantfile works with libvirt"

# shellcheck shell=bash
# Functions for the scripts in rows_test.go, which run inside the hosts of a testbed. Daemons end with their host.

router=10.98.0.2
internet=192.0.2.77

# daemon NAME COMMAND…
daemon() {
	setsid "${@:2}" &>>"/run/$1.log" </dev/null &
	echo $! >"/run/$1.process"
}

# await COMMAND…
await() {
	local end=$((SECONDS + 300))
	until "$@" &>/dev/null; do
		if ((SECONDS > end)); then
			tail /run/*.log
			return 1
		fi
		sleep 0.3
	done
}

# answers ADDRESS:PORT
answers() { curl -sS --max-time 3 -o /dev/null "$1"; }

# closed ADDRESS:PORT
closed() {
	answers "$1" || return 0
	echo "$1 answers"
	return 1
}

# The client host is the router, the resolver and the Internet. Like an attacker, it has routes to pods and Services.
boot_router() {
	ip address add $internet/32 dev lo
	ip route add 10.244.0.0/16 via 10.99.2.1
	ip route add 10.96.0.0/16 via 10.99.2.1
	daemon outside "$WHERRY_TOOLS/hello" reachable outside $internet:80 $internet:84
	dnsmasq --conf-file=/dev/null --no-resolv --local=/#/ --address=/example.test/$internet \
		--dhcp-range=10.99.18.2,10.99.18.2 --leasefile-ro --no-ping
}

# As by default, noded chooses its address.
boot_node() {
	sed -i /^advertise-address/d /etc/wherry/noded.yaml
	sysctl -q net.ipv4.ip_forward=0
	ip route replace default via $router
	echo nameserver $router >/etc/resolv.conf
}

# without_noded SCRIPT keeps noded from acting between the commands.
without_noded() {
	kill -STOP "$(cat /run/noded.process)"
	eval "$1"
	kill -CONT "$(cat /run/noded.process)"
}

# mount_debian provides the programs of Debian 13, and the system's D-Bus.
mount_debian() {
	[[ ! -e /run/debian ]] || return 0
	mkdir /run/debian{,.upper,.work}
	mount -t overlay -o "lowerdir=$WHERRY_DEBIAN,upperdir=/run/debian.upper,workdir=/run/debian.work" overlay /run/debian
	for dir in dev proc sys; do
		mount --rbind /$dir /run/debian/$dir
	done
	mkdir -p /run/debian/run/{dbus,systemd} /etc/firewalld
	mount --bind /run/debian/etc/firewalld /etc/firewalld
	ln -s debian/run/dbus /run/dbus
	cp /etc/machine-id /run/debian/etc/
	debian dbus-daemon --system &>/run/dbus.log
}

debian() { chroot /run/debian "$@"; }

# On a busy machine, a reload takes longer than the command waits. The state then tells how the reload went.
firewall-cmd() {
	debian firewall-cmd "$@" || { [[ $1 == --reload ]] && await debian firewall-cmd --state; }
}

start_firewalld() {
	mount_debian
	daemon firewalld chroot /run/debian firewalld --nofork --nopid --log-target console
	await nft list chain inet firewalld filter_IN_public
}

stop_firewalld() {
	kill "$(cat /run/firewalld.process)"
	await test ! -e "/proc/$(cat /run/firewalld.process)/exe"
}

# start_resolved UPSTREAM
start_resolved() {
	mount_debian
	printf '[Resolve]\nDNS=%s\n' "$1" >/run/debian/etc/systemd/resolved.conf
	daemon resolved chroot /run/debian /usr/lib/systemd/systemd-resolved
	await cp /run/debian/run/systemd/resolve/stub-resolv.conf /etc/resolv.conf
}

# move_resolver ADDRESS
move_resolver() {
	# shellcheck disable=SC2086 # the address may have flags
	ip address add $1 dev eth0
	iptables -A INPUT -d $router -p udp --dport 53 -j REJECT
	iptables -A INPUT -d $router -p tcp --dport 53 -j REJECT
}

enable_ipv6() {
	sysctl -q net.ipv6.conf.eth0.disable_ipv6=0
}

# Docker sets the policy DROP only if it is the one to enable forwarding. containerd writes to /opt, which is the machine's.
start_docker() {
	PATH=$WHERRY_DOCKER/usr/bin:$WHERRY_DOCKER/usr/sbin:$PATH
	mount -t tmpfs tmpfs /opt
	echo {} >/run/dockerd.json
	[[ $(sysctl -n net.ipv4.ip_forward) == 0 ]] || iptables -P FORWARD DROP
	daemon dockerd dockerd --config-file /run/dockerd.json --data-root /var/lib/wherry/docker
	await grep 'API listen' /run/dockerd.log
}

# second_network NUMBER adds an Ethernet segment of the router and the nodes.
second_network() {
	ip link add eth1 type vxlan id 7 dstport 4789 group 239.0.0.7 dev eth0
	ip address add "192.168.7.$1/24" dev eth1
	ip link set eth1 up
}

private_key() { printf 'the key of the host number %s....' "$1" | base64; }

# wireguard NUMBER: the router has the number 9.
wireguard() {
	mount_debian
	daemon wireguard chroot /run/debian wireguard-go --foreground wg0
	await debian wg show wg0
	private_key "$1" | debian wg set wg0 listen-port 51820 private-key /dev/stdin
	ip address add "10.8.0.$1/24" dev wg0
	ip link set wg0 up
}

# peer NUMBER [ALLOWED]
peer() {
	local endpoint=10.99.2.$1
	[[ $1 != 9 ]] || endpoint=$router
	debian wg set wg0 peer "$(private_key "$1" | debian wg pubkey)" endpoint "$endpoint:51820" allowed-ips "${2:-10.8.0.$1/32}"
}

# vpn_server makes the tunnel the only way to the Internet.
vpn_server() {
	wireguard 9
	peer 1
	peer 2
	iptables -A INPUT -d $internet -i eth0 -j DROP
}

# vpn_client MARK
vpn_client() {
	wireguard "$N"
	peer 9 0.0.0.0/0
	peer $((3 - N))
	debian wg set wg0 fwmark "$1"
}

lease() {
	cat >/var/tmp/leased <<-'END'
		#!/bin/sh -e
		[ "$1" = bound ] || exit 0
		ip -4 address flush dev eth0
		ip address add "$ip/$mask" dev eth0
		ip route replace default via "$router"
	END
	chmod +x /var/tmp/leased
	busybox udhcpc -i eth0 -f -q -n -t 100 -s /var/tmp/leased
}

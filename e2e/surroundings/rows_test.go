package surroundings

// row is something that people have on their machines beside Wherry. Its scripts may use the functions of hosts.sh.
type row struct {
	name string
	// router, member and node set it up on the client host, on c1, and on each node, whose number is $N.
	router, member, node string
	// restart means that the row changes noded.yaml.
	restart bool
	// addresses are the further addresses of node $N.
	addresses []string
	// firewall means that the nodes' own ports must stay closed.
	firewall bool
	// cause is what doctor and status must say if the row does not work by itself. The test then follows their remedy.
	cause string
	// resolver also tries a new pod with the node's resolv.conf.
	resolver bool
	// holds must succeed on each node after each check.
	holds string
	// routerHolds must succeed on the client host after each check.
	routerHolds string
	// changes happen on each node while Wherry runs. A check follows each.
	changes []change
}

type change struct{ script, cause string }

const ownNftables = `nft 'table inet filter {
	chain input { type filter hook input priority -10; ct state established,related accept; iif lo accept; counter reject; }
	chain forward { type filter hook forward priority 0; policy drop; }
}'`

func rows() []row {
	return []row{
		{name: "nothing"},
		{
			name:        "second address",
			router:      "ip address add 203.0.113.9/24 dev eth0",
			node:        "ip address add 203.0.113.$N/24 dev eth0; ip address add 10.99.7.$N/15 dev eth0",
			routerHolds: "await answers 203.0.113.1:82; closed 203.0.113.1:30001; closed 203.0.113.1:80", // only host ports are public
			addresses:   []string{"10.99.7.$N"},
		},
		{
			name:      "second network",
			router:    "second_network 9",
			node:      "second_network $N",
			addresses: []string{"192.168.7.$N"},
			routerHolds: `await answers 192.168.7.2:81
				ip route add 192.168.7.2 via 10.99.2.1; closed 192.168.7.2:81; ip route delete 192.168.7.2`, // n1 is no router
		},
		{
			name:   "wireguard link",
			router: "wireguard 9; peer 1; peer 2",
			node: `wireguard $N; peer 9; peer $((3 - N))
				echo "advertise-address: 10.8.0.$N" >>/etc/wherry/noded.yaml`,
			restart:   true,
			addresses: []string{"10.99.2.$N"},
		},
		{
			name:   "wireguard for all traffic", // the rules of wg-quick
			router: "vpn_server",
			node: `vpn_client 51820
				ip route add default dev wg0 table 51820
				ip rule add not fwmark 51820 table 51820
				ip rule add table main suppress_prefixlength 0
				sysctl -q net.ipv4.conf.all.src_valid_mark=1`,
			holds:     `grep "^eth0 10.99.2.$N/" /var/lib/wherry/noded/address`,
			addresses: []string{"10.8.0.$N"},
		},
		{
			name:   "exit node", // the rules of tailscale up --exit-node-allow-lan-access
			router: "vpn_server",
			node: `vpn_client 0x80000
				ip route add default dev wg0 table 52
				ip route add throw 10.98.0.0/15 table 52
				ip route add throw 127.0.0.0/8 table 52
				ip rule add pref 5210 fwmark 0x80000/0xff0000 lookup main
				ip rule add pref 5230 fwmark 0x80000/0xff0000 lookup default
				ip rule add pref 5250 fwmark 0x80000/0xff0000 unreachable
				ip rule add pref 5270 lookup 52`,
			addresses: []string{"10.8.0.$N"},
		},
		{
			name:     "ufw",
			node:     "ufw --force enable",
			firewall: true,
			changes:  []change{{script: "ufw reload"}},
		},
		{
			name:     "firewalld",
			node:     "start_firewalld",
			firewall: true,
			holds:    `nft list table inet firewalld | grep 'flags owner'; test -z "$(ls /run/debian/etc/firewalld/zones)"`,
			changes: []change{
				{script: "firewall-cmd --reload"},
				{script: "stop_firewalld; start_firewalld"},
				{
					script: "sed -i /^StrictForwardPorts/s/no/yes/ /etc/firewalld/firewalld.conf; firewall-cmd --reload",
					cause:  "firewalld rejects",
				},
				{
					script: `without_noded 'rm /etc/firewalld/policies/*; firewall-cmd --reload; firewall-cmd --add-port=99/tcp'`,
					cause:  "would change its zone public",
				},
			},
		},
		{
			name:     "own nftables",
			node:     ownNftables,
			firewall: true,
			cause:    "inet filter forward",
		},
		{
			name:  "iptables-legacy",
			node:  "iptables-legacy -w -P FORWARD DROP",
			cause: "iptables-legacy drops",
		},
		{
			name:  "docker",
			node:  "start_docker",
			holds: "iptables -S FORWARD | grep -e '-P FORWARD DROP'",
		},
		{
			name:     "systemd-resolved",
			router:   "move_resolver 10.98.0.53/32",
			node:     "start_resolved 10.98.0.53",
			resolver: true,
		},
		{
			name:     "link-local resolver",
			router:   "enable_ipv6; move_resolver 'fe80::53/64 nodad'",
			node:     "enable_ipv6; echo nameserver fe80::53%eth0 >/etc/resolv.conf",
			resolver: true,
		},
		{
			name:  "new address by DHCP",
			node:  "[ $N = 1 ] || lease",
			holds: "[ $N = 1 ] || ip -4 address show dev eth0 | grep 10.99.18.2/",
		},
		{
			name:   "small MTU",
			router: "ip link set eth0 mtu 1280",
			member: "ip link set eth0 mtu 1280",
			node:   "ip link set eth0 mtu 1280",
			// Path MTU discovery hides a wrong MTU from the connections, so look at the route to the Services, which has the pods' MTU.
			holds: `await sh -c "ip route show table all | grep -w 'mtu 1230'"`,
		},
	}
}

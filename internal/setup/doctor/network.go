package doctor

import (
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/internal/base/daemon"
)

// The ports of the cluster's DNS server and of VXLAN.
const (
	dnsPort   = 53
	vxlanPort = 8472
)

func (e *exam) ports() {
	e.daemonPorts("controld", e.Member)
	e.daemonPorts("noded", e.Node)
	if !e.Node.Wanted {
		return
	}
	ownDevice := strings.Contains(e.files.read("/proc/net/dev"), "wherry-vxlan:")
	if by, used := e.netNS.listener("udp", vxlanPort, false); used && !ownDevice {
		e.problem("%s has UDP port %d, which the pod network needs: stop it; `ip link show type vxlan` "+
			"lists devices with such a port, which `ip link delete` removes", by, vxlanPort)
	}
	for _, protocol := range []string{"udp", "tcp"} {
		if by, used := e.netNS.listener(protocol, dnsPort, true); used {
			e.problem("%s listens on port 53 of all addresses, so the cluster's DNS cannot listen on its own: make "+
				"that program listen only on this machine's addresses (dnsmasq and Pi-hole: bind-interfaces)", by)
			break
		}
	}
}

func (e *exam) daemonPorts(program string, r Role) {
	if !r.Wanted {
		return
	}
	for _, port := range r.Ports {
		by, used := e.netNS.listener("tcp", port, false)
		if by == unknownOwner && e.netNS.isHidden(program) {
			by = program
		}
		byDaemonItself := r.Joined && by == program
		if !used || byDaemonItself {
			continue
		}
		e.problem("%s listens on TCP port %d, which %s needs: stop that program, or give it another port",
			by, port, program)
	}
}

// Firewall names the check of the machine's firewalls.
const Firewall = "firewall"

func (e *exam) firewall() {
	e.podFirewall()
	if !e.Member.Wanted {
		return
	}
	var commands []string
	if strings.Contains("\n"+e.files.read("/etc/ufw/ufw.conf"), "\nENABLED=yes") {
		for _, port := range unmentioned(e.Member.Ports, e.files.read("/etc/ufw/user.rules")) {
			commands = append(commands, fmt.Sprintf("ufw allow %d/tcp", port))
		}
	}
	if e.Member.Joined { // create and join open the ports of a new member
		for _, port := range e.FirewalldLacks(e.Member.Ports) {
			commands = append(commands, fmt.Sprintf("firewall-cmd --add-port=%d/tcp; firewall-cmd --permanent --add-port=%[1]d/tcp", port))
		}
	}
	if len(commands) > 0 {
		e.warn("the firewall may keep other machines from this member: run `%s`", strings.Join(commands, "; "))
	}
}

// FirewalldLacks returns the ports for which no zone has a rule, or nil if firewalld is not enabled.
func (m Machine) FirewalldLacks(ports []uint16) []uint16 {
	files := rootFS{root: m.Root}
	if !files.enabled("firewalld") {
		return nil
	}
	for _, zone := range files.glob("/etc/firewalld/zones/*.xml") {
		ports = unmentioned(ports, files.read(zone))
	}
	return ports
}

func unmentioned(ports []uint16, rules string) []uint16 {
	return slices.DeleteFunc(slices.Clone(ports), func(port uint16) bool { return strings.Contains(rules, strconv.Itoa(int(port))) })
}

// own returns the advertised address with its interface and network.
func (e *exam) own() (daemon.Address, bool) {
	for _, a := range e.Addresses {
		if a.Prefix.Addr() == e.Address {
			return a, true
		}
	}
	return daemon.Address{}, false
}

func (e *exam) address() {
	if !e.Address.IsValid() {
		return
	}
	if _, ok := e.own(); !ok {
		e.warn("this machine does not have the address %s: correct advertise-address, unless a router forwards it",
			e.Address)
		return
	}
	// Links such as tunnels cannot be asked, and have no neighbours that could take the address.
	if mac, err := e.Holder(e.Address, e.Address); err == nil && mac != "" {
		e.problem("the machine with the MAC address %s also has the address %s: give one of them another address",
			mac, e.Address)
	}
}

func (e *exam) apiAddress() {
	a := e.APIAddress
	if !a.IsValid() {
		return
	}
	own, ok := e.own()
	lan := own.Prefix.Masked()
	remedy := "choose a free address of that network, which the router's DHCP server does not assign"
	switch {
	case !ok || !isHostAddress(lan, a):
		e.problem("%s is not a host address in the network of %s (%s): %s", a, e.Address, lan, remedy)
	case slices.ContainsFunc(e.Addresses, func(o daemon.Address) bool { return o.Prefix.Addr() == a }):
		e.problem("%s is this machine's own address in %s: %s", a, lan, remedy)
	default:
		if mac, err := e.Holder(e.Address, a); err != nil {
			e.problem("%s cannot move between members on %s: %v", a, own.Interface, err)
		} else if mac != "" {
			e.problem("%s is in use in %s, by the machine with the MAC address %s: %s", a, lan, mac, remedy)
		}
	}
}

// isHostAddress reports whether a is in the network, and is neither its own nor its broadcast address.
func isHostAddress(network netip.Prefix, a netip.Addr) bool {
	broadcast := a.Is4() && !network.Contains(a.Next())
	return network.Contains(a) && a != network.Addr() && !broadcast
}

func (e *exam) ranges() {
	for _, p := range e.PodCIDR {
		e.overlaps("pod-cidr", p)
	}
	for _, p := range e.ServiceCIDR {
		e.overlaps("service-cidr", p)
	}
}

// overlaps checks a range of the setting key against the machine's networks and routes.
func (e *exam) overlaps(key string, p netip.Prefix) {
	remedy := "pass another range with --" + key
	if e.Joining {
		remedy = "a cluster's ranges cannot change, so give that network other addresses"
	}
	for _, a := range e.Addresses {
		if a.Prefix.Overlaps(p) && !strings.HasPrefix(a.Interface, "wherry-") {
			e.problem("%s %s overlaps the network %s of %s: %s", key, p, a.Prefix.Masked(), a.Interface, remedy)
			return
		}
	}
	if e.Node.Joined {
		return // a node has routes to the other nodes' pods
	}
	if route, link := e.netNS.route(p); link != "" {
		e.warn("%s %s overlaps the route to %s through %s, so pods cannot reach the common addresses there: "+
			"if they are in use, %s", key, p, route, link, remedy)
	}
}

package proxy

import (
	"errors"
	"net"
	"net/netip"
	"slices"

	"github.com/miekg/dns"
)

const resolvConf = "/etc/resolv.conf"

// dialOutsideZone resolves a name without searching the home zone, which may be empty. Any tenant can take a name
// such as sso.auth.svc.cluster.local.home.arpa. noded leaves the zone out of a pod's search list, but ingressd may be older than the zone.
func dialOutsideZone(address, zone, confPath string, dial func(string) (net.Conn, error)) (conn net.Conn, err error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	for _, name := range namesToTry(host, zone, confPath) {
		conn, err = dial(net.JoinHostPort(name, port))
		if _, unresolved := errors.AsType[*net.DNSError](err); !unresolved {
			break
		}
	}
	return conn, err
}

// namesToTry returns the absolute names that a host may stand for. If the search list does not lead into the zone, it returns only the
// host, which the resolver completes.
func namesToTry(host, zone, confPath string) []string {
	_, err := netip.ParseAddr(host)
	isAddress := err == nil
	if zone == "" || isAddress {
		return []string{host}
	}
	conf, err := dns.ClientConfigFromFile(confPath)
	if err != nil { // the resolver has no search list either
		return []string{host}
	}
	searchesZone := func(name string) bool { return name != dns.Fqdn(host) && dns.IsSubDomain(dns.Fqdn(zone), name) }
	names := conf.NameList(host)
	if !slices.ContainsFunc(names, searchesZone) {
		return []string{host}
	}
	return slices.DeleteFunc(names, searchesZone)
}

package proxy

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/miekg/dns"
)

const resolvConf = "/etc/resolv.conf"

// dialWithSafeSearch resolves a name without the search domains in which tenants choose names:
//   - The home zone, which may be empty, could have sso.auth.svc.cluster.local.home.arpa. noded leaves the zone out of a pod's search
//     list, but ingressd may be older than the zone.
//   - The Services of a namespace "dev" could have auth.example.dev.svc.cluster.local. Only NAME.NAMESPACE is searched there.
func dialWithSafeSearch(address, zone, confPath string, dial func(string) (net.Conn, error)) (conn net.Conn, err error) {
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

// namesToTry returns the absolute names that a host may stand for. If the whole search list is safe, it returns only the
// host, which the resolver completes.
func namesToTry(host, zone, confPath string) []string {
	_, err := netip.ParseAddr(host)
	if isAddress := err == nil; isAddress {
		return []string{host}
	}
	conf, err := dns.ClientConfigFromFile(confPath)
	if err != nil { // the resolver has no search list either
		return []string{host}
	}
	isUnsafe := func(name string) bool {
		domain := strings.TrimPrefix(name, dns.Fqdn(host))
		inZone := zone != "" && domain != "" && dns.IsSubDomain(dns.Fqdn(zone), name)
		inServices := slices.Contains(strings.Split(domain, "."), "svc")
		return inZone || inServices && dns.CountLabel(host) != 2
	}
	names := conf.NameList(host)
	if !slices.ContainsFunc(names, isUnsafe) {
		return []string{host}
	}
	return slices.DeleteFunc(names, isUnsafe)
}

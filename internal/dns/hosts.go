package dns

import (
	"fmt"
	"net/netip"
	"strings"
)

// HostsConfig is the input for a pod's /etc/hosts.
type HostsConfig struct {
	HostNetwork bool
	NodeFile    string // the node's own file, for HostNetwork
	Addresses   []netip.Addr
	Hostname    string
	Subdomain   string // if set, the pod has a name of its own below the cluster domain
	Namespace   string
	Domain      string // cluster domain
	Aliases     []HostAlias
}

// HostAlias maps an address to host names chosen by the pod.
type HostAlias struct {
	IP        string
	Hostnames []string
}

const localHosts = `127.0.0.1	localhost
::1	localhost ip6-localhost ip6-loopback
fe00::0	ip6-localnet
fe00::0	ip6-mcastprefix
fe00::1	ip6-allnodes
fe00::2	ip6-allrouters
`

// Hosts returns a pod's /etc/hosts.
func Hosts(c HostsConfig) string {
	var b strings.Builder
	if c.HostNetwork {
		b.WriteString("# Kubernetes-managed hosts file (host network).\n")
		b.WriteString(c.NodeFile)
		if c.NodeFile != "" && !strings.HasSuffix(c.NodeFile, "\n") {
			b.WriteByte('\n')
		}
	} else {
		b.WriteString("# Kubernetes-managed hosts file.\n" + localHosts)
		for _, a := range c.Addresses {
			fmt.Fprintf(&b, "%s\t%s\n", a, strings.Join(c.names(), "\t"))
		}
	}
	if len(c.Aliases) > 0 {
		b.WriteString("\n# Entries added by HostAliases.\n")
		for _, a := range c.Aliases {
			fmt.Fprintf(&b, "%s\t%s\n", a.IP, strings.Join(a.Hostnames, "\t"))
		}
	}
	return b.String()
}

const dockerLocalHosts = `127.0.0.1	localhost
::1	localhost ip6-localhost ip6-loopback
fe00::0	ip6-localnet
ff00::0	ip6-mcastprefix
ff02::1	ip6-allnodes
ff02::2	ip6-allrouters
`

// ContainerHosts returns /etc/hosts in Docker's format. Domain is the container's own domain, or empty.
func ContainerHosts(c HostsConfig) string {
	var b strings.Builder
	if c.HostNetwork {
		b.WriteString(strings.TrimSuffix(c.NodeFile, "\n") + "\n")
		c.Addresses = nil
	} else {
		b.WriteString(dockerLocalHosts)
	}
	for _, a := range c.Aliases {
		for _, name := range a.Hostnames {
			fmt.Fprintf(&b, "%s\t%s\n", a.IP, name)
		}
	}
	names := strings.TrimSuffix(c.Hostname+"."+c.Domain, ".")
	if short, _, qualified := strings.Cut(names, "."); qualified {
		names += " " + short
	}
	for _, a := range c.Addresses {
		fmt.Fprintf(&b, "%s\t%s\n", a, names)
	}
	return b.String()
}

// names returns the names of the pod's addresses, fully qualified name first.
func (c HostsConfig) names() []string {
	if c.Subdomain == "" {
		return []string{c.Hostname}
	}
	return []string{FQDN(c.Hostname, c.Subdomain, c.Namespace, c.Domain), c.Hostname}
}

// FQDN returns the fully qualified name of a pod with a subdomain.
func FQDN(hostname, subdomain, namespace, domain string) string {
	return fmt.Sprintf("%s.%s.%s.svc.%s", hostname, subdomain, namespace, domain)
}

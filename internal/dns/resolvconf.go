package dns

import (
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
)

// ResolvConf is a resolver's configuration, as in resolv.conf(5).
type ResolvConf struct {
	Nameservers []string
	Searches    []string
	Options     []string // name or name:value
}

// Option is an option of resolv.conf.
type Option struct {
	Name  string
	Value *string
}

// Policy is a pod's dnsPolicy.
type Policy string

// The policies, named as in Kubernetes.
const (
	ClusterFirst            Policy = "ClusterFirst"
	ClusterFirstWithHostNet Policy = "ClusterFirstWithHostNet"
	Default                 Policy = "Default"
	None                    Policy = "None"
)

// PodConfig is the pod's part of the input for its resolv.conf.
type PodConfig struct {
	Policy      Policy // empty is ClusterFirst
	HostNetwork bool
	Namespace   string
	Domain      string       // cluster domain
	Servers     []netip.Addr // of the cluster's DNS
	IngressZone string       // the zone in which tenants can take names, in lower case, or ""

	// The pod's dnsConfig.
	Nameservers []string
	Searches    []string
	Options     []Option
}

// Limits that resolvers apply.
const (
	maxNameservers = 3
	maxSearches    = 32
	maxSearchChars = 2048
)

// ForPod returns the resolver configuration of a pod on a node with the given configuration. It
// also returns what had to be omitted, in the words of Kubernetes' DNSConfigForming event.
func ForPod(pod PodConfig, node ResolvConf) (ResolvConf, []string) {
	var c ResolvConf
	switch pod.policy() {
	case None:
	case ClusterFirst:
		for _, a := range pod.Servers {
			c.Nameservers = append(c.Nameservers, a.String())
		}
		// With ndots:5, a pod tries example.com.home.arpa before example.com. An Ingress with that host would get the pod's connections.
		inherited := slices.DeleteFunc(slices.Clone(node.Searches), pod.inIngressZone)
		c.Searches = append([]string{pod.Namespace + ".svc." + pod.Domain, "svc." + pod.Domain, pod.Domain}, inherited...)
		c.Options = []string{"ndots:5"}
	default:
		c = ResolvConf{slices.Clone(node.Nameservers), slices.Clone(node.Searches), slices.Clone(node.Options)}
		for i, server := range c.Nameservers {
			c.Nameservers[i] = pod.reachable(server)
		}
	}
	c.Nameservers = unique(append(c.Nameservers, pod.Nameservers...))
	c.Searches = unique(append(c.Searches, pod.Searches...))
	c.Options = mergeOptions(c.Options, pod.Options)
	return c.limited()
}

func (p PodConfig) inIngressZone(domain string) bool {
	return p.IngressZone != "" && strings.HasSuffix("."+strings.ToLower(domain), "."+p.IngressZone)
}

// reachable returns a resolver of the node as the pod can reach it. A resolver on the node's loopback interface, such as
// systemd-resolved's stub, or with a link-local address is reached through the cluster's DNS server, which runs on the node.
func (p PodConfig) reachable(server string) string {
	a, err := netip.ParseAddr(server)
	local := err == nil && (!a.IsGlobalUnicast() || a.Zone() != "")
	if !local || p.HostNetwork || len(p.Servers) == 0 {
		return server
	}
	return p.Servers[0].String()
}

// policy returns the effective policy.
func (p PodConfig) policy() Policy {
	switch {
	case p.Policy == ClusterFirstWithHostNet:
		return ClusterFirst
	case p.Policy == ClusterFirst || p.Policy == "":
		if p.HostNetwork || len(p.Servers) == 0 {
			return Default
		}
		return ClusterFirst
	}
	return p.Policy
}

// limited cuts c to what resolvers support and returns messages about what it cut.
func (c ResolvConf) limited() (ResolvConf, []string) {
	var said []string
	if len(c.Nameservers) > maxNameservers {
		c.Nameservers = c.Nameservers[:maxNameservers]
		said = append(said, "Nameserver limits were exceeded, some nameservers have been omitted, the applied nameserver line is: "+
			strings.Join(c.Nameservers, " "))
	}
	keep := 0
	chars := 0
	for _, s := range c.Searches {
		if keep == maxSearches || chars+len(s) > maxSearchChars {
			break
		}
		keep++
		chars += len(s) + 1
	}
	if keep < len(c.Searches) {
		c.Searches = c.Searches[:keep]
		said = append(said, "Search Line limits were exceeded, some search paths have been omitted, the applied search line is: "+
			strings.Join(c.Searches, " "))
	}
	return c, said
}

// mergeOptions adds the pod's options, which override existing options of the same name.
func mergeOptions(have []string, pod []Option) []string {
	for _, o := range pod {
		text := o.Name
		if o.Value != nil {
			text += ":" + *o.Value
		}
		same := func(s string) bool { name, _, _ := strings.Cut(s, ":"); return name == o.Name }
		if i := slices.IndexFunc(have, same); i >= 0 {
			have[i] = text
			continue
		}
		have = append(have, text)
	}
	return have
}

// String returns the contents of the file.
func (c ResolvConf) String() string {
	var b strings.Builder
	for _, n := range c.Nameservers {
		fmt.Fprintf(&b, "nameserver %s\n", n)
	}
	if len(c.Searches) > 0 {
		fmt.Fprintf(&b, "search %s\n", strings.Join(c.Searches, " "))
	}
	if len(c.Options) > 0 {
		fmt.Fprintf(&b, "options %s\n", strings.Join(c.Options, " "))
	}
	return b.String()
}

// Resolvers returns the nameservers as addresses to forward to, on port 53. It skips invalid
// addresses.
func (c ResolvConf) Resolvers() []netip.AddrPort {
	var out []netip.AddrPort
	for _, n := range c.Nameservers {
		if a, err := netip.ParseAddr(n); err == nil {
			out = append(out, netip.AddrPortFrom(a, 53))
		}
	}
	return out
}

// maxResolvConf bounds the size of the node's file, in bytes.
const maxResolvConf = 1 << 20

// ParseResolvConf parses resolv.conf as resolvers do: the last search or domain line counts,
// options accumulate, the trailing dot of a search domain is dropped, and unknown lines are
// skipped.
func ParseResolvConf(r io.Reader) (ResolvConf, error) {
	var c ResolvConf
	text, err := io.ReadAll(io.LimitReader(r, maxResolvConf+1))
	if err != nil {
		return c, fmt.Errorf("read resolv.conf: %w", err)
	}
	if len(text) > maxResolvConf {
		return c, fmt.Errorf("read resolv.conf: larger than %d bytes", maxResolvConf)
	}
	for line := range strings.Lines(string(text)) {
		if i := strings.IndexAny(line, "#;"); i >= 0 {
			line = line[:i]
		}
		f := strings.Fields(line)
		if len(f) < 2 {
			continue
		}
		switch f[0] {
		case "nameserver":
			c.Nameservers = append(c.Nameservers, f[1])
		case "search", "domain":
			c.Searches = nil
			for _, s := range f[1:] {
				if s != "." {
					s = strings.TrimSuffix(s, ".")
				}
				c.Searches = append(c.Searches, s)
			}
		case "options":
			c.Options = append(c.Options, f[1:]...)
		}
	}
	c.Nameservers = unique(c.Nameservers)
	c.Searches = unique(c.Searches)
	c.Options = unique(c.Options)
	return c, nil
}

// unique removes duplicates and keeps the order.
func unique[T comparable](in []T) []T {
	var out []T
	seen := map[T]bool{}
	for _, s := range in {
		if !seen[s] {
			out = append(out, s)
			seen[s] = true
		}
	}
	return out
}

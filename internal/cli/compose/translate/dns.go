package translate

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/names"
)

// aliases returns the names under which Docker resolves all containers of a service in the networks.
func (t *translation) aliases(s types.ServiceConfig, networks []string) []string {
	out := []string{s.Name, s.ContainerName, s.Hostname}
	if s.ContainerName == "" && s.GetScale() == 1 { // only their node knows the numbers of several containers
		out = append(out, t.containerPrefix(s)+"1")
	}
	if s.Hostname != "" && s.DomainName != "" {
		out = append(out, s.Hostname+"."+s.DomainName)
	}
	for _, key := range networks {
		if n := s.Networks[key]; n != nil {
			out = append(out, n.Aliases...)
		}
	}
	return filter.Slice(out, func(alias string) bool { return alias != "" })
}

// containerPrefix returns the name of a service's containers without their number.
func (t *translation) containerPrefix(s types.ServiceConfig) string {
	return t.project.Name + "-" + s.Name + "-"
}

// setNames lists on the pod's Service the names that the pod has in each of its networks.
func (p *pod) setNames(service *corev1.Service, networks []network) {
	var all []projects.Membership
	for _, n := range networks {
		m := projects.Membership{Label: n.label(), Network: n.dockerName}
		for _, s := range p.members {
			for _, alias := range p.aliases(s, []string{n.key}) {
				alias = strings.ToLower(alias)
				if !projects.IsHostname(alias) {
					p.about(s.Name).warn("networks", fmt.Sprintf("%q does not resolve, because it is no host name", alias), "")
				} else if !slices.Contains(m.Names, alias) {
					m.Names = append(m.Names, alias)
				}
			}
		}
		all = append(all, m)
	}
	if len(all) > 0 {
		p.annotateWithJSON(&service.ObjectMeta, projects.NamesAnnotation, all)
	}
}

func (p *pod) annotateWithJSON(meta *metav1.ObjectMeta, key string, value any) {
	text, err := json.Marshal(value)
	if err != nil || len(text) > projects.MaxAnnotationSize {
		p.about(p.members[0].Name).refuse("networks", "the service has too many names", "remove some aliases, links or extra hosts")
		return
	}
	metav1.SetMetaDataAnnotation(meta, key, string(text))
}

// describeContainer makes the node run the pod as Docker runs a container.
func (p *pod) describeContainer() {
	owner := p.members[0]
	c := projects.Container{
		Name:        owner.ContainerName,
		Prefix:      p.containerPrefix(owner),
		Hostname:    p.hostname(),
		Domain:      owner.DomainName,
		HostGateway: p.setHosts(),
		Links:       map[string]string{},
		Internal:    p.isolated,
		Tmpfs:       p.tmpfs,
		Pids:        p.pids,
	}
	for _, s := range p.members {
		for _, link := range slices.Concat(s.Links, s.ExternalLinks) {
			if target, alias, _ := strings.Cut(strings.ToLower(link), ":"); alias != "" {
				c.Links[alias] = target
			}
		}
	}
	p.annotateWithJSON(&p.template.ObjectMeta, projects.ContainerAnnotation, c)
}

// hostname returns the pod's host name, or "" if the node chooses it.
func (p *pod) hostname() string {
	s := p.members[0]
	for _, joiner := range p.members[1:] {
		if joiner.Hostname != "" || joiner.DomainName != "" || joiner.Uts != "" {
			p.about(joiner.Name).warn("hostname", "the service has the host name of "+s.Name, "")
		}
	}
	r := p.about(s.Name)
	name := s.Hostname
	if s.Uts == "host" && !p.spec.HostNetwork {
		name = p.opts.Node
		r.warn("uts", "the service gets its node's name, but cannot change it", "")
	}
	valid := projects.IsHostname(name) && len(name) <= projects.MaxHostname
	if name == "" || valid {
		return name
	}
	r.warn("hostname", fmt.Sprintf("the host name is %s, because %q is invalid", names.Label(name), name), "")
	return names.Label(name)
}

// maxNameservers is the limit of resolv.conf.
const maxNameservers = 3

// setResolver applies dns, dns_search and dns_opt. The container's own DNS server forwards to the servers of dns.
func (p *pod) setResolver() {
	config := &corev1.PodDNSConfig{}
	for _, s := range p.members {
		r := p.about(s.Name)
		for _, server := range s.DNS {
			address, err := netip.ParseAddr(server)
			switch {
			case err != nil:
				r.refuse("dns", fmt.Sprintf("%q is no IP address", server), "correct it")
			case len(config.Nameservers) < maxNameservers && !slices.Contains(config.Nameservers, address.String()):
				config.Nameservers = append(config.Nameservers, address.String())
			}
		}
		for _, domain := range s.DNSSearch {
			config.Searches = append(config.Searches, strings.ToLower(domain))
		}
		for _, option := range s.DNSOpts {
			name, value, valued := strings.Cut(option, ":")
			config.Options = append(config.Options, corev1.PodDNSConfigOption{Name: name})
			if valued {
				config.Options[len(config.Options)-1].Value = &value
			}
		}
	}
	if len(config.Nameservers) > 0 {
		p.spec.DNSPolicy = corev1.DNSNone
	}
	if len(config.Nameservers)+len(config.Searches)+len(config.Options) > 0 {
		p.spec.DNSConfig = config
	}
}

// setHosts applies extra_hosts. It returns the names for host-gateway, whose address only the node knows.
func (p *pod) setHosts() (gateway []string) {
	hosts := map[string][]string{}
	for _, s := range p.members {
		r := p.about(s.Name)
		for _, host := range sortedKeys(s.ExtraHosts) {
			for _, text := range s.ExtraHosts[host] {
				if text == "host-gateway" && projects.IsHostname(host) {
					gateway = append(gateway, host)
					continue
				}
				address, err := netip.ParseAddr(text)
				name := strings.ToLower(host)
				if err != nil || len(validation.IsDNS1123Subdomain(name)) > 0 {
					r.refuse("extra_hosts", fmt.Sprintf("%q is no host name with an IP address", host+"="+text), "correct it")
					continue
				}
				hosts[address.String()] = append(hosts[address.String()], name)
			}
		}
	}
	for _, address := range sortedKeys(hosts) {
		p.spec.HostAliases = append(p.spec.HostAliases, corev1.HostAlias{IP: address, Hostnames: hosts[address]})
	}
	return gateway
}

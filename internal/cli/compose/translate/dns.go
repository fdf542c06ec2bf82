package translate

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/names"
)

// aliases returns the names under which Docker resolves a service in the networks.
func (t *translation) aliases(s types.ServiceConfig, networks []string) []string {
	out := []string{s.Name, cmp.Or(s.ContainerName, t.project.Name+"-"+s.Name+"-1"), s.Hostname}
	if s.Hostname != "" && s.DomainName != "" {
		out = append(out, s.Hostname+"."+s.DomainName)
	}
	for _, key := range networks {
		if n := s.Networks[key]; n != nil {
			out = append(out, n.Aliases...)
		}
	}
	for _, name := range sortedKeys(t.all) {
		for _, link := range t.all[name].Links {
			if target, alias, _ := strings.Cut(link, ":"); target == s.Name {
				out = append(out, alias)
			}
		}
	}
	return filter.Slice(out, func(alias string) bool { return alias != "" })
}

func (p *pod) setAliases(service *corev1.Service, networks []string) {
	var aliases []string
	for _, s := range p.members {
		for _, alias := range p.aliases(s, networks) {
			alias = strings.ToLower(alias)
			err := podspec.CheckDNSAlias(alias)
			switch {
			case alias == service.Name || slices.Contains(aliases, alias):
			case err != nil:
				p.about(s.Name).warn("networks", "a name does not resolve: "+err.Error(), "")
			case len(aliases) == podspec.MaxDNSAliases:
				p.about(s.Name).refuse("networks", fmt.Sprintf("the service has more than %d names", len(aliases)), "remove some aliases")
			default:
				aliases = append(aliases, alias)
			}
		}
	}
	if len(aliases) > 0 {
		service.Annotations = map[string]string{podspec.DNSAliases: strings.Join(aliases, ",")}
	}
}

func (p *pod) setHostname() {
	for _, s := range p.members[1:] {
		if s.Hostname != "" || s.DomainName != "" || s.Uts != "" {
			p.about(s.Name).warn("hostname", "the service has the host name of "+p.members[0].Name, "")
		}
	}
	s := p.members[0]
	r := p.about(s.Name)
	name := s.Hostname
	if s.DomainName != "" {
		name = cmp.Or(name, p.name) + "." + s.DomainName
	}
	if s.Uts == "host" && !p.spec.HostNetwork {
		name = p.opts.Node
		r.warn("uts", "the service gets its node's name, but cannot change it", "")
	}
	switch {
	case name == "":
	case p.spec.HostNetwork:
		r.warn("hostname", "ignored, because the service has the network and the name of its node", "")
	case len(validation.IsDNS1123Label(name)) == 0:
		p.spec.Hostname = name
	case len(validation.IsDNS1123Subdomain(strings.ToLower(name))) == 0 && len(name) <= 64 && strings.Contains(name, "."):
		p.spec.HostnameOverride = new(strings.ToLower(name))
	default:
		p.spec.Hostname = names.Label(name)
		r.warn("hostname", "the host name is "+p.spec.Hostname+", because a pod cannot have the name "+name, "")
	}
}

// maxNameservers is the limit of resolv.conf.
const maxNameservers = 3

// setResolver applies dns, dns_search and dns_opt. searches has the domains of the pod's shared networks.
func (p *pod) setResolver(searches []string) {
	config := &corev1.PodDNSConfig{Searches: searches}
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
	hasNoPeers := len(searches) == 0 && len(p.all) == len(p.members) // so it needs no names of the cluster
	switch {
	case len(config.Nameservers) == 0:
	case p.spec.HostNetwork || hasNoPeers:
		p.spec.DNSPolicy = corev1.DNSNone
	default:
		config.Nameservers = config.Nameservers[:min(len(config.Nameservers), maxNameservers-1)]
		p.about(p.members[0].Name).warn("dns", "the cluster's DNS is asked first, so that the names of services resolve",
			"name the servers in the cluster's setting dns-forward, or in the node's dns-upstream")
	}
	if len(config.Nameservers)+len(config.Searches)+len(config.Options) > 0 {
		p.spec.DNSConfig = config
	}
}

func (p *pod) setHosts() {
	hosts := map[string][]string{}
	for _, s := range p.members {
		r := p.about(s.Name)
		for _, host := range sortedKeys(s.ExtraHosts) {
			for _, text := range s.ExtraHosts[host] {
				if text == "host-gateway" && p.opts.NodeAddress == "" {
					r.warn("extra_hosts", host+" is left out, because the node's address is unknown", "replace host-gateway by the address")
					continue
				}
				address, err := netip.ParseAddr(strings.Replace(text, "host-gateway", p.opts.NodeAddress, 1))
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
}

package translate

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/cli/compose/names"
)

// network is a pod label, and a policy that admits the pods with the label.
type network struct {
	// key is the network's key in the file.
	key, name string
	// dockerName is the name that Docker would give the network.
	dockerName string
	// shared means that other projects can join the network.
	shared, internal bool
}

func (n network) label() string {
	if n.shared {
		return projects.SharedLabelPrefix + n.name
	}
	return projects.NetworkLabelPrefix + n.name
}

func (n network) members() *metav1.LabelSelector {
	return &metav1.LabelSelector{MatchLabels: map[string]string{n.label(): "true"}}
}

// peer selects the members. Only an administrator can label a namespace, so other users' pods cannot join a shared network.
func (n network) peer() networkingv1.NetworkPolicyPeer {
	peer := networkingv1.NetworkPolicyPeer{PodSelector: n.members()}
	if n.shared {
		peer.NamespaceSelector = &metav1.LabelSelector{
			MatchExpressions: []metav1.LabelSelectorRequirement{{Key: projects.ProjectLabel, Operator: metav1.LabelSelectorOpExists}},
		}
	}
	return peer
}

// networks connects the pods of a project.
type networks struct {
	*translation
	// created has the labels of the networks that have their policy.
	created map[string]bool
}

func newNetworks(t *translation) *networks {
	return &networks{translation: t, created: map[string]bool{}}
}

// of returns the networks of a service that owns its pod's network.
func (w *networks) of(s types.ServiceConfig) []network {
	_, joins := w.referredService(s.NetworkMode)
	switch mode := s.NetworkMode; {
	case joins || mode == "host" || mode == "none":
		return nil
	case mode == "bridge", mode == "default", mode == "" && len(s.Networks) == 0:
		return []network{{name: names.Hashed("bridge", "network_mode"), dockerName: "bridge"}}
	case mode != "":
		return []network{{name: names.Distinct(mode), dockerName: mode, shared: true}}
	}
	var out []network
	for _, key := range sortedKeys(s.Networks) {
		config := w.project.Networks[key]
		w.used.Networks[key] = config
		n := network{key: key, name: names.Distinct(key), dockerName: config.Name, internal: config.Internal}
		if bool(config.External) || config.Name != w.project.Name+"_"+key {
			n.name = names.Distinct(config.Name)
			n.shared = true
		}
		if bool(config.External) && strings.HasSuffix(config.Name, "_default") {
			w.about("").warn("networks."+key, "the default network of another project is closed to this one",
				"give that network the same new `name` in both projects")
		}
		w.checkAddresses(s, n)
		out = append(out, n)
	}
	return out
}

// checkAddresses refuses a fixed address on which something may rely. The table of keys warns of the others.
func (w *networks) checkAddresses(s types.ServiceConfig, n network) {
	config := cmp.Or(s.Networks[n.key], &types.ServiceNetworkConfig{})
	for key, address := range map[string]string{"ipv4_address": config.Ipv4Address, "ipv6_address": config.Ipv6Address} {
		key = "networks." + n.key + "." + key
		switch {
		case address == "":
		case n.shared:
			w.about(s.Name).refuse(key, "a container cannot have a fixed address in a shared network",
				"remove it, and reach the service by its name; for the LAN, publish ports or use `network_mode: host`")
		case w.mentions(address):
			w.about(s.Name).refuse(key, "the project uses "+address+", but a container cannot have a fixed address",
				"replace the address by the name "+s.Name)
		}
	}
}

// mentions reports whether a service's settings, or a small file of the project, contain an address.
func (w *networks) mentions(address string) bool {
	var texts []string
	for _, s := range w.services {
		texts = append(texts, fmt.Sprint(s.Command, s.Entrypoint, s.DNS, s.ExtraHosts, s.Labels, s.Environment.ToMapping(), s.HealthCheck))
	}
	for _, c := range w.project.Configs {
		texts = append(texts, c.Content)
	}
	for _, path := range w.project.Paths {
		for _, f := range path.Files {
			texts = append(texts, string(f.Data))
		}
	}
	word := regexp.MustCompile(`(^|\D)` + regexp.QuoteMeta(strings.ToValidUTF8(address, "")) + `($|\D)`)
	return slices.ContainsFunc(texts, word.MatchString)
}

// connect gives a pod its networks, its names and its resolver.
func (w *networks) connect(p *pod) {
	owner := p.members[0]
	list := w.of(owner)
	service := &corev1.Service{
		TypeMeta:   core("Service"),
		ObjectMeta: p.objectMeta(p.name),
		Spec:       corev1.ServiceSpec{ClusterIP: corev1.ClusterIPNone, Selector: p.selector(), PublishNotReadyAddresses: true},
	}
	p.setNames(service, list)
	p.support = append(p.support, service)
	var peers []networkingv1.NetworkPolicyPeer
	for _, n := range list {
		w.create(n)
		p.template.Labels[n.label()] = "true"
		peers = append(peers, n.peer())
	}
	p.isolated = !p.spec.HostNetwork && !slices.ContainsFunc(list, func(n network) bool { return !n.internal })
	if p.isolated {
		spec := networkingv1.NetworkPolicySpec{
			PolicyTypes: []networkingv1.PolicyType{networkingv1.PolicyTypeIngress, networkingv1.PolicyTypeEgress},
		}
		if len(peers) > 0 { // a rule without peers would allow all
			spec.Egress = []networkingv1.NetworkPolicyEgressRule{{To: peers}}
		}
		p.addPolicy("isolated", spec)
	}
	if owner.NetworkMode == "none" {
		p.about(owner.Name).warn("network_mode", "the service can still reach its node and the DNS", "")
	}
	p.describeContainer()
	p.setResolver()
}

func policy(meta metav1.ObjectMeta, spec networkingv1.NetworkPolicySpec) *networkingv1.NetworkPolicy {
	return &networkingv1.NetworkPolicy{
		TypeMeta:   metav1.TypeMeta{APIVersion: "networking.k8s.io/v1", Kind: "NetworkPolicy"},
		ObjectMeta: meta,
		Spec:       spec,
	}
}

// addPolicy adds a policy for the pod. Its name has a dot, so it differs from the policies of other pods and of networks.
func (p *pod) addPolicy(purpose string, spec networkingv1.NetworkPolicySpec) {
	spec.PodSelector.MatchLabels = p.selector()
	p.support = append(p.support, policy(p.objectMeta(p.name+"."+purpose), spec))
}

func (w *networks) create(n network) {
	if w.created[n.label()] {
		return
	}
	w.created[n.label()] = true
	name := "network-" + n.name
	if n.shared {
		name = "shared-network-" + n.name
		w.out.SharesNetworks = true
	}
	w.out.Networks = append(w.out.Networks, policy(w.meta(name), networkingv1.NetworkPolicySpec{
		PodSelector: *n.members(),
		Ingress:     []networkingv1.NetworkPolicyIngressRule{{From: []networkingv1.NetworkPolicyPeer{n.peer()}}},
	}))
}

// checkVPN warns of the traffic that a VPN's firewall may drop, and of the queries that pass its tunnel by.
func (p *pod) checkVPN(all []*pod) {
	i := slices.IndexFunc(p.members, isVPN)
	if i < 0 || p.spec.HostNetwork {
		return
	}
	r := p.about(p.members[i].Name)
	if p.hasNeighbors(all) {
		r.warn("networks", "other containers are not in this VPN's subnet, so its firewall may drop connections to and from them",
			"allow the containers' range there, by default 10.244.0.0/16; gluetun has FIREWALL_OUTBOUND_SUBNETS for that")
	}
	if p.spec.DNSPolicy != corev1.DNSNone && !p.isolated {
		r.warn("dns", "queries to the container's default DNS server bypass this VPN's tunnel", "set `dns` to a server behind the tunnel")
	}
}

// isVPN reports whether a service has what it takes for a tunnel and a firewall.
func isVPN(s types.ServiceConfig) bool {
	const tun = "/dev/net/tun"
	hasDevice := slices.ContainsFunc(s.Devices, func(d types.DeviceMapping) bool { return d.Source == tun }) ||
		slices.ContainsFunc(s.Volumes, func(v types.ServiceVolumeConfig) bool { return v.Source == tun })
	return hasDevice && (s.Privileged || slices.Contains(capabilities(s.CapAdd), "NET_ADMIN"))
}

// hasNeighbors reports whether a network of the pod has another of the pods, or is open to other projects.
func (p *pod) hasNeighbors(all []*pod) bool {
	for label := range p.template.Labels {
		joins := func(other *pod) bool { return other != p && other.template.Labels[label] != "" }
		if strings.HasPrefix(label, projects.NetworkLabelPrefix) && slices.ContainsFunc(all, joins) {
			return true
		}
	}
	return len(projects.SharedNetworks(p.template.Labels)) > 0
}

package translate

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/names"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/cli/compose/traefik"
)

// OfferSecret has a project's traefik.Offer as JSON, under OfferKey.
const (
	OfferSecret = "wherry-compose.middlewares"
	OfferKey    = "offer.json"
)

// UsesMiddlewares reports whether a project defines or names middlewares of Traefik. Its translation then depends on
// Options.Offers.
func UsesMiddlewares(p *project.Project) bool {
	for _, s := range p.AllServices() {
		for key := range s.Labels {
			if strings.Contains(strings.ToLower(key), ".middlewares") {
				return true
			}
		}
	}
	return false
}

// exposedPorts returns the TCP ports that a service or its image declares.
func (t *translation) exposedPorts(s types.ServiceConfig) []int32 {
	declared := slices.Concat(s.Expose, t.opts.Images[ImageName(t.project.Name, s)].Ports)
	for _, p := range s.Ports {
		declared = append(declared, fmt.Sprintf("%d/%s", p.Target, cmp.Or(p.Protocol, "tcp")))
	}
	var ports []int32
	for _, text := range declared {
		if n, err := strconv.ParseUint(strings.TrimSuffix(text, "/tcp"), 10, 16); err == nil && n > 0 {
			ports = append(ports, int32(n))
		}
	}
	return ports
}

// clusterName returns the pod's name in the cluster's DNS. The final dot keeps search domains from leading elsewhere.
func (p *pod) clusterName() string {
	return p.name + "." + p.opts.Namespace + ".svc." + p.opts.ClusterDomain + "."
}

// forTraefik returns a service as Traefik would see it.
func (t *translation) forTraefik(s types.ServiceConfig) traefik.Container {
	c := traefik.Container{Name: s.Name, Labels: s.Labels, Ports: t.exposedPorts(s), Skipped: !t.runs(s.Name)}
	p := t.podOf[s.Name]
	if p == nil {
		return c
	}
	c.Host = p.clusterName()
	for _, alias := range filter.Slice(t.aliases(s, sortedKeys(s.Networks)), projects.IsHostname) {
		c.Names = append(c.Names, strings.ToLower(alias))
	}
	if len(projects.SharedNetworks(p.template.Labels)) > 0 {
		c.SharedNames = c.Names
	}
	return c
}

// addOffer stores what other projects can use, and lets their Ingresses ask the services in it.
func (t *translation) addOffer(offer traefik.Offer) {
	if offer.IsEmpty() {
		return
	}
	text, err := json.Marshal(offer)
	if err != nil {
		t.about("").refuse("labels", err.Error(), "correct Traefik's middlewares")
	}
	t.out.Networks = append(t.out.Networks, &corev1.Secret{
		TypeMeta:   core("Secret"),
		ObjectMeta: t.meta(OfferSecret),
		StringData: map[string]string{OfferKey: string(text)},
	})
	for _, p := range t.podOf {
		entries := slices.Clone(offer.AuthPorts[p.clusterName()])
		for _, network := range projects.SharedNetworks(p.template.Labels) { // its members reach all ports anyway
			entries = append(entries, projects.SharedLabelPrefix+network)
		}
		ports := strings.Join(entries, ",")
		for _, o := range p.support {
			if service, ok := o.(*corev1.Service); ok && service.Name == p.name && ports != "" {
				metav1.SetMetaDataAnnotation(&service.ObjectMeta, projects.AuthPortsAnnotation, ports)
			}
		}
	}
}

// addRoutes turns httpsKey and Traefik's labels into Ingresses. The cluster admits the ingress to the ports that they name.
func (t *translation) addRoutes() {
	var containers []traefik.Container
	for _, name := range sortedKeys(t.all) {
		containers = append(containers, t.forTraefik(t.all[name]))
	}
	routes, offer, warnings := traefik.Routes(t.project.Name, containers, t.opts.Offers)
	t.out.Warnings = append(t.out.Warnings, warnings...)
	t.addOffer(offer)
	for _, name := range sortedKeys(t.podOf) {
		routes = t.appendHTTPSRoutes(routes, t.all[name])
	}
	backends := map[*pod][]int32{}
	ingressNames := names.Set{}
	for _, r := range routes {
		for _, text := range r.Foreign {
			t.out.Foreign = append(t.out.Foreign, Foreign{Service: r.Container, Text: text})
		}
		p := t.podOf[r.Container]
		service := p.name
		if backend := t.podOf[r.Backend]; backend != nil {
			service = backend.routedService()
			backends[backend] = append(backends[backend], r.Port)
		}
		secret := ""
		if len(r.Users) > 0 {
			secret = p.addSecret("auth", map[string]string{"auth": strings.Join(r.Users, "\n") + "\n"})
		}
		ingress := r.Ingress(service, secret)
		meta := p.objectMeta(ingressNames.Take(r.Name, r.Container+"/"+r.Name))
		meta.Annotations = ingress.Annotations
		ingress.ObjectMeta = meta
		p.support = append(p.support, ingress)
	}
	for p, ports := range backends {
		p.addRoutedService(ports)
	}
}

// routedService returns the name of the Service for Ingresses, which has only ready pods.
func (p *pod) routedService() string { return p.names.Take(p.name+"-http", "/"+p.name) }

func (p *pod) addRoutedService(ports []int32) {
	service := &corev1.Service{
		TypeMeta:   core("Service"),
		ObjectMeta: p.objectMeta(p.routedService()),
		Spec:       corev1.ServiceSpec{Selector: p.selector()},
	}
	for _, n := range ports {
		if !slices.ContainsFunc(service.Spec.Ports, func(other corev1.ServicePort) bool { return other.Port == n }) {
			service.Spec.Ports = append(service.Spec.Ports,
				corev1.ServicePort{Name: fmt.Sprint("port-", n), Port: n, TargetPort: intstr.FromInt32(n)})
		}
	}
	p.support = append(p.support, service)
}

package ingresses

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/routing"
)

// shareAuth is the annotation by which a Service lists the namespaces that may name it in auth-url.
const shareAuth = wherry + "share-auth-with"

// serviceOf returns the Service that a host may name: NAME.NAMESPACE or [POD.]NAME.NAMESPACE.svc[.DOMAIN]. A wrong guess
// does no harm, since it opens only the addresses of that Service.
func serviceOf(host string) types.NamespacedName {
	labels := strings.Split(strings.TrimSuffix(strings.ToLower(host), "."), ".")
	for i := 2; i <= 3; i++ {
		if i == 2 && len(labels) == 2 || i < len(labels) && labels[i] == "svc" {
			return types.NamespacedName{Namespace: labels[i-1], Name: labels[i-2]}
		}
	}
	return types.NamespacedName{}
}

// addAuthService lets a route reach the Service in its auth-url, and returns the size that this adds. NetworkPolicies
// admit ingressd, so an Ingress must not reach through it what the pods of its own namespace might not reach.
func (b *build) addAuthService(in *ingress, r *routing.Route) int {
	if in.authService.Name == "" {
		return 0
	}
	svc := b.service(in.authService.Namespace, in.authService.Name)
	if svc == nil || svc.Spec.Type == corev1.ServiceTypeExternalName {
		return 0
	}
	shared := svc.Namespace == in.Namespace || lists(items(svc.Annotations[shareAuth]), in.Namespace)
	if !shared && slices.ContainsFunc(b.objects.Policies(svc.Namespace), limitsIngress) {
		r.Unavailable = "auth-url names the Service " + in.authService.String() + ", whose namespace has a NetworkPolicy"
		if !in.isCanary {
			b.outage(in, reasonAuthServer, "%s, so %s; have that Service annotated with %s: %s",
				r.Unavailable, in.outageText(), shareAuth, in.Namespace)
		}
		return 0
	}
	auth := *r.ExternalAuth
	auth.Addresses = b.addresses(svc)
	r.ExternalAuth = &auth
	return len(auth.Addresses) * endpointSize
}

func limitsIngress(p *networkingv1.NetworkPolicy) bool {
	return !slices.Equal(p.Spec.PolicyTypes, []networkingv1.PolicyType{networkingv1.PolicyTypeEgress})
}

// addresses returns the addresses that DNS has for a Service.
func (b *build) addresses(svc *corev1.Service) (out []netip.Addr) {
	add := func(list []string) {
		for _, text := range list {
			if a, err := netip.ParseAddr(text); err == nil {
				out = append(out, a)
			}
		}
	}
	add(svc.Spec.ClusterIPs)
	if len(out) == 0 {
		for _, s := range b.objects.Slices(svc.Namespace, svc.Name) {
			for i := range s.Endpoints {
				add(s.Endpoints[i].Addresses)
			}
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}

package ingresses

import (
	"net/netip"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/routecompiler/memo"
	"github.com/wherry-project/wherry/internal/routing"
)

// shareAuth is the annotation by which a Service lists the namespaces that may name it in auth-url.
const shareAuth = wherry + "share-auth-with"

// authResolver completes the authentication of routes by the Secrets and Services that their annotations name.
type authResolver struct {
	objects            Objects
	index              *serviceIndex
	secrets            secretReader
	authFiles, authMap *memo.Table[passwords]
	problems           *problemLog
	connections        *connectionSet
}

// sharedRoute returns what the routes of an Ingress have in common, and the size that this adds to each route.
func (a *authResolver) sharedRoute(in *ingress) (*routing.Route, int) {
	namesObjects := in.authSecret != "" || in.authService.Name != ""
	if !namesObjects || in.route.Unavailable != "" {
		return &in.route, in.size
	}
	r := in.route
	size := in.size + a.addAuthService(in, &r)
	if in.authSecret == "" || r.Unavailable != "" {
		return &r, size
	}
	p := a.passwords(in)
	if p.fault == "" {
		r.BasicAuth = &routing.BasicAuth{Realm: in.realm, Users: p.users}
		return &r, size + p.size
	}
	r.Unavailable = "the Secret " + in.authSecret + " for basic authentication " + p.fault
	if !in.isCanary {
		a.problems.outage(in, reasonAuth, "%s, so %s; create the Secret from a file that `htpasswd -B` wrote", r.Unavailable,
			in.outageText())
	}
	return &r, size
}

// serviceOf returns the Service that a host may name: NAME.NAMESPACE or [POD.]NAME.NAMESPACE.svc[.DOMAIN]. A wrong guess
// does no harm, since it opens only the addresses of that Service.
func serviceOf(host string) types.NamespacedName {
	labels := strings.Split(strings.TrimSuffix(strings.ToLower(host), "."), ".")
	if len(labels) == 2 {
		return types.NamespacedName{Namespace: labels[1], Name: labels[0]}
	}
	for i := 2; i <= 3; i++ {
		if i < len(labels) && labels[i] == "svc" {
			return types.NamespacedName{Namespace: labels[i-1], Name: labels[i-2]}
		}
	}
	return types.NamespacedName{}
}

// addAuthService lets a route reach the Service in its auth-url, and returns the size that this adds. NetworkPolicies
// admit ingressd, so an Ingress must not reach through it what the pods of its own namespace might not reach.
func (a *authResolver) addAuthService(in *ingress, r *routing.Route) int {
	if in.authService.Name == "" {
		return 0
	}
	svc := findService(a.objects, in.authService.Namespace, in.authService.Name)
	if svc == nil || svc.Spec.Type == corev1.ServiceTypeExternalName {
		return 0
	}
	shared := svc.Namespace == in.Namespace || lists(items(svc.Annotations[shareAuth]), in.Namespace)
	consents := shared || offeredToProject(a.objects, svc, in)
	if !consents && slices.ContainsFunc(a.objects.Policies(svc.Namespace), limitsIngress) {
		r.Unavailable = "auth-url names the Service " + in.authService.String() + ", whose namespace has a NetworkPolicy"
		if !in.isCanary {
			a.problems.outage(in, reasonAuthServer, "%s, so %s; have that Service annotated with %s: %s",
				r.Unavailable, in.outageText(), shareAuth, in.Namespace)
		}
		return 0
	}
	if consents { // otherwise no policy is in the way, and Wherry must not write one for a stranger
		a.addConnection(in, svc)
	}
	auth := *r.ExternalAuth
	auth.Addresses = a.index.addresses(svc)
	r.ExternalAuth = &auth
	return len(auth.Addresses) * endpointSize
}

func (a *authResolver) addConnection(in *ingress, svc *corev1.Service) {
	if svc.Spec.ClusterIP == corev1.ClusterIPNone { // the name leads straight to the pods
		a.connections.add(in, svc, corev1.ServicePort{Port: int32(in.authPort)})
	} else if port, found := a.index.port(svc, networkingv1.ServiceBackendPort{Number: int32(in.authPort)}); found {
		a.connections.add(in, svc, port)
	}
}

func limitsIngress(p *networkingv1.NetworkPolicy) bool {
	return !slices.Equal(p.Spec.PolicyTypes, []networkingv1.PolicyType{networkingv1.PolicyTypeEgress})
}

// addressesOf returns the addresses that DNS has for a Service.
func addressesOf(objects Objects, svc *corev1.Service) (out []netip.Addr) {
	add := func(list []string) {
		for _, text := range list {
			if a, err := netip.ParseAddr(text); err == nil {
				out = append(out, a)
			}
		}
	}
	add(svc.Spec.ClusterIPs)
	if len(out) == 0 {
		for _, s := range objects.Slices(svc.Namespace, svc.Name) {
			for i := range s.Endpoints {
				add(s.Endpoints[i].Addresses)
			}
		}
	}
	slices.SortFunc(out, netip.Addr.Compare)
	return slices.Compact(out)
}

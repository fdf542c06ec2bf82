package problems

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/unserved"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
)

// gatewayResources has the resources of the Gateway API that the rules examine, parents first.
var gatewayResources = slices.Concat(
	[]string{gateways.Classes, gateways.Gateways, gateways.ListenerSets}, unserved.RouteResources(), []string{gateways.BackendTLSPolicies})

// RoutingResource returns the resource of the kind Ingress, or of a kind of the Gateway API that can ask for a certificate.
func RoutingResource(kind string) string {
	switch kind {
	case "Ingress":
		return view.Ingresses
	case "IngressClass":
		return view.Classes
	}
	return strings.ToLower(kind) + "s." + gatewayv1.GroupName
}

func sourceKey(source routing.Source) api.Key {
	return keyOf(RoutingResource(source.Kind), source.Namespace, source.Name)
}

// usesGateways reports whether the cluster has any object that checkGateways examines, apart from classes.
func usesGateways(s *search) bool {
	return slices.ContainsFunc(gatewayResources[1:], func(resource string) bool { return s.snap.Count(resource, "") > 0 })
}

// checkGateways reports the Gateways and routes that are not served as written, or that clients cannot reach.
func checkGateways(s *search, compiled ingresses.Result, enabled bool) {
	objects := map[string][]*api.Dynamic{}
	mistakes := mistakesByObject(compiled.Problems)
	for _, g := range compiled.Gateways {
		if !g.Unchanged { // its own addresses are valid, so only the load balancer can have refused them
			mistakes[g.UID] = slices.DeleteFunc(mistakes[g.UID], lacksAddress)
		}
	}
	checkIngressClasses(s, mistakes)
	ignored := ignoredByObject(compiled.Problems)
	for _, resource := range gatewayResources {
		for key, obj := range each[*api.Dynamic](s, resource, "") {
			objects[resource] = append(objects[resource], obj)
			addIgnored(s, key, obj, ignored[obj.UID])
			if list := mistakes[obj.UID]; len(list) > 0 {
				s.add(misconfigured(s, key, obj, list))
			}
		}
	}
	for _, o := range unserved.Find(func(resource string) []*api.Dynamic { return objects[resource] }, enabled) {
		if s.failure(o.Key) == nil {
			s.add(notServed(s, o))
		}
	}
	for i := range compiled.Gateways {
		checkGatewayAddress(s, &compiled.Gateways[i])
	}
	// Without a pool, a Gateway may have the ports that the Ingresses need. The cluster writes their Service, too.
	noAddress := s.find(proxyKey, aspectAddress)
	unexplained := noAddress != nil && noAddress.Parent == nil
	if unexplained && len(compiled.Gateways) > 0 && !hasPool(s) {
		suggestPool(s, noAddress)
	}
	checkRoutes(s, compiled)
	checkBackendPolicies(s, compiled.Config, objects[gateways.BackendTLSPolicies])
}

func hasPool(s *search) bool { return settings.Read(s.snap).LoadBalancerAddresses != "" }

func suggestPool(s *search, f *Finding) {
	f.suggest("Name free addresses of your network, enough for all Gateways and load balancers, and including their fixed addresses",
		settingRemedy(s, "load-balancer-addresses", remedy.Format("FIRST-LAST")))
}

// lacksAddress reports whether a problem is one that checkGatewayAddress reports with a better remedy.
func lacksAddress(p ingresses.Problem) bool {
	reason := gatewayv1.GatewayConditionReason(p.Reason)
	return reason == gatewayv1.GatewayReasonAddressNotAssigned || reason == gatewayv1.GatewayReasonAddressNotUsable
}

// editRemedy returns the command that edits an object of the Gateway API.
func editRemedy(s *search, key api.Key) *remedy.Remedy {
	return s.changing(key, remedy.Wherry(key.Namespace, "edit %s", targetAs(s.kindOf(key), key.Name)))
}

func invalidReason(key api.Key) string {
	if key.Resource == view.Classes {
		return "InvalidIngress"
	}
	if slices.Contains([]string{gateways.Classes, gateways.Gateways, gateways.ListenerSets}, key.Resource) {
		return "InvalidGateway"
	}
	return "InvalidRoute"
}

// misconfigured returns the finding of an object that is not served as written.
func misconfigured(s *search, key api.Key, obj api.Object, mistakes []ingresses.Problem) *Finding {
	f := &Finding{
		Key:    key,
		Aspect: aspectConfig,
		Reason: invalidReason(key),
		Advice: "Create what is missing, or correct it",
		Remedy: editRemedy(s, key),
		Quiet:  s.recent(lastChange(obj), moment),
	}
	var causes []string
	for _, m := range mistakes {
		causes = append(causes, m.Message)
		f.Critical = f.Critical || m.Outage
	}
	f.Cause = strings.Join(causes, ". Also, ")
	if custom, ok := obj.(*api.Dynamic); ok && onlyCertificates(mistakes) {
		f.keyPairs = listenerKeyPairs(custom)
	}
	return f
}

// notServed returns the finding of an object for which no controller is responsible.
func notServed(s *search, o unserved.Object) *Finding {
	f := &Finding{
		Key:      o.Key,
		Reason:   invalidReason(o.Key),
		Cause:    o.Message,
		Critical: true,
		Quiet:    s.recent(lastChange(o.Dynamic), moment),
	}
	switch o.Cause {
	case unserved.NoController:
		const patch = `{"spec":{"gatewayClassName":"` + routing.GatewayClass + `"}}`
		f.suggest("Start the controller of that class, or let Wherry serve it",
			s.changing(o.Key, remedy.Wherry(o.Key.Namespace, "patch %s --type=merge -p "+patch, targetAs("gateway", o.Name))))
	case unserved.IngressOff:
		f.suggest("To turn it on", settingRemedy(s, "ingress", remedy.Format("true")))
	case unserved.ParentMissing:
		f.suggest("Create it, or correct spec.parentRef", editRemedy(s, o.Key))
	case unserved.ParentUnserved:
		f.blame(s.failure(o.Parent))
	}
	return f
}

// settingRemedy returns the command that changes a setting of the cluster.
func settingRemedy(s *search, name string, value remedy.Value) *remedy.Remedy {
	object := remedy.Name(settings.Key.Name)
	if !s.exists(settings.Key) {
		return remedy.Wherry(settings.Key.Namespace, "create configmap %s --from-literal=%s=%s", object, remedy.Key(name), value)
	}
	command := remedy.Wherry(settings.Key.Namespace, `patch configmap %s -p {"data":{"%s":"%s"}}`, object, remedy.Key(name), value)
	return s.changingOr(settings.Key, "The setting "+name+" has to be "+value.String(), command)
}

// checkGatewayAddress reports a Gateway that clients cannot reach. The cluster writes a Gateway's Service, so only the
// Gateway's finding has a remedy, and the Service's finding becomes its consequence.
func checkGatewayAddress(s *search, g *gateways.Gateway) {
	key := g.Key()
	svcKey := serviceKey(routing.Namespace, gateways.ServiceName(g.Gateway))
	svc := get[*corev1.Service](s, svcKey)
	f := &Finding{
		Key:      key,
		Aspect:   aspectAddress,
		Reason:   "NoAddress",
		Cause:    "it has no address",
		Advice:   "Its conditions and Events say why",
		Remedy:   remedy.Wherry(key.Namespace, "describe %s", targetAs(s.kindOf(key), key.Name)),
		Critical: true,
		Quiet:    s.recent(lastChange(get[api.Object](s, key)), moment),
	}
	if svc == nil {
		if s.find(key, aspectConfig) == nil {
			s.add(f)
		}
		return
	}
	refusal := meta.FindStatusCondition(svc.Status.Conditions, gateways.AddressCondition)
	refused := refusal != nil && refusal.Status == metav1.ConditionFalse
	switch proxyDown := s.failure(svcKey); {
	case refused && refusal.Reason == string(gatewayv1.GatewayReasonAddressNotUsable) && hasPool(s):
		f.Since = refusal.LastTransitionTime.Time
		f.Cause += ": " + refusal.Message
		f.suggest("Choose a free address of the setting load-balancer-addresses", editRemedy(s, key))
	case proxyDown != nil:
		f.Since = proxyDown.Since
		f.Cause = "the cluster's ingress proxy cannot be reached"
		f.blame(proxyDown)
	case refused:
		f.Since = refusal.LastTransitionTime.Time
		f.Cause += ": " + refusal.Message
		suggestPool(s, f)
	case len(svc.Status.LoadBalancer.Ingress) > 0:
		return
	}
	s.add(f)
	if ofService := s.find(svcKey, aspectAddress); ofService != nil {
		ofService.blame(f)
	}
}

// checkRoutes reports the routes whose Gateway or Service does not answer.
func checkRoutes(s *search, compiled ingresses.Result) {
	backends := servicesByRoute(compiled.Config)
	for _, key := range slices.SortedFunc(maps.Keys(backends), compareKeys) {
		checkBackends(s, key, backends[key])
	}
	resources := map[string]string{} // by UID
	for _, resource := range unserved.RouteResources() {
		for r := range s.snap.Scan(resource, "", api.Key{}) {
			resources[r.UID] = resource
		}
	}
	closed := closedListeners(compiled.Config)
	for _, a := range compiled.Attachments {
		key := keyOf(resources[string(a.Route.UID)], a.Route.Namespace, a.Route.Name)
		if down := s.find(a.Gateway, aspectAddress); down != nil {
			addConsequence(s, key, down, "its Gateway "+a.Gateway.Name+" cannot be reached")
		}
		onClosed := func(hostKey string) bool {
			host, _ := routing.HostOf(hostKey)
			return closed[strings.TrimSuffix(hostKey, host)]
		}
		if len(a.HostKeys) > 0 && !slices.ContainsFunc(a.HostKeys, onClosed) {
			continue
		}
		for _, parent := range append(unserved.Parents(a.Route), a.Gateway) {
			mistake := s.find(parent, aspectConfig)
			mayOwnListener := parent == a.Gateway || parent.Resource == gateways.ListenerSets
			if mistake != nil && mistake.Critical && mayOwnListener {
				addConsequence(s, key, mistake, "its listener in the "+mistake.Kind+" "+parent.Name+" serves nothing")
			}
		}
	}
}

// checkBackendPolicies reports the routes whose requests fail because the BackendTLSPolicy of their Service is invalid.
func checkBackendPolicies(s *search, config routing.Config, policies []*api.Dynamic) {
	invalid := map[api.Key]*Finding{} // by Service
	for _, policy := range policies {
		f := s.find(keyOf(gateways.BackendTLSPolicies, policy.Namespace, policy.Name), aspectConfig)
		if f == nil || !f.Critical {
			continue
		}
		targets, _, _ := unstructured.NestedSlice(policy.Content, "spec", "targetRefs") // empty if it is no list
		for _, target := range targets {
			fields, _ := target.(map[string]any)
			name, _ := fields["name"].(string)
			invalid[serviceKey(policy.Namespace, name)] = f
		}
	}
	if len(invalid) == 0 {
		return
	}
	for _, host := range slices.Sorted(maps.Keys(config.Hosts)) {
		for _, r := range config.Hosts[host].Routes {
			for _, b := range r.Backends {
				service := serviceOf(b)
				backend := config.Backends[b.Backend]
				unverifiable := b.Verify && backend != nil && backend.TLS == nil
				if unverifiable && invalid[service] != nil {
					addConsequence(s, sourceKey(r.Source), invalid[service], "its Service "+service.Name+" cannot be verified")
				}
			}
		}
	}
}

// addConsequence gives a route a finding that follows from a finding of another object, unless it has one of that aspect.
func addConsequence(s *search, route api.Key, cause *Finding, text string) {
	if s.find(route, cause.Aspect) == nil {
		s.add(&Finding{
			Key:      route,
			Aspect:   cause.Aspect,
			Reason:   cause.Reason,
			Since:    cause.Since,
			Cause:    text,
			Parent:   cause,
			Critical: true,
		})
	}
}

// closedListeners returns the listeners that serve nothing, by the key of their AnyHost.
func closedListeners(config routing.Config) map[string]bool {
	closed := map[string]bool{}
	for podPort, port := range config.Ports {
		for _, l := range port.Listeners {
			closed[routing.HostKey(podPort, l.Hostname, routing.AnyHost)] = l.Unavailable != ""
		}
	}
	return closed
}

func compareKeys(a, b api.Key) int { return strings.Compare(a.String(), b.String()) }

// serviceOf returns the Service of a backend. The name is empty if it has none.
func serviceOf(b routing.WeightedBackend) api.Key {
	namespace, rest, _ := strings.Cut(b.Backend, "/")
	name, _, _ := strings.Cut(rest, ":")
	return serviceKey(namespace, name)
}

// servicesByRoute returns the Services to which each route sends requests, sorted. A backend with the weight 0, or without
// its ReferenceGrant, is not among them.
func servicesByRoute(config routing.Config) map[api.Key][]api.Key {
	used := map[api.Key][]api.Key{}
	for _, host := range config.Hosts {
		for _, r := range host.Routes {
			for _, b := range r.Backends {
				if service := serviceOf(b); service.Name != "" && b.Invalid == "" {
					route := sourceKey(r.Source)
					used[route] = append(used[route], service)
				}
			}
		}
	}
	for route, list := range used {
		slices.SortFunc(list, compareKeys)
		used[route] = slices.Compact(list)
	}
	return used
}

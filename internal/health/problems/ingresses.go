package problems

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/support"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// proxyKey is the Service of ingressd.
var proxyKey = serviceKey(routing.Namespace, routing.Name)

// checkIngresses reports the Gateways, routes and Ingresses that are not served as written, and then checks their certificates.
func checkIngresses(s *search) {
	hasUsersClasses := s.snap.Count(view.Classes, "") > 1 // the cluster creates one
	if s.snap.Count(view.Ingresses, "") == 0 && !hasUsersClasses && !usesGateways(s) {
		return
	}
	// Either step fails only while this member lacks an encryption key, which it gets within moments.
	compiled, err := s.Routes(s.snap)
	if err != nil {
		return
	}
	classes, err := store.List[*networkingv1.IngressClass](s.snap, view.Classes, "")
	if err != nil {
		return
	}
	mistakes := mistakesByObject(compiled.Problems)
	enabled := settings.Read(s.snap).Ingress.Enabled
	checkGateways(s, compiled, enabled)
	ignored := ignoredByObject(compiled.Problems)
	entrances := map[types.UID]ingresses.Entrance{}
	for _, e := range compiled.Entrances {
		for _, ing := range e.Ingresses {
			entrances[ing.UID] = e
		}
	}
	for key, ing := range each[*networkingv1.Ingress](s, view.Ingresses, "") {
		ours := enabled && ingresses.Ours(ing, classes)
		list := mistakes[ing.UID]
		if warnings := ingresses.Warnings(ing, classes, enabled); !ours && len(warnings) > 0 {
			list = []ingresses.Problem{{Message: strings.Join(warnings, "; "), Outage: true}}
		}
		if len(list) > 0 {
			s.add(invalidIngress(s, key, ing, list, entrances[ing.UID]))
		}
		checkBackends(s, key, backendServices(ing))
		checkIngressAddress(s, key, ing, ours, entranceKey(entrances[ing.UID]))
		addIgnored(s, key, ing, ignored[ing.UID])
	}
	checkPolicies(s, compiled.Connections)
	checkCertificates(s, compiled.Config)
}

// entranceKey returns the object that has the addresses of an entrance, or the zero Key if it is missing.
func entranceKey(e ingresses.Entrance) api.Key {
	switch {
	case e.IsService():
		return proxyKey
	case e.Gateway != nil:
		return e.Gateway.Key()
	}
	return api.Key{}
}

// checkIngressClasses reports the classes that are not served as written, or that share their addresses.
func checkIngressClasses(s *search, mistakes map[types.UID][]ingresses.Problem) {
	for key, class := range each[*networkingv1.IngressClass](s, view.Classes, "") {
		list := mistakes[class.UID]
		if len(list) == 0 {
			continue
		}
		f := misconfigured(s, key, class, list)
		if list[0].Reason == ingresses.ReasonClassShared {
			f.Reason = "AddressShared"
			command := remedy.Wherry("", "annotate %s %s=ADDRESS", target(key), remedy.Key(support.AddressAnnotation))
			f.suggest("Give it a free address of the setting load-balancer-addresses", s.changing(key, command))
		}
		s.add(f)
	}
}

// mistakesByObject groups problems by their object. An annotation or a field that Wherry ignores is no mistake, and
// a canary without pods has the finding of its Service.
func mistakesByObject(all []ingresses.Problem) map[types.UID][]ingresses.Problem {
	mistakes := map[types.UID][]ingresses.Problem{}
	for _, p := range all {
		if !p.Ignored() && p.Reason != ingresses.ReasonCanaryDown {
			mistakes[p.Object.GetUID()] = append(mistakes[p.Object.GetUID()], p)
		}
	}
	return mistakes
}

// invalidIngress returns the finding of an Ingress that is not served as written. mistakes must not be empty.
func invalidIngress(s *search, key api.Key, ing *networkingv1.Ingress, mistakes []ingresses.Problem, e ingresses.Entrance) *Finding {
	f := &Finding{
		Key:    key,
		Aspect: aspectConfig,
		Reason: "InvalidIngress",
		Advice: "Create what is missing, or correct it",
		Remedy: s.changing(key, editObject(key)),
		Quiet:  s.recent(lastChange(ing), moment),
	}
	var causes []string
	for _, m := range mistakes {
		causes = append(causes, m.Message)
		f.Critical = f.Critical || m.Outage
		switch m.Reason {
		case ingresses.ReasonHost:
			f.Critical = true
			f.Advice = "Unless the host's owner shares it, choose another"
		case ingresses.ReasonGatewayMissing:
			switch {
			case e.Gateway == nil && e.Class == nil:
				f.suggest("Create that Gateway, or name another", settingRemedy(s, "ingress-gateway", remedy.Format("NAMESPACE/NAME")))
			case e.Gateway == nil || e.Gateway.Class != nil:
				f.suggest("Create what is missing, or correct the class", editRemedy(s, keyOf(view.Classes, "", e.Class.Name)))
			default:
				f.suggest("Correct the Gateway", editRemedy(s, e.Gateway.Key()))
			}
		case ingresses.ReasonCanaryAlone:
			f.Advice = "To promote it, give it the tls and the protections that the main Ingress had. Then"
			const promote = "To promote it, give it the tls and the protections that the main Ingress had, and remove its canary annotations"
			f.Remedy = s.changingOr(key, promote, promoteCanary(key, ing))
		case ingresses.ReasonCanaryPromoted:
			command := s.changingOr(key, "To finish its promotion, it has to go", deleteObject(key))
			f.suggest("To finish its promotion", command)
		}
	}
	f.Cause = strings.Join(causes, ". Also, ")
	if onlyCertificates(mistakes) {
		f.keyPairs = ingressKeyPairs(ing)
	}
	return f
}

// promoteCanary returns the command that removes the annotations that make an Ingress a canary.
func promoteCanary(key api.Key, ing *networkingv1.Ingress) *remedy.Remedy {
	command := remedy.Wherry(key.Namespace, "annotate %s", target(key))
	room := 2 * maxKeys // for all that have a meaning
	for _, annotation := range slices.Sorted(maps.Keys(ing.Annotations)) {
		prefix, name, _ := strings.Cut(annotation, "/")
		isRead := prefix == "nginx.ingress.kubernetes.io" || prefix == "wherry.dev"
		if isRead && strings.HasPrefix(name, "canary") && room > 0 {
			room--
			command = command.With("%s-", remedy.Key(annotation))
		}
	}
	return command
}

// checkBackends reports an Ingress or a route with a Service that does not answer.
func checkBackends(s *search, key api.Key, backends []api.Key) {
	var down *Finding
	for _, backend := range backends {
		failure := s.failure(backend)
		markNeeded(failure)
		down = cmp.Or(down, failure)
	}
	if down == nil {
		return
	}
	s.add(&Finding{
		Key:      key,
		Reason:   "NoEndpoints",
		Since:    down.Since,
		Cause:    "its Service " + down.Name + " does not answer",
		Parent:   down,
		Critical: true,
	})
}

// checkIngressAddress reports an Ingress that clients cannot reach. ours means that ingressd serves it, at the
// addresses of entry, which is a Service or a Gateway.
func checkIngressAddress(s *search, key api.Key, ing *networkingv1.Ingress, ours bool, entry api.Key) {
	f := &Finding{Key: key, Aspect: aspectAddress, Reason: "NoAddress", Quiet: s.recent(lastChange(ing), moment)}
	switch proxyDown := s.find(entry, aspectWorking, aspectAddress); {
	case ours && proxyDown != nil:
		f.Since = proxyDown.Since
		f.Cause = "the cluster's ingress proxy cannot be reached"
		f.Critical = true
		f.blame(proxyDown)
	case len(ing.Status.LoadBalancer.Ingress) == 0 && s.find(key, aspectConfig) == nil:
		f.Cause = "its controller has given it no address"
		f.suggest("Check that the controller of its class runs", describeObject(key))
	default:
		return
	}
	s.add(f)
}

// backendServices returns the Services of an Ingress.
func backendServices(ing *networkingv1.Ingress) []api.Key {
	var keys []api.Key
	if b := ing.Spec.DefaultBackend; b != nil && b.Service != nil {
		keys = append(keys, serviceKey(ing.Namespace, b.Service.Name))
	}
	for _, rule := range ing.Spec.Rules {
		if rule.HTTP == nil {
			continue
		}
		for _, p := range rule.HTTP.Paths {
			if p.Backend.Service != nil {
				keys = append(keys, serviceKey(ing.Namespace, p.Backend.Service.Name))
			}
		}
	}
	return keys
}

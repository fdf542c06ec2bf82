package problems

import (
	"cmp"
	"strings"

	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/ingresses"
	"github.com/wherry-project/wherry/internal/api/ingresses/view"
	"github.com/wherry-project/wherry/internal/api/routing"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// proxyKey is the Service of ingressd.
var proxyKey = serviceKey(routing.Namespace, routing.Name)

// checkIngresses reports the Ingresses that are not served as written, and then checks their certificates.
func checkIngresses(s *search) {
	if s.snap.Count(view.Ingresses, "") == 0 {
		return
	}
	// Either step fails only while this member lacks an encryption key, which it gets within moments.
	compiled, _, err := new(view.Compiler).Compile(s.snap)
	if err != nil {
		return
	}
	classes, err := store.List[*networkingv1.IngressClass](s.snap, view.Classes, "")
	if err != nil {
		return
	}
	mistakes := firstMistakes(compiled.Problems)
	enabled := settings.Read(s.snap).Ingress.Enabled
	for key, ing := range each[*networkingv1.Ingress](s, view.Ingresses, "") {
		ours := enabled && ingresses.Ours(ing, classes)
		mistake := mistakes[ing.UID]
		if !ours {
			warnings := ingresses.Warnings(ing, classes, enabled)
			mistake = ingresses.Problem{Message: strings.Join(warnings, "; "), Outage: true}
		}
		checkIngress(s, key, ing, ours, mistake)
	}
	checkCertificates(s, compiled.Config)
}

// firstMistakes returns the first problem of each Ingress. An annotation that Wherry ignores is no mistake.
func firstMistakes(all []ingresses.Problem) map[types.UID]ingresses.Problem {
	first := map[types.UID]ingresses.Problem{}
	for _, p := range all {
		if _, seen := first[p.Ingress.UID]; !seen && p.Reason != ingresses.ReasonUnsupported {
			first[p.Ingress.UID] = p
		}
	}
	return first
}

// checkIngress reports the worst trouble of an Ingress. ours means that ingressd serves it. mistake
// may be empty.
func checkIngress(s *search, key api.Key, ing *networkingv1.Ingress, ours bool, mistake ingresses.Problem) {
	var backendDown *Finding
	for _, name := range backendServices(ing) {
		failure := s.failure(serviceKey(ing.Namespace, name))
		markNeeded(failure)
		backendDown = cmp.Or(backendDown, failure)
	}
	proxyDown := s.find(proxyKey, aspectWorking, aspectAddress)
	created := ing.CreationTimestamp.Time
	f := &Finding{Key: key, Since: created, Quiet: s.recent(created, moment)}
	switch {
	case backendDown != nil:
		f.Reason = "NoEndpoints"
		f.Since = backendDown.Since
		f.Cause = "its Service " + backendDown.Name + " does not answer"
		f.Critical = true
		f.blame(backendDown)
	case mistake.Message != "":
		f.Reason = "InvalidIngress"
		f.Cause = mistake.Message
		f.Critical = mistake.Outage
		f.suggest("Create what is missing, or correct it", wherry(key, "edit ingress/%s", ing.Name))
	case ours && proxyDown != nil:
		f.Reason = "NoAddress"
		f.Since = proxyDown.Since
		f.Cause = "the cluster's ingress proxy cannot be reached"
		f.Critical = true
		f.blame(proxyDown)
	case len(ing.Status.LoadBalancer.Ingress) == 0:
		f.Reason = "NoAddress"
		f.Cause = "its controller has given it no address"
		f.suggest("Check that the controller of its class runs", wherry(key, "describe ingress/%s", ing.Name))
	default:
		return
	}
	s.add(f)
}

// backendServices returns the names of the Services of an Ingress.
func backendServices(ing *networkingv1.Ingress) []string {
	var names []string
	if b := ing.Spec.DefaultBackend; b != nil && b.Service != nil {
		names = append(names, b.Service.Name)
	}
	for _, rule := range ing.Spec.Rules {
		if rule.HTTP == nil {
			continue
		}
		for _, p := range rule.HTTP.Paths {
			if p.Backend.Service != nil {
				names = append(names, p.Backend.Service.Name)
			}
		}
	}
	return names
}

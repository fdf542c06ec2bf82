package problems

import (
	"cmp"
	"crypto/x509"
	"maps"
	"path"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/ingresses"
	"github.com/wherry-project/wherry/internal/api/ingresses/view"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/routing"
	"github.com/wherry-project/wherry/internal/api/settings"
	"github.com/wherry-project/wherry/internal/store"
)

func (f *finder) services() {
	for key, s := range each[*corev1.Service](f, services, "") {
		if len(s.Spec.Selector) > 0 && s.Spec.Type != corev1.ServiceTypeExternalName && !f.hasEndpoints(s) {
			f.noEndpoints(key, s)
		}
		if s.Spec.Type == corev1.ServiceTypeLoadBalancer && len(s.Status.LoadBalancer.Ingress) == 0 {
			one := f.add(key, "NoAddress", s.CreationTimestamp.Time, "it has no external address").about("address").critical().
				quote(f.event(s, corev1.EventTypeWarning)).
				fix("Choose a free port, or give Services their own addresses by the setting load-balancer-addresses", "edit service/%s",
					s.Name)
			one.under(f.find(key, "")).Quiet = f.recent(one.Since, moment)
			if class := s.Spec.LoadBalancerClass; class != nil {
				one.Advice = clip("Start the controller of its loadBalancerClass " + *class + ", or do without that class")
			}
		}
	}
}

func (f *finder) hasEndpoints(s *corev1.Service) bool {
	for r := range f.snap.EndpointSlices(s.Namespace, s.Name) {
		if slice := get[*discoveryv1.EndpointSlice](f, r.Key); slice != nil && (len(slice.Ports) > 0 || len(s.Spec.Ports) == 0) &&
			slices.ContainsFunc(slice.Endpoints, func(e discoveryv1.Endpoint) bool { return ptr.Deref(e.Conditions.Ready, true) }) {
			return true
		}
	}
	return false
}

func (f *finder) noEndpoints(key api.Key, s *corev1.Service) {
	selector := labels.ValidatedSetSelector(s.Spec.Selector)
	one := f.add(key, "NoEndpoints", s.CreationTimestamp.Time, "it has no ready pod")
	for r := range f.snap.Scan(pods, s.Namespace, api.Key{}) {
		if !selector.Matches(labels.Set(r.Index.Labels)) {
			continue
		}
		p := get[*corev1.Pod](f, r.Key)
		if f.find(r.Key, "") != nil {
			one.under(f.find(f.workloadOf(r.Key, p), "")).critical()
			return
		} else if p != nil && podstate.Active(p) {
			one.Cause, one.Quiet = "its pods are ready, but have no port with the name of its targetPort",
				f.recent(later(one.Since, podstate.ReadySince(p).Time), moment)
			one.critical().fix("Correct the targetPort", "edit service/%s", s.Name)
			return
		}
	}
	for _, t := range f.templates[s.Namespace] {
		if selector.Matches(t.labels) || strings.HasPrefix(s.Spec.Selector[appsv1.StatefulSetPodNameLabel],
			t.key.Name+"-") { // its pods come and go
			one.under(f.find(t.key, "")).fix("Look at its workload", "get %s", t.key.Resource+"/"+t.key.Name).Quiet = true
			return
		}
	}
	one.Cause, one.Quiet = clip("no pod has the labels of its selector, "+selector.String()), f.recent(one.Since, moment)
	one.fix("`wherry get pods --show-labels` shows the labels. Correct the selector", "set selector service/%s KEY=VALUE", s.Name)
}

// needed returns why a Service that something depends on does not work, or nil. Stopping its workload is then a problem.
func (f *finder) needed(service api.Key) *Finding {
	one := f.find(service, "")
	if one != nil && one.Root().Reason == "ScaledToZero" {
		one.Root().Quiet = false
	}
	return one
}

func (f *finder) ingresses() {
	if f.snap.Count(view.Ingresses, "") == 0 {
		return
	}
	result, _, err := new(view.Compiler).Compile(f.snap)
	classes, failed := store.List[*networkingv1.IngressClass](f.snap, view.Classes, "")
	if err != nil || failed != nil { // this member lacks a key for a moment
		return
	}
	invalid := map[types.UID]string{}
	for _, p := range result.Problems {
		if p.Reason != "UnsupportedAnnotation" {
			invalid[p.Ingress.UID] = cmp.Or(invalid[p.Ingress.UID], p.Message)
		}
	}
	enabled, proxy := settings.Read(f.snap).Ingress.Enabled, keyOf(services, routing.Namespace, routing.Name)
	for key, ing := range each[*networkingv1.Ingress](f, view.Ingresses, "") {
		since, ours := ing.CreationTimestamp.Time, enabled && ingresses.Ours(ing, classes)
		if !ours {
			invalid[ing.UID] = strings.Join(ingresses.Warnings(ing, classes, enabled), "; ")
		}
		var one *Finding
		switch backend, entry := f.backend(ing), cmp.Or(f.find(proxy, ""), f.find(proxy, "address")); {
		case backend != nil:
			one = f.add(key, "NoEndpoints", backend.Since, "its Service %s does not answer", backend.Name).under(backend).critical()
		case invalid[ing.UID] != "":
			one = f.add(key, "InvalidIngress", since, "%s", invalid[ing.UID]).fix("Create what is missing, or correct it",
				"edit ingress/%s", ing.Name)
			one.Critical = !ours || strings.Contains(one.Cause, "503")
		case ours && entry != nil:
			one = f.add(key, "NoAddress", entry.Since, "the cluster's ingress proxy cannot be reached").under(entry).critical()
		case len(ing.Status.LoadBalancer.Ingress) == 0:
			one = f.add(key, "NoAddress", since, "its controller has given it no address").
				fix("Check that the controller of its class runs", "describe ingress/%s", ing.Name)
		default:
			continue
		}
		one.Quiet = f.recent(since, moment)
	}
	f.certificates(result.Config)
}

// backend returns the finding about the first Service of an Ingress that does not work, or nil.
func (f *finder) backend(ing *networkingv1.Ingress) (found *Finding) {
	check := func(b *networkingv1.IngressBackend) {
		if b != nil && b.Service != nil {
			found = cmp.Or(found, f.needed(keyOf(services, ing.Namespace, b.Service.Name)))
		}
	}
	check(ing.Spec.DefaultBackend)
	for _, rule := range ing.Spec.Rules {
		for _, p := range ptr.Deref(rule.HTTP, networkingv1.HTTPIngressRuleValue{}).Paths {
			check(&p.Backend)
		}
	}
	return found
}

// certificates lists and checks the certificate of each host.
func (f *finder) certificates(c routing.Config) {
	var stored []*corev1.Secret
	for _, s := range each[*corev1.Secret](f, "secrets", routing.Namespace) {
		if s.Labels[routing.CertificateLabel] == "true" {
			stored = append(stored, s)
		}
	}
	managed, first := ingresses.Managed(stored), map[string]*Finding{}
	for _, name := range slices.Sorted(maps.Keys(c.Hosts)) {
		h := c.Hosts[name]
		route := append(slices.Clip(h.Routes), h.Default)[0]
		if route == nil || h.KeyPair+h.Managed == "" {
			continue
		}
		key, cert, source := keyOf(view.Ingresses, route.Source.Namespace, route.Source.Name), managed[h.Managed], h.Managed
		served := &wherryv1.ServedCertificate{Host: name,
			Ingress: &wherryv1.Subject{Kind: "Ingress", Namespace: key.Namespace, Name: key.Name}, Issuer: "ACME"}
		if h.KeyPair != "" {
			source, cert, served.Issuer = h.KeyPair, ingresses.Leaf([]byte(c.KeyPairs[h.KeyPair].Certificate)),
				"Secret "+path.Base(h.KeyPair)
		} else if ingresses.FromCA(c.Options, h.Managed) { // its certificates are issued on demand, and last while the root does
			root := cmp.Or(get[*corev1.Secret](f, keyOf("secrets", routing.Namespace, routing.CASecret)), &corev1.Secret{})
			source, cert, served.Issuer = "", ingresses.Leaf(root.Data[corev1.TLSCertKey]), "ingress CA"
		}
		if f.Certificates = append(f.Certificates, served); cert != nil {
			served.Expires = cert.NotAfter.Format(time.RFC3339)
		}
		if one := f.certificate(key, name, h, cert); one != nil {
			first[source] = cmp.Or(first[source], one)
			f.record(one.under(f.find(key, "certificate")).under(first[source]).about("certificate"))
		}
	}
}

// certificate returns nil if a host's certificate is in order.
func (f *finder) certificate(key api.Key, host string, h *routing.Host, cert *x509.Certificate) (one *Finding) {
	ing := get[*networkingv1.Ingress](f, key)
	if cert == nil {
		one = f.draft(key, "CertificateMissing", ing.CreationTimestamp.Time, "%s has no certificate yet, so browsers warn", host)
		one.under(f.find(keyOf(services, routing.Namespace, routing.Name), "")).Quiet = f.recent(one.Since, 5*patience)
	} else if notice := cert.NotAfter.Add(-min(14*24*time.Hour, cert.NotAfter.Sub(cert.NotBefore)/5)); f.now.Before(notice) {
		return nil
	} else if end := cert.NotAfter.Format(time.DateOnly); f.now.Before(cert.NotAfter) {
		one = f.draft(key, "CertificateExpiring", notice, "the certificate of %s expires on %s", host, end)
	} else {
		one = f.draft(key, "CertificateExpired", cert.NotAfter, "the certificate of %s expired on %s", host, end).critical()
	}
	if h.KeyPair != "" {
		return one.fix("Replace it", "create secret tls %s --cert=CERT --key=KEY --dry-run=client -o yaml | wherry apply -f -",
			path.Base(h.KeyPair))
	}
	if e := f.event(ing, corev1.EventTypeWarning); e.Reason == "CertificateFailed" {
		one.quote(e).Quiet = false
	}
	return one.fix("The cluster keeps trying. Check the name's DNS record and port 80", "describe ingress/%s", key.Name)
}

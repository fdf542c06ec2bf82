package ingresses

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/routing"
)

// onService is the prefix of the annotations that Traefik reads from a Service. ingress-nginx reads none there.
const onService = traefik + "service."

// serviceOptions has the values of a Service's annotations. It is not modified after parseService.
type serviceOptions struct {
	scheme      string
	sticky      bool
	affinity    routing.Affinity
	unavailable string // why the routes to the Service answer 503
	findings    findings
}

// serviceAnnotations lists the annotations of a Service that have an effect. An invalid value is ignored.
var serviceAnnotations = map[string]func(o *serviceOptions, value string) error{
	onService + "serversscheme":          func(o *serviceOptions, v string) error { return oneOf(&o.scheme, v, "http", "https", "h2c") },
	onService + "passhostheader":         readAlwaysOn,
	onService + "sticky.cookie":          func(o *serviceOptions, v string) error { return boolean(&o.sticky, v) },
	onService + "sticky.cookie.name":     func(o *serviceOptions, v string) error { return token(&o.affinity.Cookie, v) },
	onService + "sticky.cookie.path":     func(o *serviceOptions, v string) error { return cookiePath(&o.affinity.Path, v) },
	onService + "sticky.cookie.maxage":   func(o *serviceOptions, v string) error { return seconds(&o.affinity.MaxAge, v) },
	onService + "sticky.cookie.httponly": readAlwaysOn,
	onService + "sticky.cookie.secure":   readAlwaysOn,
}

// readAlwaysOn reads a switch for something that ingressd does in any case.
func readAlwaysOn(_ *serviceOptions, v string) error {
	if !isTrue(v) {
		return errors.New("must be true")
	}
	return nil
}

func parseService(svc *corev1.Service) *serviceOptions {
	// Several Services may serve one host, and their cookies have the same path.
	o := &serviceOptions{affinity: routing.Affinity{Cookie: "INGRESSCOOKIE-" + svc.Name, Path: "/"}}
	for _, key := range slices.Sorted(maps.Keys(svc.Annotations)) {
		value := strings.TrimSpace(svc.Annotations[key])
		lower := strings.ToLower(key)
		subject := "annotation " + key + " of the Service " + svc.Name
		read := serviceAnnotations[key]
		switch {
		case read != nil:
			if err := read(o, value); err != nil {
				o.findings.add(reasonInvalid, "%s: %.80q %v, so it is ignored; correct it", subject, value, err)
			}
		case strings.HasPrefix(lower, onService) && mightProtect(lower, value):
			fault := fmt.Sprintf("%s is not supported and might protect the application", subject)
			o.unavailable = cmp.Or(o.unavailable, fault)
			// The list of findings is limited, and must have those that explain an outage.
			outage := finding{ReasonUnsupported, fault + ", so its routes answer 503; " + remedy(lower, closed), true}
			o.findings = slices.Insert(o.findings[:min(len(o.findings), maxProblems-1)], 0, outage)
		case strings.HasPrefix(lower, nginx), strings.HasPrefix(lower, traefik+"router."):
			o.findings.add(ReasonUnsupported, "%s has no effect on a Service, so it is ignored; move it to the Ingress", subject)
		case strings.HasPrefix(lower, "traefik."):
			o.findings.add(ReasonUnsupported, "%s is not supported, so it is ignored; remove it", subject)
		}
	}
	return o
}

func (s *backendSet) serviceOptions(svc *corev1.Service) *serviceOptions {
	return s.services.Get(svc, func() *serviceOptions { return parseService(svc) })
}

// applyService completes a route by the annotations of its Service. Those of the Ingress take precedence.
func (s *backendSet) applyService(in *ingress, r *routing.Route, target backend) {
	o := s.serviceOptions(target.service)
	for _, f := range o.findings {
		s.problems.record(in, f.reason, f.outage, "%s", f.message)
	}
	if _, explicit := in.Annotations[nginx+"backend-protocol"]; !explicit {
		r.Protocol = o.protocol(target.port, in.forTraefik)
	}
	switch {
	case r.Unavailable != "":
	case o.unavailable != "" && s.budget.reserve(in.Namespace, encodedSize(o.unavailable)):
		r.Unavailable = o.unavailable
	case o.unavailable != "":
		r.Unavailable = tooLarge
	case !o.sticky || r.Affinity != nil:
	case s.budget.reserve(in.Namespace, encodedSize(o.affinity)):
		r.Affinity = &o.affinity
	default:
		s.problems.add(in, reasonLimit, "the sticky cookie of the Service %s is not set: %s; remove some", target.service.Name, tooLarge)
	}
}

// protocol returns the protocol of a port. With byPort, the port's number and name count, as they do in Traefik.
func (o *serviceOptions) protocol(port corev1.ServicePort, byPort bool) routing.Protocol {
	looksLikeHTTPS := port.Port == 443 || strings.HasPrefix(port.Name, "https")
	switch {
	case o.scheme == "h2c":
		return routing.GRPC
	case o.scheme == "https":
		return routing.HTTPS
	case o.scheme == "" && byPort && looksLikeHTTPS:
		return routing.HTTPS
	}
	return routing.HTTP
}

package ingresses

import (
	"fmt"
	"slices"

	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
)

// Problem is a part of an object that is not served as written. Message says what is served instead, and the remedy.
type Problem struct {
	// Object is an Ingress, an IngressClass, or an *api.Dynamic of the Gateway API.
	Object          api.Object
	Reason, Message string
	// Outage means that requests fail because of the problem.
	Outage bool
}

// Ignored reports whether the problem is only a field or an annotation without an effect.
func (p Problem) Ignored() bool {
	return !p.Outage && (p.Reason == ReasonUnsupported || p.Reason == gateways.ReasonIgnored)
}

// ReasonUnsupported is the reason of a Problem with an annotation that Wherry does not implement.
const ReasonUnsupported = "UnsupportedAnnotation"

// The reasons of Problems that have remedies of their own.
const (
	// ReasonHost means that a host belongs to another namespace.
	ReasonHost = "HostNotOwned"
	// ReasonCanaryAlone means that a canary has no main Ingress.
	ReasonCanaryAlone = "CanaryWithoutMain"
	// ReasonCanaryPromoted means that the main Ingress has the canary's backend.
	ReasonCanaryPromoted = "CanaryPromoted"
	// ReasonCanaryDown means that a canary's Service has no ready endpoints.
	ReasonCanaryDown = "CanaryWithoutEndpoints"
	// ReasonHostShared means that the routes of two namespaces are merged on one host.
	ReasonHostShared = "HostShared"
	// ReasonGatewayMissing is for an Ingress that the Gateway of its Entrance does not serve.
	ReasonGatewayMissing = "IngressGatewayMissing"
	// ReasonClassShared is for an IngressClass that has the addresses of another.
	ReasonClassShared = "AddressShared"
)

// The other reasons of Problems.
const (
	reasonInvalid     = "InvalidAnnotation"
	reasonPath        = "InvalidPath"
	reasonConflict    = "PathConflict"
	reasonLimit       = gateways.ReasonLimit
	reasonPolicy      = "UnsupportedPolicy"
	reasonBackend     = "InvalidBackend"
	reasonAuth        = "InvalidAuthSecret"
	reasonAuthServer  = "AuthServerNotShared"
	reasonCanary      = "CanaryIgnored"
	reasonCertificate = "CertificateNotUsed"

	reasonOpenListener = "UnprotectedListener"
)

// LacksObject reports whether the problem may be only that a Secret, a Service, a Gateway or an endpoint does not exist yet.
func (p Problem) LacksObject() bool {
	return slices.Contains([]string{
		reasonBackend, reasonAuth, reasonCertificate, ReasonCanaryDown,
		string(gatewayv1.RouteReasonBackendNotFound), string(gatewayv1.RouteReasonNoMatchingParent),
		string(gatewayv1.ListenerReasonInvalidCertificateRef), string(gatewayv1.ListenerReasonInvalidCACertificateRef),
		string(gatewayv1.ListenerReasonNoValidCACertificate), string(gatewayv1.GatewayReasonInvalidClientCertificateRef),
	}, p.Reason)
}

// LosesRequests reports whether another object gets requests that were meant for the problem's object.
func (p Problem) LosesRequests() bool { return p.Reason == reasonConflict || p.Reason == ReasonHost }

// maxProblems limits the Warnings of one Ingress, and also its Problems that depend on other objects.
const maxProblems = 20

// finding is a Problem without its Ingress.
type finding struct {
	reason, message string
	outage          bool
}

type findings []finding

func (l *findings) add(reason, format string, args ...any) {
	l.record(reason, false, format, args...)
}

func (l *findings) record(reason string, outage bool, format string, args ...any) {
	if len(*l) >= maxProblems {
		return
	}
	if f := (finding{reason, fmt.Sprintf(format, args...), outage}); !slices.Contains(*l, f) {
		*l = append(*l, f)
	}
}

// problemLog collects the problems of one build that depend on other objects, or on the limit.
type problemLog struct {
	byIngress map[*ingress]findings
	listeners []Problem // of Gateways, ListenerSets and IngressClasses
}

func (l *problemLog) record(in *ingress, reason string, outage bool, format string, args ...any) {
	list := l.byIngress[in]
	list.record(reason, outage, format, args...)
	l.byIngress[in] = list
}

// outage records a problem because of which requests are answered with 503.
func (l *problemLog) outage(in *ingress, reason, format string, args ...any) {
	l.record(in, reason, true, format, args...)
}

func (l *problemLog) add(in *ingress, reason, format string, args ...any) {
	l.record(in, reason, false, format, args...)
}

func (l *problemLog) addForListener(obj api.Object, outage bool, reason, format string, args ...any) {
	l.listeners = append(l.listeners, Problem{obj, reason, fmt.Sprintf(format, args...), outage})
}

// firstOutage returns the message, with its remedy, of the first Problem that refuses requests.
func (l *problemLog) firstOutage(in *ingress, otherwise string) string {
	for _, list := range [...]findings{in.findings, l.byIngress[in]} {
		for _, f := range list {
			if f.outage {
				return f.message
			}
		}
	}
	return otherwise
}

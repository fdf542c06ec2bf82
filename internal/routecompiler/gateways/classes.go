package gateways

import (
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/version"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways/routes"
	"github.com/wherry-project/wherry/internal/routing"
)

// features lists what Wherry implements, sorted. The conformance suite chooses its tests by these names.
var features = []gatewayv1.FeatureName{
	"BackendTLSPolicy", "BackendTLSPolicySANValidation",
	"GRPCRoute", "GRPCRouteNamedRouteRule",
	"Gateway", "GatewayAddressEmpty", "GatewayBackendClientCertificate", "GatewayFrontendClientCertificateValidation",
	"GatewayFrontendClientCertificateValidationInsecureFallback", "GatewayHTTPListenerIsolation",
	"GatewayHTTPSListenerDetectMisdirectedRequests", "GatewayInfrastructure", "GatewayPort8080", "GatewayStaticAddresses",
	"HTTPRoute", "HTTPRoute303RedirectStatusCode", "HTTPRoute307RedirectStatusCode", "HTTPRoute308RedirectStatusCode",
	"HTTPRouteBackendProtocolH2C", "HTTPRouteBackendProtocolWebSocket", "HTTPRouteBackendRequestHeaderModification",
	"HTTPRouteBackendTimeout", "HTTPRouteCORS", "HTTPRouteDestinationPortMatching", "HTTPRouteHostRewrite", "HTTPRouteMethodMatching",
	"HTTPRouteNamedRouteRule", "HTTPRouteParentRefPort", "HTTPRoutePathRedirect", "HTTPRoutePathRewrite", "HTTPRoutePortRedirect",
	"HTTPRouteQueryParamMatching", "HTTPRouteRequestMirror", "HTTPRouteRequestMultipleMirrors", "HTTPRouteRequestPercentageMirror",
	"HTTPRouteRequestTimeout", "HTTPRouteResponseHeaderModification", "HTTPRouteRetry", "HTTPRouteRetryBackendTimeout",
	"HTTPRouteRetryConnectionError", "HTTPRouteSchemeRedirect",
	"ListenerSet", "ReferenceGrant", "TCPRoute", "TLSRoute", "TLSRouteModeMixed", "TLSRouteModeTerminate",
}

// The annotations of the Gateway API's definitions.
const (
	bundleVersion = gatewayv1.GroupName + "/bundle-version"
	bundleChannel = gatewayv1.GroupName + "/channel"
)

// definitions is what the annotations of the installed definitions say. The fields are empty if that is unknown.
type definitions struct{ version, channel string }

var disabled = routes.Faultf(gatewayv1.GatewayReasonPending,
	"the cluster's setting ingress is false, so nothing is served; set it to true")

// classSet has Wherry's GatewayClasses, and what is known about the installed definitions.
type classSet struct {
	own       []*api.Dynamic  // the oldest first
	isOwn     map[string]bool // by name
	installed definitions
}

func (c *classSet) read(objects Objects, problems *problemLog) {
	// While Wherry's class is missing, the controller is about to create it, or the ingress is off. Its Gateways remain Wherry's.
	c.isOwn = map[string]bool{routing.GatewayClass: len(objects.Custom(Gateways)) > 0}
	for _, obj := range objects.Custom(Classes) {
		spec, _ := obj.Content["spec"].(map[string]any)
		c.isOwn[obj.Name] = spec["controllerName"] == routing.GatewayController
		if !c.isOwn[obj.Name] {
			continue
		}
		c.own = append(c.own, obj)
		if spec["parametersRef"] != nil {
			const ignored = "spec.parametersRef is ignored, since Wherry has no parameters, but it keeps Gateways closed that lack its " +
				"protections; remove it only when all Gateways of the class are accepted"
			problems.report(obj, routes.Faultf(ReasonIgnored, ignored), false)
		}
	}
	if !c.hasOwn() {
		return
	}
	slices.SortFunc(c.own, byAge)
	if crd := objects.Lookup(api.Key{Resource: "customresourcedefinitions.apiextensions.k8s.io", Name: Classes}); crd != nil {
		c.installed = definitions{crd.GetAnnotations()[bundleVersion], crd.GetAnnotations()[bundleChannel]}
	}
	for _, obj := range c.own {
		problems.report(obj, c.versionFault(), false)
	}
}

func (c *classSet) hasOwn() bool { return len(c.own) > 0 || c.isOwn[routing.GatewayClass] }

// versionFault tells whether the definitions may have fields that Wherry does not know.
func (c *classSet) versionFault() routes.Fault {
	if c.installed.isSupported() {
		return routes.Fault{}
	}
	return routes.Faultf(gatewayv1.GatewayClassReasonUnsupportedVersion, "the definitions have the version %.40q, and Wherry "+
		"implements v1.0 to %s, so objects with other fields are not served; install %s, or upgrade Wherry",
		c.installed.version, Version, Version)
}

func (c *classSet) status(obj *api.Dynamic, old gatewayv1.GatewayClassStatus, enabled bool) gatewayv1.GatewayClassStatus {
	var refusal routes.Fault
	if !enabled {
		refusal = disabled
	}
	status := gatewayv1.GatewayClassStatus{Conditions: conditions(obj, old.Conditions, []metav1.Condition{
		positive(gatewayv1.GatewayClassConditionStatusAccepted, refusal),
		positive(gatewayv1.GatewayClassConditionStatusSupportedVersion, c.versionFault()),
	})}
	for _, name := range features {
		isRetry := strings.HasPrefix(string(name), "HTTPRouteRetry")
		if !isRetry || c.installed.channel != "standard" { // the standard definitions lack the field
			status.SupportedFeatures = append(status.SupportedFeatures, gatewayv1.SupportedFeature{Name: name})
		}
	}
	return status
}

// isSupported reports whether Wherry knows the release of the definitions. Definitions without a version pass.
func (d definitions) isSupported() bool {
	if d.version == "" {
		return true
	}
	own := version.MustParseGeneric(Version)
	v, err := version.ParseGeneric(d.version)
	return err == nil && v.Major() == own.Major() && v.Minor() <= own.Minor()
}

// hasSets reports whether the definitions know ListenerSets.
func (d definitions) hasSets() bool {
	v, err := version.ParseGeneric(d.version)
	return err != nil || v.AtLeast(version.MajorMinor(1, 5))
}

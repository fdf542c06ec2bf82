package ingress

import (
	"maps"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	// copiedLabels lists the labels that a Service has from its Gateway, so that they can be removed without touching those of others.
	copiedLabels = "wherry.dev/infrastructure-labels"
	// copiedAnnotations lists the annotations that a Service has from its Gateway.
	copiedAnnotations = "wherry.dev/infrastructure-annotations"
)

// setInfrastructure gives a generated object the name of its Gateway, and the labels and annotations of spec.infrastructure that
// are safe. wanted selects among the annotations.
func setInfrastructure(m *metav1.ObjectMeta, g gateways.Gateway, wanted func(annotation string) bool) {
	labels := map[string]string{}
	annotations := map[string]string{}
	if infrastructure := g.Spec.Infrastructure; infrastructure != nil {
		for key, value := range infrastructure.Labels {
			if mayCopy(string(key)) && len(validation.IsValidLabelValue(string(value))) == 0 {
				labels[string(key)] = string(value)
			}
		}
		for key, value := range infrastructure.Annotations {
			if mayCopy(string(key)) && wanted(string(key)) {
				annotations[string(key)] = string(value)
			}
		}
	}
	metav1.SetMetaDataAnnotation(m, routing.GatewayAnnotation, g.Namespace+"/"+g.Name)
	if m.Labels == nil {
		m.Labels = map[string]string{}
	}
	if len(validation.IsValidLabelValue(g.Name)) == 0 {
		m.Labels[gatewayv1.GatewayNameLabelKey] = g.Name
	}
	replaceCopied(m, copiedLabels, m.Labels, labels)
	replaceCopied(m, copiedAnnotations, m.Annotations, annotations)
}

// replaceCopied replaces the entries of to whose keys the annotation list has.
func replaceCopied(m *metav1.ObjectMeta, list string, to, entries map[string]string) {
	for _, key := range strings.Fields(m.Annotations[list]) {
		if mayCopy(key) {
			delete(to, key)
		}
	}
	maps.Copy(to, entries)
	delete(m.Annotations, list)
	if len(entries) > 0 {
		m.Annotations[list] = strings.Join(slices.Sorted(maps.Keys(entries)), " ")
	}
}

// mayCopy reports whether a Gateway may set a label or an annotation. It must not set those that identify the Service, that change how
// nodes serve it, or that choose its addresses and clients in another way than the validated fields do.
func mayCopy(key string) bool {
	if len(validation.IsQualifiedName(key)) > 0 {
		return false
	}
	domain, name, qualified := strings.Cut(key, "/")
	if !qualified {
		return true
	}
	domains := []string{"wherry.dev", gatewayv1.GroupName, "kubernetes.io", "service.kubernetes.io", "endpointslice.kubernetes.io"}
	names := []string{"loadBalancerIPs", "allow-shared-ip", "sharing-key", "load-balancer-source-ranges"}
	return !slices.Contains(domains, domain) && !strings.HasSuffix(domain, ".wherry.dev") && !slices.Contains(names, name)
}

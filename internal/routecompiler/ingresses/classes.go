package ingresses

import (
	"fmt"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"
)

const (
	// Class is the name of Wherry's class. No IngressClass of that name needs to exist.
	Class = "wherry"
	// Controller marks an IngressClass of any name as Wherry's.
	Controller = "wherry.dev/ingress"
)

// Ours reports whether an Ingress is of a class that Wherry serves.
func Ours(ing *networkingv1.Ingress, classes []*networkingv1.IngressClass) bool {
	name := classOf(ing)
	if foreign(name, classes) { // Wherry must not publish what was meant for another controller
		return false
	}
	builtIn := slices.Contains([]string{"", Class, "nginx", "traefik"}, name)
	return builtIn || slices.ContainsFunc(classes, func(c *networkingv1.IngressClass) bool { return c.Name == name })
}

func classOf(ing *networkingv1.Ingress) string {
	if ing.Spec.IngressClassName != nil {
		return *ing.Spec.IngressClassName
	}
	return ing.Annotations["kubernetes.io/ingress.class"]
}

// foreign reports whether another controller has a class. The empty name stands for the default class.
func foreign(name string, classes []*networkingv1.IngressClass) bool {
	return slices.ContainsFunc(classes, func(c *networkingv1.IngressClass) bool {
		if c.Spec.Controller == Controller {
			return false
		}
		meantByDefault := name == "" && c.Annotations[networkingv1.AnnotationIsDefaultIngressClass] == "true"
		return c.Name == name || meantByDefault
	})
}

// Warnings returns a warning if no controller has an Ingress's class. enabled is the setting ingress. An Ingress that
// Wherry serves has Advice instead.
func Warnings(ing *networkingv1.Ingress, classes []*networkingv1.IngressClass, enabled bool) []string {
	name := classOf(ing)
	ours := Ours(ing, classes)
	switch {
	case ours && enabled:
		return nil
	case foreign(name, classes):
		return nil
	case name == "" && hasOtherController(classes):
		return nil // many controllers serve Ingresses without a class although their class is not the default
	case ours:
		return []string{"no traffic is routed: the cluster's setting ingress is false, and no other controller has the Ingress's class"}
	}
	return []string{fmt.Sprintf("no traffic is routed: no IngressClass %.253q exists; install its controller, or set "+
		"spec.ingressClassName to %s", name, Class)}
}

func hasOtherController(classes []*networkingv1.IngressClass) bool {
	return slices.ContainsFunc(classes, func(c *networkingv1.IngressClass) bool { return c.Spec.Controller != Controller })
}

package ingresses

import (
	"cmp"
	"fmt"
	"slices"

	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/support"
	"github.com/wherry-project/wherry/internal/routing"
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
	return IsBuiltInClass(name) || slices.ContainsFunc(classes, func(c *networkingv1.IngressClass) bool { return c.Name == name })
}

// IsBuiltInClass reports whether Wherry serves the Ingresses of a class also without an IngressClass. The name "" means no class.
func IsBuiltInClass(name string) bool {
	return slices.Contains([]string{"", Class, "nginx", "traefik"}, name)
}

func classOf(ing *networkingv1.Ingress) string {
	if ing.Spec.IngressClassName != nil {
		return *ing.Spec.IngressClassName
	}
	return ing.Annotations["kubernetes.io/ingress.class"]
}

// foreign reports whether another controller has a class.
func foreign(name string, classes []*networkingv1.IngressClass) bool {
	return slices.ContainsFunc(classes, func(c *networkingv1.IngressClass) bool {
		return c.Spec.Controller != Controller && isMeant(c, name)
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

// ownClasses has Wherry's IngressClasses, the oldest first.
type ownClasses []*networkingv1.IngressClass

func ownOf(all []*networkingv1.IngressClass) ownClasses {
	list := slices.DeleteFunc(slices.Clone(all), func(c *networkingv1.IngressClass) bool { return c.Spec.Controller != Controller })
	slices.SortFunc(list, func(a, b *networkingv1.IngressClass) int {
		return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), byName(a, b))
	})
	return list
}

// of returns the class of an Ingress, or nil if that has no object. An Ingress that was created before the default class has no
// class in its spec, and gets the class that admission would give it now.
func (l ownClasses) of(ing *networkingv1.Ingress) *networkingv1.IngressClass {
	name := classOf(ing)
	for _, c := range slices.Backward(l) {
		if isMeant(c, name) {
			return c
		}
	}
	return nil
}

// isMeant reports whether a name stands for a class. The empty name stands for the default class.
func isMeant(c *networkingv1.IngressClass, name string) bool {
	meantByDefault := name == "" && c.Annotations[networkingv1.AnnotationIsDefaultIngressClass] == "true"
	return c.Name == name || meantByDefault
}

// hasEntrance reports whether a class asks for a Gateway or an address. An invalid value counts, or a typo would publish the
// Ingresses at the default entrance.
func hasEntrance(c *networkingv1.IngressClass) bool {
	has := func(key string) bool { return metav1.HasAnnotation(c.ObjectMeta, key) }
	return has(routing.GatewayAnnotation) || slices.ContainsFunc(support.AddressAnnotations, has)
}

// hasAddress reports whether a class asks for an address, and for no Gateway.
func hasAddress(c *networkingv1.IngressClass) bool {
	return hasEntrance(c) && !metav1.HasAnnotation(c.ObjectMeta, routing.GatewayAnnotation)
}

// limitsClients reports whether the guard of a class refuses some clients, or all.
func limitsClients(c *networkingv1.IngressClass) bool {
	annotations, misplaced := guardAnnotations(c)
	for key, value := range annotations[allListeners] {
		if mightProtect(key, value) {
			return true
		}
	}
	return misplaced.fault != ""
}

// IsSetApart reports whether a class has an entrance or a protection of its own.
func IsSetApart(c *networkingv1.IngressClass) bool { return hasEntrance(c) || limitsClients(c) }

// OpensIfDeleted reports whether the Ingresses of a class that is set apart would be served without the class's object.
func OpensIfDeleted(c *networkingv1.IngressClass) bool {
	return c.Spec.Controller == Controller && IsBuiltInClass(c.Name) && IsSetApart(c)
}

// HasClass reports whether an Ingress names a class, or gets it as the default.
func HasClass(ing *networkingv1.Ingress, c *networkingv1.IngressClass) bool {
	return isMeant(c, classOf(ing))
}

// sharing returns a Problem for each class but the first that nothing sets apart at the default entrance. People have two classes
// to keep the LAN's applications off the Internet. The built-in names count as one class, if any of the served Ingresses has one.
func (l ownClasses) sharing(served []*networkingv1.Ingress) (out []Problem) {
	plain := slices.DeleteFunc(slices.Clone(l), IsSetApart)
	var first string
	for _, ing := range served {
		if c := l.of(ing); c == nil || c.Name == Class && slices.Contains(plain, c) {
			first = cmp.Or(classOf(ing), Class)
			break
		}
	}
	for _, c := range plain {
		switch {
		case c.Name == Class:
		case first == "":
			first = c.Name
		default:
			out = append(out, Problem{Object: c, Reason: ReasonClassShared, Message: fmt.Sprintf("the classes %s and %s have the same "+
				"addresses, so whoever reaches the Ingresses of one reaches those of both; annotate a class with %s: ADDRESS, with "+
				"%s: NAMESPACE/NAME, or with an allow list", first, c.Name, support.AddressAnnotation, routing.GatewayAnnotation)})
		}
	}
	return out
}

// ClassAdvice returns what the writer of an IngressClass is told. stored has the present classes.
func ClassAdvice(class *networkingv1.IngressClass, stored []*networkingv1.IngressClass) (out []string) {
	if class.Spec.Controller != Controller {
		return nil
	}
	if in := parseGuards(class, routing.Source{Kind: kindClass})[allListeners]; in != nil {
		out = in.findings.messages()
	}
	others := slices.DeleteFunc(ownOf(stored), func(c *networkingv1.IngressClass) bool { return c.Name == class.Name })
	for _, p := range append(others, class).sharing(nil) {
		if p.Object.GetName() == class.Name {
			out = append(out, p.Message)
		}
	}
	return out
}

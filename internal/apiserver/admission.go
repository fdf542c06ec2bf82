package apiserver

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/apiserver/admission/dynamic"
	"github.com/wherry-project/wherry/internal/apiserver/alloc"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/routecompiler/ingresses"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// serverPlugins holds the admission plug-ins that need the state of the server.
type serverPlugins struct {
	authz   *authz.Authorizer
	alloc   *alloc.Allocator
	dynamic *dynamic.Plugins
	voters  func() int // may be nil
}

// chain returns the steps that every write passes: the plug-ins that may modify
// the object, validation, and the plug-ins that reserve quota or addresses. If
// reviewed is false, the chain omits webhooks and policies: they review a client's
// request, not the writes with which the server carries the request out.
func (s *serverPlugins) chain(reviewed bool) admission.Chain {
	c := admission.BuiltIn()
	if reviewed {
		c = append(c, s.dynamic.Mutating())
	}
	c = append(c,
		admission.PodDefaults(),
		admission.Plugin{Name: "RoleEscalation", Admit: admission.Only(s.mayGrant)},
		admission.UserNamespaces(),
		admission.RollbackRecords(),
		admission.ReplicationRecords(),
		admission.SupportedFields(),
		admission.Plugin{Name: "Validation", Admit: admission.Only(valid)},
		admission.Plugin{Name: "ServiceFamilies", Admit: admission.Only(s.families)},
		admission.Plugin{Name: "IngressWarnings", Admit: admission.Only(warnIngress)},
		admission.Plugin{Name: "IngressClassProtection", Admit: admission.Only(protectClass)},
		customresource.Admission(),
		admission.PodSecurity(),
		admission.LimitRanger(),
		admission.PodResize(),
	)
	if reviewed {
		c = append(c, s.dynamic.Validating())
	}
	if s.voters != nil {
		c = append(c, admission.ReplicationVoters(s.voters))
	}
	c = append(c, admission.RollbackGuard())
	return append(c, admission.Plugin{Name: "Allocation", Admit: s.allocate, Release: s.release}, admission.Quota())
}

// mayGrant prevents users from granting permissions that they do not have.
func (s *serverPlugins) mayGrant(r *admission.Request) error {
	if r.Object == nil || r.Kind.Group != authz.Group {
		return nil
	}
	return s.authz.MayGrant(r.User, r.Object, r.Old)
}

// valid applies the kind's rules to the object of a request.
func valid(r *admission.Request) error {
	if r.Object == nil {
		return nil
	}
	if k := r.Requested; k.Schema != nil && k.As != nil { // only the schema of the request version applies
		obj, err := k.FromStored(context.Background(), r.Object)
		if err != nil {
			return err
		}
		var old api.Object
		if r.Old != nil {
			if old, err = k.FromStored(context.Background(), r.Old); err != nil {
				return err
			}
		}
		return invalid(r, k.ValidateWrite(obj, old, r.Subresource))
	}
	if err := invalid(r, r.Kind.ValidateWrite(r.Object, r.Old, r.Subresource)); err != nil || r.Old != nil {
		return err
	}
	// Admission may have added entries, such as the pull secrets of a service account.
	return cmp.Or(checkName(r), checkLengths(r))
}

// checkName limits the names of kinds for which Kubernetes accepts any bytes. Names get into the status and the alerts of all namespaces,
// and gRPC refuses a message with invalid UTF-8.
func checkName(r *admission.Request) error {
	const maxName = 1024
	name := r.Object.GetName()
	if len(name) <= maxName && utf8.ValidString(name) {
		return nil
	}
	short := fmt.Sprintf("%.63s", strings.ToValidUTF8(name, "?"))
	cause := field.Invalid(field.NewPath("metadata", "name"), short, fmt.Sprintf("must be UTF-8 of at most %d bytes", maxName))
	return apierr.Invalid(r.Kind.GVK().GroupKind().String(), short, field.ErrorList{cause})
}

// invalid returns the error for the results of a validation, or nil. Results that are warnings go to r.Warnings.
func invalid(r *admission.Request, results field.ErrorList) error {
	var errs field.ErrorList
	for _, e := range results {
		if e.Type == api.ErrorTypeWarning {
			r.Warnings = append(r.Warnings, e.Detail)
		} else {
			errs = append(errs, e)
		}
	}
	if len(errs) == 0 {
		return nil
	}
	return apierr.Invalid(r.Kind.GVK().GroupKind().String(), r.Object.GetName(), errs)
}

// families completes the address families of a Service, so that validating
// webhooks and policies see them.
func (s *serverPlugins) families(r *admission.Request) error {
	if svc, ok := r.Object.(*corev1.Service); ok && r.Subresource == "" {
		return invalid(r, s.alloc.Families(svc))
	}
	return nil
}

// warnIngress warns about the parts of an Ingress, its class or a route, and the annotations of a Service, that will not be served.
func warnIngress(r *admission.Request) error {
	if route, ok := r.Object.(*api.Dynamic); ok && r.Subresource == "" && route.DeletionTimestamp == nil {
		r.Warnings = append(r.Warnings, ingresses.RouteAdvice(r.Kind.KeyResource(), route, r.Snapshot.Lookup)...)
	}
	ing, isIngress := r.Object.(*networkingv1.Ingress)
	svc, isService := r.Object.(*corev1.Service)
	class, isClass := r.Object.(*networkingv1.IngressClass)
	relevant := isIngress || isService || isClass
	if !relevant || r.Subresource != "" || r.Object.GetDeletionTimestamp() != nil {
		return nil
	}
	enabled := settings.Read(r.Snapshot).Ingress.Enabled
	if !isIngress && !enabled {
		return nil
	}
	classes, err := store.List[*networkingv1.IngressClass](r.Snapshot, "ingressclasses.networking.k8s.io", "")
	if err != nil {
		return err
	}
	var warnings []string
	switch {
	case isClass:
		warnings = ingresses.ClassAdvice(class, classes)
	case isService:
		warnings = ingresses.ServiceAdvice(svc, classes)
	case enabled && ingresses.Ours(ing, classes):
		warnings, err = ingresses.Advice(ing, ingressNeighbours(r.Snapshot, classes))
	default:
		warnings = ingresses.Warnings(ing, classes, enabled)
	}
	r.Warnings = append(r.Warnings, warnings...)
	return err
}

// protectClass refuses the deletion of an IngressClass that would publish its Ingresses.
func protectClass(r *admission.Request) error {
	class, isClass := r.Old.(*networkingv1.IngressClass)
	if !isClass || r.Operation != admission.Delete || !ingresses.OpensIfDeleted(class) {
		return nil
	}
	all, err := store.List[*networkingv1.Ingress](r.Snapshot, "ingresses.networking.k8s.io", "")
	if i := slices.IndexFunc(all, func(ing *networkingv1.Ingress) bool { return ingresses.HasClass(ing, class) }); i >= 0 {
		return apierr.Forbidden("ingressclasses.networking.k8s.io", class.Name, fmt.Errorf("the Ingress %s/%s would be served at the "+
			"shared address and without the protections of this class: first delete the class's Ingresses, or give them another class",
			all[i].Namespace, all[i].Name))
	}
	return err
}

func ingressNeighbours(snap *store.Snapshot, classes []*networkingv1.IngressClass) ingresses.Neighbours {
	n := ingresses.Neighbours{
		Classes: classes,
		Ingresses: func(namespace string) ([]*networkingv1.Ingress, error) {
			return store.List[*networkingv1.Ingress](snap, "ingresses.networking.k8s.io", namespace)
		},
	}
	if record, ok := snap.Lookup(ingresses.OwnersKey).(*corev1.ConfigMap); ok {
		n.Owners = record.Data
	}
	return n
}

// allocate reserves the addresses, ports and ranges of an object.
func (s *serverPlugins) allocate(r *admission.Request) ([]store.Change, error) {
	if r.Object == nil {
		return nil, nil
	}
	changes, errs := s.alloc.Reserve(r.Snapshot, r.Object, r.Old, r.Subresource)
	return changes, invalid(r, errs)
}

func (s *serverPlugins) release(r *admission.Request) ([]store.Change, error) {
	return s.alloc.Release(r.Snapshot, r.Old), nil
}

package coordination

import (
	"time"

	coordinationv1 "k8s.io/api/coordination/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
)

// Lease returns the definition of the Lease kind.
func Lease() *api.Kind {
	return &api.Kind{
		Group: "coordination.k8s.io", Version: "v1", Kind: "Lease",
		Resource: "leases", Singular: "lease",
		CreateOnUpdate: true,
		Namespaced:     true,
		Verbs:          api.AllVerbs(),
		New:            func() api.Object { return &coordinationv1.Lease{} },
		Validate:       api.Check(validateLease),
		Columns: []metav1.TableColumnDefinition{
			api.NameColumn(),
			api.TextColumn("Holder", coordinationv1.LeaseSpec{}.SwaggerDoc()["holderIdentity"]),
			api.AgeColumn(),
		},
		Cells: api.Row(func(l *coordinationv1.Lease, now time.Time) []any {
			holder := ptr.Deref(l.Spec.HolderIdentity, "")
			return []any{l.Name, holder, api.Age(l.CreationTimestamp, now)}
		}),
		NeedsRevision: true,
	}
}

func validateLease(l *coordinationv1.Lease) field.ErrorList {
	var errs field.ErrorList
	s := &l.Spec
	path := field.NewPath("spec")
	if d := s.LeaseDurationSeconds; d != nil && *d <= 0 {
		errs = append(errs, field.Invalid(path.Child("leaseDurationSeconds"), *d, "must be greater than 0"))
	}
	if n := s.LeaseTransitions; n != nil && *n < 0 {
		errs = append(errs, field.Invalid(path.Child("leaseTransitions"), *n, "must be greater than or equal to 0"))
	}
	return errs
}

// Package crd accepts the names of CustomResourceDefinitions, which makes their kinds served, and
// deletes the objects of deleted definitions.
package crd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"k8s.io/apiextensions-apiserver/pkg/apihelpers"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// recheckInterval is the time between two checks of a definition that waits for a name, or for its objects to
// be removed.
const recheckInterval = 5 * time.Second

type controller struct {
	write reconcile.Writer
	// names caches the accepted names of each definition, by the definition's name.
	names map[string]accepted
}

type accepted struct {
	revision uint64
	names    apiextensionsv1.CustomResourceDefinitionNames
}

// New returns the controller. It has one worker, so that two definitions cannot be granted the
// same name.
func New(w reconcile.Writer) reconcile.Controller {
	c := &controller{write: w, names: map[string]accepted{}}
	return reconcile.Controller{
		Name: "custom-resource-definitions", Reconcile: c.reconcile,
		Inputs: []reconcile.Input{{Resource: customresource.Resource}, {Keys: gone}},
	}
}

// gone returns the definition of a deleted object if the definition is terminating.
func gone(e store.Event, s *store.Snapshot) []reconcile.Key {
	if e.New != nil || !strings.Contains(e.Old.Resource, ".") {
		return nil
	}
	r, ok := s.Get(key(e.Old.Resource))
	if !ok || !r.Index.Deleting {
		return nil
	}
	return []reconcile.Key{{Name: r.Name}}
}

func key(name string) api.Key { return api.Key{Resource: customresource.Resource, Name: name} }

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, k reconcile.Key) (time.Duration, error) {
	crd, err := store.Get[*apiextensionsv1.CustomResourceDefinition](s, key(k.Name))
	if errors.Is(err, apierr.ErrNotFound) {
		delete(c.names, k.Name)
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	if crd.DeletionTimestamp != nil {
		return c.clean(ctx, s, crd)
	}
	next := crd.DeepCopy()
	taken, err := c.taken(s, crd)
	if err != nil {
		return 0, err
	}
	accept(next, taken)
	next.Status.ObservedGeneration = crd.Generation
	for i := range next.Status.Conditions {
		next.Status.Conditions[i].ObservedGeneration = crd.Generation
	}
	requeueAfter := time.Duration(0)
	if !apihelpers.IsCRDConditionTrue(next, apiextensionsv1.NamesAccepted) {
		requeueAfter = recheckInterval
	}
	if equality.Semantic.DeepEqual(next.Status, crd.Status) {
		return requeueAfter, nil
	}
	_, err = c.write.UpdateStatus(ctx, next)
	return requeueAfter, apierr.IgnoreNotFound(err)
}

// taken returns the names that other definitions of the group have.
func (c *controller) taken(s *store.Snapshot, of *apiextensionsv1.CustomResourceDefinition) (map[string]bool, error) {
	out := map[string]bool{}
	for r := range s.Scan(customresource.Resource, "", api.Key{}) {
		if _, group, _ := strings.Cut(r.Name, "."); r.Name == of.Name || group != of.Spec.Group {
			continue
		}
		known, ok := c.names[r.Name]
		if !ok || known.revision != r.Revision {
			crd, err := store.Decode[*apiextensionsv1.CustomResourceDefinition](s, r)
			if err != nil {
				return nil, err
			}
			known = accepted{r.Revision, *crd.Status.AcceptedNames.DeepCopy()}
			c.names[r.Name] = known
		}
		for _, resource := range append([]string{known.names.Plural, known.names.Singular}, known.names.ShortNames...) {
			out["resource "+resource] = true
		}
		out["kind "+known.names.Kind] = true
		out["kind "+known.names.ListKind] = true
	}
	return out, nil
}

// accept sets the accepted names and the conditions. A name that is taken keeps its former value.
func accept(crd *apiextensionsv1.CustomResourceDefinition, taken map[string]bool) {
	want := crd.Spec.Names
	has := &crd.Status.AcceptedNames
	names := apiextensionsv1.CustomResourceDefinitionCondition{
		Type: apiextensionsv1.NamesAccepted, Status: apiextensionsv1.ConditionTrue, Reason: "NoConflicts", Message: "no conflicts found",
	}
	free := func(kind, reason, name, had string) bool {
		if name == had || !taken[kind+" "+name] {
			return true
		}
		names.Status = apiextensionsv1.ConditionFalse
		names.Reason = reason
		names.Message = fmt.Sprintf("%q is already in use", name)
		return false
	}
	for _, n := range []struct {
		kind, reason string
		want         string
		has          *string
	}{
		{"resource", "PluralConflict", want.Plural, &has.Plural},
		{"resource", "SingularConflict", want.Singular, &has.Singular},
		{"kind", "KindConflict", want.Kind, &has.Kind},
		{"kind", "ListKindConflict", want.ListKind, &has.ListKind},
	} {
		if free(n.kind, n.reason, n.want, *n.has) {
			*n.has = n.want
		}
	}
	short := true
	for _, name := range want.ShortNames {
		short = free("resource", "ShortNamesConflict", name, "") && short
	}
	if short {
		has.ShortNames = want.ShortNames
	}
	has.Categories = want.Categories
	set(crd, names)
	established := apihelpers.IsCRDConditionTrue(crd, apiextensionsv1.Established)
	switch {
	case established:
	case names.Status == apiextensionsv1.ConditionTrue:
		set(crd, apiextensionsv1.CustomResourceDefinitionCondition{
			Type: apiextensionsv1.Established, Status: apiextensionsv1.ConditionTrue,
			Reason: "InitialNamesAccepted", Message: "the initial names have been accepted",
		})
	default:
		set(crd, apiextensionsv1.CustomResourceDefinitionCondition{
			Type: apiextensionsv1.Established, Status: apiextensionsv1.ConditionFalse,
			Reason: "NotAccepted", Message: "not all names are accepted",
		})
	}
	approve(crd)
}

// approve sets the approval condition of a definition in one of Kubernetes' protected groups.
func approve(crd *apiextensionsv1.CustomResourceDefinition) {
	if !apihelpers.IsProtectedCommunityGroup(crd.Spec.Group) {
		return
	}
	state, why := apihelpers.GetAPIApprovalState(crd.Annotations)
	c := apiextensionsv1.CustomResourceDefinitionCondition{
		Type: apiextensionsv1.KubernetesAPIApprovalPolicyConformant, Status: apiextensionsv1.ConditionFalse, Message: why,
	}
	switch state {
	case apihelpers.APIApproved:
		c.Status = apiextensionsv1.ConditionTrue
		c.Reason = "ApprovedAnnotation"
	case apihelpers.APIApprovalBypassed:
		c.Reason = "UnapprovedAnnotation"
	case apihelpers.APIApprovalMissing:
		c.Reason = "MissingAnnotation"
	default:
		c.Reason = "InvalidAnnotation"
	}
	set(crd, c)
}

// set sets a condition, unless an equivalent condition is present.
func set(crd *apiextensionsv1.CustomResourceDefinition, c apiextensionsv1.CustomResourceDefinitionCondition) {
	if !apihelpers.IsCRDConditionEquivalent(&c, apihelpers.FindCRDCondition(crd, c.Type)) {
		apihelpers.SetCRDCondition(crd, c)
	}
}

// clean deletes the objects of a deleted definition, and then removes its finalizer.
func (c *controller) clean(ctx context.Context, s *store.Snapshot, crd *apiextensionsv1.CustomResourceDefinition) (time.Duration, error) {
	if !apihelpers.CRDHasFinalizer(crd, apiextensionsv1.CustomResourceCleanupFinalizer) {
		return 0, nil
	}
	next := crd.DeepCopy()
	left := slices.Collect(s.Scan(crd.Name, "", api.Key{}))
	if k, ok := s.Codec().Kinds().ByKey(crd.Name); ok && k.Schema == nil {
		left = nil // the objects belong to a built-in kind with the same name
	}
	if len(left) == 0 {
		apihelpers.CRDRemoveFinalizer(next, apiextensionsv1.CustomResourceCleanupFinalizer)
		_, err := c.write.Update(ctx, next)
		return 0, apierr.IgnoreNotFound(err)
	}
	set(next, apiextensionsv1.CustomResourceDefinitionCondition{
		Type: apiextensionsv1.Terminating, Status: apiextensionsv1.ConditionTrue, Reason: "InstanceDeletionInProgress",
		Message: "CustomResource deletion is in progress",
	})
	if !equality.Semantic.DeepEqual(next.Status, crd.Status) {
		if _, err := c.write.UpdateStatus(ctx, next); err != nil {
			return 0, apierr.IgnoreNotFound(err)
		}
	}
	return recheckInterval, reconcile.DeleteAll(ctx, c.write, left)
}

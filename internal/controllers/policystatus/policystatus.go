// Package policystatus checks the expressions of ValidatingAdmissionPolicies against the schemas of the kinds
// that they select, and puts warnings about mismatches into the status.
package policystatus

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/kube-openapi/pkg/validation/spec"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/expression"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	policies = "validatingadmissionpolicies." + admissionv1.GroupName
	// maxKinds is the number of kinds against which a policy is checked, as in Kubernetes.
	maxKinds = 10
	refs     = "#/components/schemas/"
)

// New returns the controller. document returns an OpenAPI v3 document by its path, such as apis/apps/v1.
func New(w reconcile.Writer, served api.Catalog, document func(path string) ([]byte, error)) reconcile.Controller {
	return reconcile.Controller{
		Name:   "admission policy status",
		Inputs: []reconcile.Input{{Resource: policies}},
		Reconcile: func(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
			p, err := store.Get[*admissionv1.ValidatingAdmissionPolicy](s, api.Key{Resource: policies, Name: key.Name})
			if err != nil || p.Status.ObservedGeneration >= p.Generation {
				return 0, apierr.IgnoreNotFound(err)
			}
			if err := served.Sync(ctx); err != nil { // the policy may select a kind that was just created
				return 0, err
			}
			warnings, skipped := check(served.Kinds(), p, &schemas{document: document, read: map[string]map[string]*spec.Schema{}})
			next := p.DeepCopy()
			next.Status.ObservedGeneration = p.Generation
			next.Status.TypeChecking = &admissionv1.TypeChecking{ExpressionWarnings: warnings}
			_, err = w.UpdateStatus(ctx, next)
			return 0, errors.Join(apierr.IgnoreNotFound(err), skipped) // the retry finds the policy already checked
		},
	}
}

// check returns the warnings about a policy. It skips kinds that have no valid schema; the error says why.
func check(kinds *api.Kinds, p *admissionv1.ValidatingAdmissionPolicy, s *schemas) ([]admissionv1.ExpressionWarning, error) {
	var selected []expression.Kind
	var skipped error
	for _, gvk := range named(kinds, p.Spec.MatchConstraints) {
		k, err := s.kind(gvk)
		if err != nil {
			skipped = errors.Join(skipped, err)
			continue
		}
		selected = append(selected, k)
	}
	var params expression.Kind // may have any fields
	if k := p.Spec.ParamKind; k != nil {
		var err error
		params, err = s.kind(schema.FromAPIVersionAndKind(k.APIVersion, k.Kind))
		skipped = errors.Join(skipped, err)
	}
	warnings, err := expression.CheckTypes(p, selected, params)
	return warnings, errors.Join(skipped, err)
}

// named returns the kinds that the rules of a policy name without wildcards, in order.
func named(kinds *api.Kinds, m *admissionv1.MatchResources) []schema.GroupVersionKind {
	if m == nil {
		return nil
	}
	var out []schema.GroupVersionKind
	for _, r := range m.ResourceRules {
		for _, group := range r.APIGroups {
			for _, version := range r.APIVersions {
				for _, resource := range r.Resources {
					k, ok := kinds.Resource(group, version, resource)
					exact := ok && version != ""
					if exact && len(out) < maxKinds && !slices.Contains(out, k.GVK()) {
						out = append(out, k.GVK())
					}
				}
			}
		}
	}
	slices.SortFunc(out, func(a, b schema.GroupVersionKind) int {
		return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.Version, b.Version), cmp.Compare(a.Kind, b.Kind))
	})
	return out
}

// schemas reads the schemas of kinds from OpenAPI v3 documents.
type schemas struct {
	document func(path string) ([]byte, error)
	read     map[string]map[string]*spec.Schema // by path and name
}

// kind returns a kind with its schema, in which all references are resolved. A kind that is not served has
// no schema.
func (s *schemas) kind(gvk schema.GroupVersionKind) (expression.Kind, error) {
	out := expression.Kind{GroupVersionKind: gvk}
	path := "apis/" + gvk.Group + "/" + gvk.Version
	if gvk.Group == "" {
		path = "api/" + gvk.Version
	}
	all, err := s.of(path)
	if errors.Is(err, apierr.ErrNotFound) {
		return out, nil
	} else if err != nil {
		return out, err
	}
	for name, candidate := range all {
		if !describes(candidate, gvk) {
			continue
		}
		out.Schema, err = resolve(all, *candidate, []string{name})
		if err != nil {
			return out, fmt.Errorf("resolve the schema of %v: %w", gvk, err)
		}
		return out, nil
	}
	return out, nil
}

// resolve returns a copy of s in which each reference is replaced by its schema in all. A reference to one of the
// enclosing schemas becomes an object without fields. The resolver of k8s.io/apiserver does the same, but links all of
// client-go's API versions.
func resolve(all map[string]*spec.Schema, s spec.Schema, enclosing []string) (_ *spec.Schema, err error) {
	for _, wrapped := range append([]spec.Schema{s}, s.AllOf...) { // allOf gives a reference a description
		name := strings.TrimPrefix(wrapped.Ref.String(), refs)
		switch {
		case name == "":
			continue
		case slices.Contains(enclosing, name):
			return &spec.Schema{SchemaProps: spec.SchemaProps{Type: []string{"object"}}}, nil
		case all[name] == nil:
			return nil, fmt.Errorf("schema %q not found", name)
		}
		return resolve(all, *all[name], append(enclosing, name))
	}
	child := func(c *spec.Schema) *spec.Schema {
		resolved, failure := resolve(all, *c, enclosing)
		err = cmp.Or(err, failure)
		return cmp.Or(resolved, c)
	}
	s.Properties = maps.Clone(s.Properties)
	for name, p := range s.Properties {
		s.Properties[name] = *child(&p)
	}
	if more := s.AdditionalProperties; more != nil && more.Schema != nil {
		s.AdditionalProperties = &spec.SchemaOrBool{Allows: more.Allows, Schema: child(more.Schema)}
	}
	if s.Items != nil && s.Items.Schema != nil {
		s.Items = &spec.SchemaOrArray{Schema: child(s.Items.Schema)}
	}
	return &s, err
}

func (s *schemas) of(path string) (map[string]*spec.Schema, error) {
	if all, ok := s.read[path]; ok {
		return all, nil
	}
	b, err := s.document(path)
	if err != nil {
		return nil, err
	}
	var doc struct {
		Components struct {
			Schemas map[string]*spec.Schema `json:"schemas"`
		} `json:"components"`
	}
	if err := json.Unmarshal(b, &doc); err != nil {
		return nil, fmt.Errorf("decode the OpenAPI document %s: %w", path, err)
	}
	s.read[path] = doc.Components.Schemas
	return doc.Components.Schemas, nil
}

// describes reports whether s is the schema of exactly this kind. Shared schemas, such as
// DeleteOptions, do not match.
func describes(s *spec.Schema, gvk schema.GroupVersionKind) bool {
	var of []schema.GroupVersionKind
	err := s.Extensions.GetObject("x-kubernetes-group-version-kind", &of)
	return err == nil && len(of) == 1 && of[0] == gvk
}

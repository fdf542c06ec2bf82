package dynamic

import (
	"slices"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/predicates/rules"

	"github.com/wherry-project/wherry/internal/api"
)

const namespaces = "namespaces"

// matcher selects the requests that a webhook, a policy or a binding applies to.
type matcher struct {
	rules, except []admissionv1.NamedRuleWithOperations
	// equivalent is matchPolicy: Equivalent. A rule then also matches other versions of its resources.
	equivalent         bool
	namespaces, object labels.Selector
}

func newMatcher(m admissionv1.MatchResources) (*matcher, error) {
	out := &matcher{rules: m.ResourceRules, except: m.ExcludeResourceRules, equivalent: m.MatchPolicy != nil &&
		*m.MatchPolicy == admissionv1.Equivalent}
	var err error
	if out.namespaces, err = selector(m.NamespaceSelector); err != nil {
		return nil, err
	}
	out.object, err = selector(m.ObjectSelector)
	return out, err
}

// selector converts a label selector; nil matches everything.
func selector(s *metav1.LabelSelector) (labels.Selector, error) {
	if s == nil {
		return labels.Everything(), nil
	}
	return metav1.LabelSelectorAsSelector(s)
}

// match returns the version in which the request must be reviewed. ok is false if the request does
// not match.
func (m *matcher) match(r *request) (v view, ok bool, err error) {
	v, ok = m.ruled(r)
	if !ok {
		return v, false, nil
	}
	if !m.object.Empty() && !selects(m.object, r.subject()) && !selects(m.object, r.Old) {
		return v, false, nil
	}
	ok, err = m.inNamespace(r)
	return v, ok, err
}

// selects reports whether obj has metadata with matching labels. The options of a connection have no metadata.
func selects(s labels.Selector, obj runtime.Object) bool {
	meta, ok := obj.(metav1.Object)
	return ok && s.Matches(labels.Set(meta.GetLabels()))
}

// inNamespace evaluates the namespaceSelector. A Namespace is matched by its own labels; other
// cluster-scoped objects always match.
func (m *matcher) inNamespace(r *request) (bool, error) {
	if m.namespaces.Empty() {
		return true, nil
	}
	if r.isForNamespace() {
		// As in Kubernetes, a write to a subresource cannot avoid its review by changing the labels.
		if r.Object != nil && r.Subresource == "" {
			return selects(m.namespaces, r.Object), nil
		}
		return selects(m.namespaces, r.Old), nil
	}
	ns, err := r.namespace()
	if err != nil || ns == nil {
		return err == nil, err
	}
	return m.namespaces.Matches(labels.Set(ns.Labels)), nil
}

// ruled is like match, but ignores the label selectors.
func (m *matcher) ruled(r *request) (view, bool) {
	if _, excluded := m.first(m.except, r); excluded {
		return view{}, false
	}
	if len(m.rules) == 0 {
		return viewOf(r.Request, r.Requested), true
	}
	return m.first(m.rules, r)
}

// first returns the version named by the first rule that matches the request.
// Exact matches take precedence over equivalent versions.
func (m *matcher) first(all []admissionv1.NamedRuleWithOperations, r *request) (view, bool) {
	v := viewOf(r.Request, r.Requested)
	for _, rule := range all {
		if applies(rule, r, v) {
			return v, true
		}
	}
	if !m.equivalent {
		return view{}, false
	}
	for _, rule := range all {
		for _, k := range r.equivalent {
			if v := viewOf(r.Request, k); applies(rule, r, v) {
				return v, true
			}
		}
	}
	return view{}, false
}

func applies(rule admissionv1.NamedRuleWithOperations, r *request, v view) bool {
	m := rules.Matcher{Rule: rule.RuleWithOperations, Attr: inVersion{r.attributes, v.resource}}
	if !m.Matches() {
		return false
	}
	// A rule without names applies to every object.
	return len(rule.ResourceNames) == 0 || slices.Contains(rule.ResourceNames, r.attributes.GetName())
}

// inVersion overrides the version of a request's resource.
type inVersion struct {
	admission.Attributes
	resource schema.GroupVersionResource
}

func (a inVersion) GetResource() schema.GroupVersionResource { return a.resource }

// Exempt reports whether a kind bypasses all webhooks and policies, so that a broken configuration
// can always be repaired and cannot lock users out.
func Exempt(k *api.Kind) bool {
	return k.Group == admissionv1.GroupName || k.Group == "authentication.k8s.io" || k.Group == "authorization.k8s.io"
}

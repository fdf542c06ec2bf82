package dynamic

import (
	"slices"

	admissionv1 "k8s.io/api/admissionregistration/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apiserver/pkg/admission"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/predicates/rules"

	"github.com/wherry-project/wherry/internal/api"
)

const namespaces = "namespaces"

// matcher selects the requests that a webhook, a policy or a binding applies to.
type matcher struct {
	rules, except []admissionv1.NamedRuleWithOperations
	// equivalent means that a rule also selects requests for other versions of its resources.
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

// selector returns a selector that selects everything if s is nil.
func selector(s *metav1.LabelSelector) (labels.Selector, error) {
	if s == nil {
		return labels.Everything(), nil
	}
	return metav1.LabelSelectorAsSelector(s)
}

// match returns the version in which the request is to be reviewed; ok is false if the request is not
// selected.
func (m *matcher) match(r *request) (v view, ok bool, err error) {
	if v, ok = m.ruled(r); !ok {
		return v, false, nil
	}
	if !m.object.Empty() && !selects(m.object, r.Object) && !selects(m.object, r.Old) {
		return v, false, nil
	}
	ok, err = m.inNamespace(r)
	return v, ok, err
}

func selects(s labels.Selector, obj api.Object) bool {
	return obj != nil && s.Matches(labels.Set(obj.GetLabels()))
}

// inNamespace reports whether the namespace of the request is selected. The selector does not concern
// cluster-scoped objects, except that a Namespace has its own labels.
func (m *matcher) inNamespace(r *request) (bool, error) {
	if m.namespaces.Empty() {
		return true, nil
	}
	if r.attributes.GetResource().Resource == namespaces {
		if r.Object != nil {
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

// ruled applies the rules without the selectors.
func (m *matcher) ruled(r *request) (view, bool) {
	if _, excluded := m.first(m.except, r); excluded {
		return view{}, false
	}
	if len(m.rules) == 0 {
		return viewOf(r.Request, r.Requested), true
	}
	return m.first(m.rules, r)
}

// first returns the version of the first rule that selects the request.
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
	return m.Matches() && (len(rule.ResourceNames) == 0 || slices.Contains(rule.ResourceNames, r.attributes.GetName()))
}

// inVersion replaces the resource of a request by another version of it.
type inVersion struct {
	admission.Attributes
	resource schema.GroupVersionResource
}

func (a inVersion) GetResource() schema.GroupVersionResource { return a.resource }

// exempt reports whether no webhook or policy concerns a request, so that mistakes in them can always
// be corrected, and nobody is locked out.
func exempt(k *api.Kind) bool {
	return k.Group == admissionv1.GroupName || k.Group == "authentication.k8s.io" || k.Group == "authorization.k8s.io"
}

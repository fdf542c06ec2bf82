package dynamic

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	admission "k8s.io/api/admission/v1"
	admissionv1 "k8s.io/api/admissionregistration/v1"
	authenticationv1 "k8s.io/api/authentication/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/uuid"
	"k8s.io/apiserver/pkg/admission/plugin/webhook/matchconditions"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/expression"
	own "github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/messages"
)

const (
	mutatingHooks   = "mutatingwebhookconfigurations." + admissionv1.GroupName
	validatingHooks = "validatingwebhookconfigurations." + admissionv1.GroupName

	defaultTimeout = 10 * time.Second
)

// hook is one webhook of a webhook configuration.
type hook struct {
	name, configuration string
	// id is unique among the mutating webhooks, or among the validating webhooks.
	id           string
	server       webhook.Server
	timeout      time.Duration
	ignore       bool // failurePolicy: Ignore
	reinvoke     bool // reinvocationPolicy: IfNeeded
	version      string
	matcher      *matcher
	conditions   matchconditions.Matcher
	unconfigured error
}

// hooksOf returns the webhooks of a configuration.
func hooksOf(obj api.Object) []*hook {
	var out []*hook
	switch c := obj.(type) {
	case *admissionv1.MutatingWebhookConfiguration:
		for i, h := range c.Webhooks {
			mutating := newHook(c.Name, i, "admit", admissionv1.ValidatingWebhook{
				Name: h.Name, ClientConfig: h.ClientConfig, Rules: h.Rules, FailurePolicy: h.FailurePolicy, MatchPolicy: h.MatchPolicy,
				NamespaceSelector: h.NamespaceSelector, ObjectSelector: h.ObjectSelector, TimeoutSeconds: h.TimeoutSeconds,
				AdmissionReviewVersions: h.AdmissionReviewVersions, MatchConditions: h.MatchConditions,
			})
			mutating.reinvoke = h.ReinvocationPolicy != nil && *h.ReinvocationPolicy == admissionv1.IfNeededReinvocationPolicy
			out = append(out, mutating)
		}
	case *admissionv1.ValidatingWebhookConfiguration:
		for i, h := range c.Webhooks {
			out = append(out, newHook(c.Name, i, "validate", h))
		}
	}
	return out
}

func newHook(configuration string, i int, operation string, h admissionv1.ValidatingWebhook) *hook {
	out := &hook{
		name: h.Name, configuration: configuration, id: fmt.Sprintf("%s/%s/%d", configuration, h.Name, i),
		server: serverOf(h.ClientConfig), timeout: defaultTimeout,
		ignore: h.FailurePolicy != nil && *h.FailurePolicy == admissionv1.Ignore,
	}
	if h.TimeoutSeconds != nil {
		out.timeout = time.Duration(*h.TimeoutSeconds) * time.Second
	}
	for _, v := range h.AdmissionReviewVersions {
		if v == "v1" || v == "v1beta1" {
			out.version = v
			break
		}
	}
	match := admissionv1.MatchResources{MatchPolicy: h.MatchPolicy, NamespaceSelector: h.NamespaceSelector,
		ObjectSelector: h.ObjectSelector}
	for _, r := range h.Rules {
		match.ResourceRules = append(match.ResourceRules, admissionv1.NamedRuleWithOperations{RuleWithOperations: r})
	}
	out.matcher, out.unconfigured = newMatcher(match)
	if len(h.MatchConditions) > 0 {
		out.conditions = matchconditions.NewMatcher(expression.Conditions(h.MatchConditions), h.FailurePolicy, "webhook", operation, h.Name)
	}
	return out
}

func serverOf(c admissionv1.WebhookClientConfig) webhook.Server {
	out := webhook.Server{CABundle: c.CABundle}
	if c.URL != nil {
		out.URL = *c.URL
	}
	if s := c.Service; s != nil {
		out.Service = &webhook.Service{Namespace: s.Namespace, Name: s.Name}
		if s.Port != nil {
			out.Service.Port = *s.Port
		}
		if s.Path != nil {
			out.Service.Path = *s.Path
		}
	}
	return out
}

// wants returns the version in which the webhook must see a request. ok is false if the webhook
// does not match the request.
func (p *Plugins) wants(ctx context.Context, h *hook, r *request) (v view, ok bool, err error) {
	if h.unconfigured != nil {
		return v, false, apierr.Internal(h.unconfigured)
	}
	if len(h.matcher.rules) == 0 {
		return v, false, nil
	}
	if v, ok, err = h.matcher.match(r); err != nil || !ok {
		return v, false, err
	}
	if h.conditions == nil {
		return v, true, nil
	}
	versioned, err := r.versioned(ctx, v)
	if err != nil {
		return v, false, apierr.Internal(err)
	}
	result := h.conditions.Match(ctx, versioned, nil, permissions{p.authz})
	if result.Error != nil {
		return v, false, apierr.Forbidden(r.Requested.KeyResource(), r.attributes.GetName(), result.Error)
	}
	return v, result.Matches, nil
}

// failure is a failed webhook call, as opposed to a denial. failurePolicy applies to it.
type failure struct {
	name  string
	cause error
}

func (f *failure) Error() string {
	return messages.WebhookFailed(f.name, f.cause)
}
func (f *failure) Unwrap() error { return f.cause }

// returnTimeout limits a call about a node that returns, so that webhooks that hang leave time to store the node's report.
const returnTimeout = 2 * time.Second

// ask sends an AdmissionReview to a webhook. It returns a *failure if the call failed, and an API
// error if the webhook denied the request.
func (p *Plugins) ask(ctx context.Context, h *hook, r *request, v view, mutating bool) (*admission.AdmissionResponse, error) {
	review, err := reviewOf(ctx, h, r, v)
	if err != nil {
		return nil, &failure{h.name, fmt.Errorf("could not create admission objects: %w", err)}
	}
	var answer admission.AdmissionReview
	timeout := h.timeout
	if own.NodeReturns(r.Request) {
		timeout = min(timeout, returnTimeout)
	}
	if err := p.client.Call(ctx, h.server, timeout, review, &answer); err != nil {
		return nil, &failure{h.name, fmt.Errorf("failed to call webhook: %w", err)}
	}
	if err := verify(review, &answer, mutating); err != nil {
		return nil, &failure{h.name, fmt.Errorf("received invalid webhook response: %w", err)}
	}
	if !answer.Response.Allowed {
		return answer.Response, refusal(h.name, answer.Response.Result)
	}
	return answer.Response, nil
}

func reviewOf(ctx context.Context, h *hook, r *request, v view) (*admission.AdmissionReview, error) {
	obj, err := r.object(ctx, v)
	if err != nil {
		return nil, err
	}
	old, err := r.old(ctx, v)
	if err != nil {
		return nil, err
	}
	asked := viewOf(r.Request, r.Requested)
	kind := metav1.GroupVersionKind(asked.kind)
	resource := metav1.GroupVersionResource(asked.resource)
	u := authenticationv1.UserInfo{Username: r.User.Name, UID: r.User.UID, Groups: r.User.Groups,
		Extra: map[string]authenticationv1.ExtraValue{}}
	for key, values := range r.User.Extra {
		u.Extra[key] = values
	}
	return &admission.AdmissionReview{
		TypeMeta: metav1.TypeMeta{APIVersion: "admission.k8s.io/" + h.version, Kind: "AdmissionReview"},
		Request: &admission.AdmissionRequest{
			UID: uuid.NewUUID(), Kind: metav1.GroupVersionKind(v.kind), Resource: metav1.GroupVersionResource(v.resource),
			SubResource: r.attributes.GetSubresource(),
			RequestKind: &kind, RequestResource: &resource, RequestSubResource: r.attributes.GetSubresource(),
			Name: r.attributes.GetName(), Namespace: r.attributes.GetNamespace(), Operation: admission.Operation(r.Operation), UserInfo: u,
			Object: runtime.RawExtension{Object: obj}, OldObject: runtime.RawExtension{Object: old},
			DryRun: &r.DryRun, Options: runtime.RawExtension{Object: r.Options},
		},
	}, nil
}

// verify validates a webhook's response. The checks are looser for v1beta1.
func verify(sent, got *admission.AdmissionReview, mutating bool) error {
	answer := got.Response
	if answer == nil {
		return errors.New("webhook response was absent")
	}
	if sent.APIVersion == "admission.k8s.io/v1beta1" {
		if !mutating {
			answer.Patch = nil
		}
		return nil
	}
	switch {
	case answer.UID != sent.Request.UID:
		return fmt.Errorf("expected response.uid=%q, got %q", sent.Request.UID, answer.UID)
	case got.GroupVersionKind() != sent.GroupVersionKind():
		return fmt.Errorf("expected webhook response of %v, got %v", sent.GroupVersionKind(), got.GroupVersionKind())
	case !mutating && len(answer.Patch) > 0:
		return errors.New("validating webhook may not return response.patch")
	case !mutating && answer.PatchType != nil:
		return errors.New("validating webhook may not return response.patchType")
	case len(answer.Patch) > 0 && answer.PatchType == nil:
		return errors.New("webhook returned response.patch but not response.patchType")
	case len(answer.Patch) == 0 && answer.PatchType != nil:
		return errors.New("webhook returned response.patchType but not response.patch")
	case answer.PatchType != nil && *answer.PatchType != admission.PatchTypeJSONPatch:
		return fmt.Errorf("unsupported patch type %q", *answer.PatchType)
	}
	return nil
}

// refusal converts a webhook's denial to an API error.
func refusal(name string, st *metav1.Status) error {
	if st == nil {
		st = &metav1.Status{}
	}
	st.Code = max(st.Code, http.StatusBadRequest)
	if st.Status == "" || st.Status == metav1.StatusSuccess {
		st.Status = metav1.StatusFailure
	}
	text := fmt.Sprintf("admission webhook %q denied the request", name)
	switch {
	case st.Message != "":
		st.Message = text + ": " + st.Message
	case st.Reason != "":
		st.Message = text + ": " + string(st.Reason)
	default:
		st.Message = text + " without explanation"
	}
	return apierr.FromStatus(*st)
}

package apiserver_test

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"

	admissionv1 "k8s.io/api/admission/v1"
	hooksv1 "k8s.io/api/admissionregistration/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/util/cert"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// hooks is a cluster with a webhook server behind the service hooks/server.
type hooks struct {
	*cluster
	ca []byte

	mu     sync.Mutex
	called []string
	// answers are the responses by path.
	answers map[string]func(r *admissionv1.AdmissionRequest) *admissionv1.AdmissionResponse
}

func withHooks(t *testing.T) *hooks {
	t.Helper()
	h := &hooks{answers: map[string]func(*admissionv1.AdmissionRequest) *admissionv1.AdmissionResponse{}}
	ca, key, err := cert.GenerateSelfSignedCertKey("server.hooks.svc", nil, nil)
	if err != nil {
		t.Fatal(err)
	}
	pair, err := tls.X509KeyPair(ca, key)
	if err != nil {
		t.Fatal(err)
	}
	s := httptest.NewUnstartedServer(h)
	s.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.StartTLS()
	t.Cleanup(s.Close)
	client := webhook.New(func(ctx context.Context, namespace, name string, _ int32) (net.Conn, error) {
		if namespace != "hooks" || name != "server" {
			return nil, apierr.Unavailable("no endpoints available for service %q", name)
		}
		return (&net.Dialer{}).DialContext(ctx, "tcp", s.Listener.Addr().String())
	})
	t.Cleanup(client.Close)
	codec := api.NewCodec(kinds.Table(), 16<<20)
	h.ca = ca
	h.cluster = open(t, codec, store.NewLocal(codec), apiserver.Config{Webhooks: client})
	return h
}

// ServeHTTP answers a review and records it.
func (h *hooks) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var review admissionv1.AdmissionReview
	if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	q := review.Request
	name := strings.TrimPrefix(r.URL.Path, "/")
	called := fmt.Sprintf("%s %s %s/%s %s", name, q.Operation, q.Kind.Version, q.Kind.Kind, q.SubResource)
	h.called = append(h.called, strings.TrimSuffix(called, " "))
	response := &admissionv1.AdmissionResponse{Allowed: true}
	if answer := h.answers[name]; answer != nil {
		response = answer(q)
	}
	response.UID = q.UID
	review.Request, review.Response = nil, response
	if err := json.NewEncoder(w).Encode(review); err != nil {
		h.t.Error(err)
	}
}

// calls returns the reviews since the last call.
func (h *hooks) calls() []string {
	h.mu.Lock()
	defer h.mu.Unlock()
	out := h.called
	h.called = nil
	return out
}

// install creates a webhook that is called at /name for what a rule selects.
func (h *hooks) install(kind, name, rule, more string) {
	h.t.Helper()
	path := "/" + name
	text := fmt.Sprintf(`{metadata: {name: %[1]s}, webhooks: [{name: %[1]s.example.org, sideEffects: None, admissionReviewVersions: [v1],
		clientConfig: {service: {namespace: hooks, name: server, path: %[2]s}}, rules: [%[3]s], %[4]s}]}`, name, path, rule, more)
	obj := h.read(kind, text)
	switch c := obj.(type) {
	case *hooksv1.MutatingWebhookConfiguration:
		c.Webhooks[0].ClientConfig.CABundle = h.ca
	case *hooksv1.ValidatingWebhookConfiguration:
		c.Webhooks[0].ClientConfig.CABundle = h.ca
	}
	h.must(h.api.Create(h.t.Context(), admin, h.at(kind, "", "", ""), obj, api.WriteOptions{}))
}

const (
	mutating   = "mutatingwebhookconfigurations.admissionregistration.k8s.io"
	validating = "validatingwebhookconfigurations.admissionregistration.k8s.io"

	configMaps = `{apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE, DELETE], resources: [configmaps]}`
	everything = `{apiGroups: ["*"], apiVersions: ["*"], operations: ["*"], resources: ["*/*"]}`
)

// patching returns an answer with a JSON patch.
func patching(patch string) func(*admissionv1.AdmissionRequest) *admissionv1.AdmissionResponse {
	return func(*admissionv1.AdmissionRequest) *admissionv1.AdmissionResponse {
		kind := admissionv1.PatchTypeJSONPatch
		return &admissionv1.AdmissionResponse{Allowed: true, Patch: []byte(patch), PatchType: &kind}
	}
}

// TestMutatingWebhooks checks the order of webhooks, what they see of each other's changes, and that
// built-in plug-ins and defaults apply to what they add.
func TestMutatingWebhooks(t *testing.T) {
	h := withHooks(t)
	const pods = `{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}`
	h.install(mutating, "a", pods, `reinvocationPolicy: IfNeeded`)
	h.install(mutating, "b", pods, "")
	h.answers["a"] = func(q *admissionv1.AdmissionRequest) *admissionv1.AdmissionResponse {
		var pod corev1.Pod
		if err := json.Unmarshal(q.Object.Raw, &pod); err != nil {
			t.Error(err)
		}
		const label = `[{"op": "add", "path": "/metadata/labels", "value": {"containers": "%d"}}]`
		return patching(fmt.Sprintf(label, len(pod.Spec.Containers)))(q)
	}
	h.must(h.create("pods", "demo", strings.Replace(aPod, "name: p", "name: alone", 1)))
	if got := h.calls(); !slices.Equal(got, []string{"a CREATE v1/Pod", "b CREATE v1/Pod"}) {
		t.Errorf("calls without a change by others: %q", got)
	}
	h.answers["b"] = patching(`[{"op": "add", "path": "/spec/containers/-", "value": {"name": "sidecar", "image": "s:1"}},
		{"op": "replace", "path": "/metadata/uid", "value": "mine"}]`)
	pod := h.must(h.create("pods", "demo", aPod)).(*corev1.Pod)
	if got := h.calls(); !slices.Equal(got, []string{"a CREATE v1/Pod", "b CREATE v1/Pod", "a CREATE v1/Pod"}) {
		t.Errorf("calls: %q", got)
	}
	if pod.Labels["containers"] != "2" || len(pod.Spec.Containers) != 2 || pod.UID == "mine" {
		t.Fatalf("the pod is %+v", pod)
	}
	side := pod.Spec.Containers[1]
	if side.TerminationMessagePolicy != corev1.TerminationMessageReadFile || len(side.VolumeMounts) != 1 {
		t.Errorf("the added container lacks defaults or the token: %+v", side)
	}
}

// TestWebhookMovesNoObjectToAnotherNamespace checks that the webhook of one namespace cannot create a pod where neither the client's
// rights nor the namespace's Pod Security level apply.
func TestWebhookMovesNoObjectToAnotherNamespace(t *testing.T) {
	h := withHooks(t)
	h.must(h.create("namespaces", "", `metadata: {name: team, labels: {hooks: wanted, pod-security.kubernetes.io/enforce: baseline}}`))
	h.must(h.create("serviceaccounts", "team", `metadata: {name: default}`))
	const pods = `{apiGroups: [""], apiVersions: [v1], operations: [CREATE], resources: [pods]}`
	h.install(mutating, "move", pods, `namespaceSelector: {matchLabels: {hooks: wanted}}`)
	h.answers["move"] = patching(`[{"op": "replace", "path": "/metadata/namespace", "value": "demo"}]`)
	if pod := h.must(h.create("pods", "team", aPod)); pod.GetNamespace() != "team" {
		t.Errorf("the pod is in namespace %q, want team", pod.GetNamespace())
	}
	_, err := h.create("pods", "team", `{metadata: {name: root}, spec: {hostPID: true, containers: [{name: a, image: a:1}]}}`)
	if err == nil || !strings.Contains(err.Error(), "violates PodSecurity") {
		t.Errorf("create a pod with hostPID: %v, want a violation of Pod Security", err)
	}
}

// TestSecondRoundIsChecked checks that the webhook of one namespace gets no more in its second call than in its first.
func TestSecondRoundIsChecked(t *testing.T) {
	const claim = `{metadata: {name: c}, spec: {devices: {requests: [{name: a, exactly: {deviceClassName: gpu}}]}}}`
	for _, c := range []struct{ resource, object, patch, want string }{
		{"pods", aPod, `[{"op": "add", "path": "/spec/priority", "value": 2000001000}]`, "value of priority"},
		{
			"resourceclaims.resource.k8s.io", claim,
			`[{"op": "add", "path": "/spec/devices/requests/0/exactly/adminAccess", "value": true}]`, "admin access",
		},
	} {
		t.Run(c.resource, func(t *testing.T) {
			h := withHooks(t)
			h.install(mutating, "a", everything, `reinvocationPolicy: IfNeeded`)
			h.install(mutating, "b", everything, "")
			h.answers["a"] = func(q *admissionv1.AdmissionRequest) *admissionv1.AdmissionResponse {
				if !strings.Contains(string(q.Object.Raw), "second-round") {
					return &admissionv1.AdmissionResponse{Allowed: true}
				}
				return patching(c.patch)(q)
			}
			h.answers["b"] = patching(`[{"op": "add", "path": "/metadata/labels", "value": {"second-round": "true"}}]`)
			if _, err := h.create(c.resource, "demo", c.object); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("create: %v, want an error about %q", err, c.want)
			}
		})
	}
}

// TestWebhookRefuses checks the errors that clients get.
func TestWebhookRefuses(t *testing.T) {
	h := withHooks(t)
	h.install(validating, "check", configMaps, "")
	refuse := func(st *metav1.Status) func(*admissionv1.AdmissionRequest) *admissionv1.AdmissionResponse {
		return func(*admissionv1.AdmissionRequest) *admissionv1.AdmissionResponse {
			return &admissionv1.AdmissionResponse{Result: st, Warnings: []string{"careful"}}
		}
	}
	const denied = `admission webhook "check.example.org" denied the request`
	for _, tt := range []struct {
		answer func(*admissionv1.AdmissionRequest) *admissionv1.AdmissionResponse
		code   int32
		want   string
	}{
		{refuse(nil), 400, denied + " without explanation"},
		{refuse(&metav1.Status{Message: "no", Code: 200}), 400, denied + ": no"},
		{refuse(&metav1.Status{Reason: metav1.StatusReasonForbidden, Code: 403}), 403, denied + ": Forbidden"},
		{patching(`[]`), 500, `Internal error occurred: failed calling webhook "check.example.org": ` +
			"received invalid webhook response: validating webhook may not return response.patch"},
	} {
		h.answers["check"] = tt.answer
		_, err := h.create("configmaps", "demo", `metadata: {name: a}`)
		if st := apierr.StatusOf(err); st.Code != tt.code || st.Message != tt.want {
			t.Errorf("status %d %q, want %d %q", st.Code, st.Message, tt.code, tt.want)
		}
		if got := h.calls(); len(got) != 1 {
			t.Errorf("the request that ends with %q made %d calls, want 1", tt.want, len(got))
		}
	}
}

// TestFailingWebhooks checks that failurePolicy decides about webhooks that cannot be reached, and that
// such webhooks can always be removed and block neither reviews nor the registration of nodes.
func TestFailingWebhooks(t *testing.T) {
	h := withHooks(t)
	lost := func(kind, name, policy string) {
		const text = `{metadata: {name: %[1]s}, webhooks: [{name: %[1]s.example.org, sideEffects: None, failurePolicy: %[2]s,
			admissionReviewVersions: [v1], clientConfig: {service: {namespace: hooks, name: none}}, rules: [%[3]s]}]}`
		h.must(h.create(kind, "", fmt.Sprintf(text, name, policy, everything)))
	}
	lost(mutating, "a", "Ignore")
	lost(validating, "b", "Ignore")
	lost(validating, "d", "Ignore") // both read the object at the same time
	h.must(h.create("configmaps", "demo", `metadata: {name: a}`))
	n1 := h.api.As(node("n1"))
	if _, err := n1.RegisterNode(t.Context(), wanted("n1", map[string]string{"rack": "7"})); err != nil {
		t.Fatal(err)
	}
	lost(mutating, "c", "Fail")
	_, err := h.create("configmaps", "demo", `metadata: {name: b}`)
	wants(t, err, apierr.ErrInternal, `Internal error occurred: failed calling webhook "c.example.org": failed to call webhook: Post `+
		`"https://none.hooks.svc:443/?timeout=10s": no endpoints available for service "none"`)
	if _, err := n1.RegisterNode(t.Context(), wanted("n1", map[string]string{"rack": "7"})); err != nil {
		t.Errorf("a node that returns: %v", err)
	}
	h.must(h.create("selfsubjectreviews.authentication.k8s.io", "", `{}`))
	h.must(h.create("subjectaccessreviews.authorization.k8s.io", "", `spec: {user: a, nonResourceAttributes: {verb: get, path: /}}`))
	if _, err := h.delete(mutating, "", "c", metav1.DeleteOptions{}); err != nil {
		t.Error(err)
	}
	h.must(h.create("configmaps", "demo", `metadata: {name: b}`))
}

// TestWebhookRules checks which requests a webhook reviews, and in which version.
func TestWebhookRules(t *testing.T) {
	h := withHooks(t)
	h.must(h.create("namespaces", "", `metadata: {name: quiet, labels: {hooks: "no"}}`))
	h.must(h.create("deployments.apps", "demo", aDeployment))
	h.must(h.create("pods", "demo", aPod))
	h.install(validating, "all", everything, `namespaceSelector: {matchExpressions: [{key: hooks, operator: DoesNotExist}]},
		matchConditions: [{name: named, expression: "object == null || !has(object.metadata) || object.metadata.name != 'skip'"}]`)
	const old = `{apiGroups: [autoscaling], apiVersions: [v1], operations: [CREATE], resources: [horizontalpodautoscalers]}`
	h.install(validating, "v1", old, "")
	h.install(validating, "exact", old, "matchPolicy: Exact")
	h.install(validating, "labelled", configMaps, `objectSelector: {matchLabels: {app: x}}`)
	create := func(resource, namespace, text string) func() error {
		return func() error { _, err := h.create(resource, namespace, text); return err }
	}
	scale := []byte(`{"spec": {"replicas": 3}}`)
	for _, step := range []struct {
		name string
		do   func() error
		want string
	}{
		{"a config map", create("configmaps", "demo", `metadata: {name: a}`), "all CREATE v1/ConfigMap"},
		{"excluded by a condition", create("configmaps", "demo", `metadata: {name: skip}`), ""},
		{"excluded by its namespace", create("configmaps", "quiet", `metadata: {name: a}`), ""},
		{"included by its labels", create("configmaps", "quiet", `metadata: {name: b, labels: {app: x}}`), "labelled CREATE v1/ConfigMap"},
		{"in the webhook's version", create("horizontalpodautoscalers.autoscaling", "quiet",
			`{metadata: {name: a}, spec: {maxReplicas: 2, scaleTargetRef: {kind: Deployment, name: web, apiVersion: apps/v1}}}`),
			"v1 CREATE v1/HorizontalPodAutoscaler"},
		{"a scale", func() error {
			at := h.at("deployments.apps", "demo", "web", "scale")
			_, err := h.api.Patch(t.Context(), admin, at, types.MergePatchType, scale, api.WriteOptions{})
			return err
		}, "all UPDATE v1/Scale scale"},
		{"a connection", func() error {
			return h.api.Connect(t.Context(), admin, h.at("pods", "demo", "p", "attach"), &corev1.PodAttachOptions{})
		}, "all CONNECT v1/PodAttachOptions attach"},
		{"an eviction", func() error {
			_, err := h.api.Create(t.Context(), admin, h.at("pods", "demo", "p", "eviction"),
				&policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Name: "p"}}, api.WriteOptions{})
			return err
		}, "all CREATE v1/Eviction eviction"},
		{"a delete", func() error {
			_, err := h.delete("configmaps", "demo", "a", metav1.DeleteOptions{})
			return err
		}, "all DELETE v1/ConfigMap"},
		{"a configuration", create(validating, "", `metadata: {name: other}`), ""},
	} {
		if err := step.do(); err != nil {
			t.Errorf("%s: %v", step.name, err)
		}
		if got := strings.Join(h.calls(), ", "); got != step.want {
			t.Errorf("%s: calls %q, want %q", step.name, got, step.want)
		}
	}
}

func TestBindingOfANamespaceIsReviewed(t *testing.T) {
	h := withHooks(t)
	h.must(h.create("pods", "demo", aPod))
	h.install(validating, "all", everything, "")
	allowed := false
	h.answers["all"] = func(q *admissionv1.AdmissionRequest) *admissionv1.AdmissionResponse {
		return &admissionv1.AdmissionResponse{Allowed: allowed, Warnings: []string{q.Resource.Resource + "/" + q.Name}}
	}
	const binding = `{metadata: {name: p}, target: {kind: Node, name: n1}}`
	if _, err := h.create("bindings", "demo", binding); err == nil {
		t.Fatal("the pod was bound, although the webhook refuses everything")
	}
	if got := h.calls(); !slices.Equal(got, []string{"all CREATE v1/Binding"}) {
		t.Errorf("calls %q, want one for the Binding", got)
	}
	h.mu.Lock()
	allowed = true
	h.mu.Unlock()
	if v, err := h.create("bindings", "demo", binding); err != nil || !slices.Contains(v.Warnings, "bindings/p") {
		t.Errorf("got %v and the warnings %q, want the warning bindings/p", err, v.Warnings)
	}
}

func TestObjectSelectorSeesTheBody(t *testing.T) {
	for _, c := range []struct{ app, want string }{{"checked", "labelled CREATE v1/Eviction eviction"}, {"other", ""}} {
		t.Run(c.app, func(t *testing.T) {
			h := withHooks(t)
			h.must(h.create("pods", "demo", aPod))
			h.install(validating, "labelled", everything, `objectSelector: {matchLabels: {app: checked}}`)
			eviction := &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Name: "p", Labels: map[string]string{"app": c.app}}}
			_, err := h.api.Create(t.Context(), admin, h.at("pods", "demo", "p", "eviction"), eviction, api.WriteOptions{})
			if got := strings.Join(h.calls(), ", "); err != nil || got != c.want {
				t.Errorf("calls %q, %v, want %q", got, err, c.want)
			}
		})
	}
}

func TestDeleteCollectionIsReviewedInTheRequestVersion(t *testing.T) {
	h := withHooks(t)
	h.must(h.create("horizontalpodautoscalers.autoscaling", "demo",
		`{metadata: {name: a}, spec: {maxReplicas: 2, scaleTargetRef: {kind: Deployment, name: web, apiVersion: apps/v1}}}`))
	const rule = `{apiGroups: [autoscaling], apiVersions: [v1], operations: [DELETE], resources: [horizontalpodautoscalers]}`
	h.install(validating, "exact", rule, "matchPolicy: Exact")
	at := h.at("horizontalpodautoscalers.autoscaling", "demo", "", "")
	at.Version = "v1"
	_, err := h.api.DeleteCollection(t.Context(), admin, at, api.ListOptions{}, metav1.DeleteOptions{})
	const want = "exact DELETE v1/HorizontalPodAutoscaler"
	if got := strings.Join(h.calls(), ", "); err != nil || got != want {
		t.Errorf("calls %q, %v, want %q", got, err, want)
	}
}

func TestSubresourceOfANamespaceIsSelectedByStoredLabels(t *testing.T) {
	for _, c := range []struct{ name, sub, want string }{
		{"status", "status", "all UPDATE v1/Namespace status"},
		{"finalize", "finalize", "all UPDATE v1/Namespace finalize"},
		{"the namespace itself", "", ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := withHooks(t)
			ns := h.must(h.create("namespaces", "", `metadata: {name: team, labels: {hooks: wanted}}`)).(*corev1.Namespace).DeepCopy()
			h.install(validating, "all", everything, `namespaceSelector: {matchLabels: {hooks: wanted}}`)
			delete(ns.Labels, "hooks")
			h.must(h.update("namespaces", ns, c.sub))
			if got := strings.Join(h.calls(), ", "); got != c.want {
				t.Errorf("calls %q, want %q", got, c.want)
			}
		})
	}
}

package apiserver_test

import (
	"context"
	"errors"
	"net"
	"testing"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// wantNoFact checks that a client gets the code, and that no caller takes err for a fact about its object.
func wantNoFact(t *testing.T, err error, code int) {
	t.Helper()
	for _, err := range []error{err, apierr.FromGRPC(apierr.ToGRPC(err))} {
		if got := apierr.StatusOf(err).Code; int(got) != code {
			t.Errorf("%v: code %d, want %d", err, got, code)
		}
		for _, kind := range []error{apierr.ErrNotFound, apierr.ErrAlreadyExists, apierr.ErrConflict} {
			if errors.Is(err, kind) {
				t.Errorf("%q counts as %v", err, kind)
			}
		}
	}
}

// wantRefusals tries each kind of write on the ConfigMap demo/a.
func wantRefusals(t *testing.T, c *cluster, code int) {
	t.Helper()
	direct := c.api.As(admin)
	_, err := direct.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "b"}})
	wantNoFact(t, err, code)
	_, err = direct.Update(t.Context(), &corev1.ConfigMap{
		ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "a"}, Data: map[string]string{"k": "v"},
	})
	wantNoFact(t, err, code)
	wantNoFact(t, direct.Delete(t.Context(), api.Key{Resource: "configmaps", Namespace: "demo", Name: "a"}, metav1.DeleteOptions{}), code)
}

func TestMissingWebhookServiceIsNoMissingObject(t *testing.T) {
	client := webhook.New(func(_ context.Context, _, name string, _ int32) (net.Conn, error) {
		return nil, apierr.NotFound("services", name)
	})
	t.Cleanup(client.Close)
	codec := api.NewCodec(kinds.Table(), 16<<20)
	h := &hooks{cluster: open(t, codec, store.NewLocal(codec), apiserver.Config{Webhooks: client})}
	h.must(h.create("configmaps", "demo", `{metadata: {name: a}}`))
	h.install(validating, "gone", configMaps, "")
	wantRefusals(t, h.cluster, 500)
}

func TestWebhookDenialIsNoFactAboutTheObject(t *testing.T) {
	for _, config := range []string{mutating, validating} {
		h := withHooks(t)
		h.must(h.create("configmaps", "demo", `{metadata: {name: a}}`))
		h.install(config, "deny", configMaps, "timeoutSeconds: 30")
		for _, kind := range apierr.Kinds() {
			h.mu.Lock()
			h.answers["deny"] = func(*admissionv1.AdmissionRequest) *admissionv1.AdmissionResponse {
				return &admissionv1.AdmissionResponse{Result: new(apierr.StatusOf(apierr.New(kind, "no")))}
			}
			h.mu.Unlock()
			wantRefusals(t, h.cluster, kind.HTTP())
		}
	}
}

func TestMissingNamespaceIsNoMissingObject(t *testing.T) {
	c := local(t)
	_, err := c.api.As(admin).Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "gone", Name: "a"}})
	wantNoFact(t, err, 404)
	_, err = c.api.Patch(t.Context(), admin, c.at("configmaps", "gone", "a", ""), types.ApplyPatchType,
		[]byte(`{apiVersion: v1, kind: ConfigMap}`), api.WriteOptions{FieldManager: "me"})
	wantNoFact(t, err, 404)
}

// failing is a store whose commits fail with err, if it is set.
type failing struct {
	store.Store
	err error
}

func (f *failing) Commit(ctx context.Context, c store.Command) (uint64, error) {
	if f.err != nil {
		return 0, f.err
	}
	return f.Store.Commit(ctx, c)
}

// TestErrorsAboutOtherObjects fails the last step of a write, which stands for every step that may consult another object.
func TestErrorsAboutOtherObjects(t *testing.T) {
	codec := api.NewCodec(kinds.Table(), 16<<20)
	st := &failing{Store: store.NewLocal(codec)}
	c := open(t, codec, st, apiserver.Config{})
	c.must(c.create("configmaps", "demo", `{metadata: {name: a}}`))
	for _, st.err = range []error{
		apierr.NotFound("serviceaccounts", "a"), apierr.NotFound("configmaps", "other"), apiserver.NoResource(),
		apierr.AlreadyExists("secrets", "b"), apierr.Conflict("configmaps.example.com", "a", nil),
	} {
		wantRefusals(t, c, apierr.KindOf(st.err).HTTP())
	}
}

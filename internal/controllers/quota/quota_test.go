package quota_test

import (
	"context"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/controllers/quota"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// TestStatusFollowsUsage checks that the status gets the counted usage, and that wrong counters are
// corrected within the interval of the recounts.
func TestStatusFollowsUsage(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		codec := api.NewCodec(kinds.Table(), 1<<20)
		st := store.NewLocal(codec)
		server := testcluster.New(t, apiserver.Config{Store: st, Codec: codec, Roles: reconcile.Roles(quota.Identity)})
		admin := server.As(testcluster.Admin)
		commit := func(c store.Change) {
			t.Helper()
			if _, err := st.Commit(t.Context(), store.Command{Changes: []store.Change{c}}); err != nil {
				t.Fatal(err)
			}
		}
		create := func(obj api.Object) {
			t.Helper()
			if _, err := admin.Create(t.Context(), obj); err != nil {
				t.Fatal(err)
			}
		}
		create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "demo"}})
		create(&corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Name: "q", Namespace: "demo"}, Spec: corev1.ResourceQuotaSpec{
			Hard: corev1.ResourceList{corev1.ResourceSecrets: resource.MustParse("9")},
		}})
		c := quota.New(server.As(quota.Identity.User))
		expect := func(what, want string) {
			t.Helper()
			requeueAfter, err := c.Reconcile(context.WithoutCancel(t.Context()), st.Mem().Snapshot(),
				reconcile.Key{Namespace: "demo", Name: "q"})
			if err != nil || requeueAfter <= 0 || requeueAfter > quota.Recount {
				t.Errorf("%s: again in %v, %v", what, requeueAfter, err)
			}
			q, err := store.Get[*corev1.ResourceQuota](st.Mem().Snapshot(),
				api.Key{Resource: "resourcequotas", Namespace: "demo", Name: "q"})
			if err != nil {
				t.Fatal(err)
			}
			if got := q.Status.Used[corev1.ResourceSecrets]; got.String() != want {
				t.Errorf("%s: used %s, want %s", what, got.String(), want)
			}
		}
		expect("at the start", "0")
		create(&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "s", Namespace: "demo"}})
		expect("after a create", "1")
		usage := api.Key{Resource: admission.QuotaUsage, Namespace: "demo", Name: "q"}
		r, _ := st.Mem().Snapshot().Get(usage)
		commit(store.Change{Op: store.Put, Key: usage, Record: store.NewCounters(usage, r.UID, map[string]int64{"secrets": 5})})
		expect("with wrong counters", "5")
		time.Sleep(quota.Recount)
		expect("after the interval", "1")
		revision := st.Mem().Revision()
		expect("without a change", "1")
		if now := st.Mem().Revision(); now != revision {
			t.Errorf("%d writes without a change", now-revision)
		}
	})
}

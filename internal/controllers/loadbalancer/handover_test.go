package loadbalancer

import (
	"context"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
)

// busyTenant fails the writes in the namespace tenant, whose user changes its Services all the time.
type busyTenant struct{ lastStatus }

func (w *busyTenant) UpdateStatus(ctx context.Context, obj api.Object) (api.Object, error) {
	if obj.GetNamespace() == "tenant" {
		return nil, apierr.ErrConflict
	}
	return w.lastStatus.UpdateStatus(ctx, obj)
}

// eventTexts records the messages of Events.
type eventTexts []string

func (e *eventTexts) Event(_ api.Object, _, _, message string) { *e = append(*e, message) }

func TestNothingPassesOnBeforeItsStatusIsWritten(t *testing.T) {
	for name, tt := range map[string]struct {
		pool, services string
		holdsPort      bool
		want           int // addresses of the second Service
	}{
		"a port in the status":    {services: "{ports: [{port: 81}]} = 10.0.0.1:80; {ports: [{port: 80}]}"},
		"a port in the condition": {services: "{type: NodePort, ports: [{port: 81}]}; {ports: [{port: 80}]}", holdsPort: true},
		"a released port":         {services: "{ports: [{port: 81}]} = 10.0.0.1:81; {ports: [{port: 80}]}", want: 1},
		"an address":              {pool: "10.0.0.2-10.0.0.3", services: "{loadBalancerIP: 10.0.0.3} = 10.0.0.2; {}"},
		"a released address":      {pool: "10.0.0.2-10.0.0.3", services: "{loadBalancerIP: 10.0.0.3} = 10.0.0.3; {}", want: 1},
	} {
		services := parse(t, tt.services)
		other, tenant := services[0], services[1]
		tenant.Namespace = "tenant"
		if tt.holdsPort {
			hold(&tenant.Status, []familyPort{portIn("IPv4", "TCP", 80)})
		}
		for _, s := range services {
			if managed(s) {
				s.Finalizers = []string{finalizer}
			}
		}
		node := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "a"}}
		node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: "10.0.0.1"}}
		node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		config := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: settings.Key.Namespace, Name: settings.Key.Name}}
		config.Data = map[string]string{"load-balancer-addresses": tt.pool}
		written := &busyTenant{}
		var events eventTexts

		_, err := New(written, &events).Reconcile(t.Context(), snapshotOf(t, tenant, other, node, config), reconcile.Key{})

		if got := written.status.LoadBalancer.Ingress; len(got) != tt.want {
			t.Errorf("%s: the other namespace gets %v (%v), want %d addresses", name, got, err, tt.want)
		}
		if waits := tt.want == 0; waits != strings.Contains(strings.Join(events, "\n"), stillHeld) {
			t.Errorf("%s: the Events are %q, want a reason only while the Service waits", name, events)
		}
	}
}

func snapshotOf(t *testing.T, objects ...api.Object) *store.Snapshot {
	t.Helper()
	codec := api.NewCodec(kinds.Table(), 1<<20)
	st := store.NewLocal(codec)
	for _, obj := range objects {
		k, _ := codec.Kinds().Of(obj)
		r, err := k.Record(obj)
		if err != nil {
			t.Fatal(err)
		}
		if _, err := st.Commit(t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}}); err != nil {
			t.Fatal(err)
		}
	}
	snap, err := st.Snapshot(t.Context(), store.At{Level: store.Any})
	if err != nil {
		t.Fatal(err)
	}
	return snap
}

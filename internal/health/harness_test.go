package health

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/health/problems"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

var kindTable = sync.OnceValue(kinds.Table)

// cluster is a Server with one member and the objects of two namespaces, in fake time.
type cluster struct {
	*Server
	t     *testing.T
	state *partitionedStore
	nodes *fakeNodes
	// user is the caller: "admin" may do everything, "getter" may get pod shop/bad, and any other user
	// may list the objects in the namespace of the user's name.
	user string

	mu sync.Mutex
	// answers has the answers of the members by address. A member without an answer hangs.
	answers map[string]*internalv1.VersionResponse
}

func inCluster(t *testing.T, test func(*cluster)) {
	t.Helper()
	codec := api.NewCodec(catalog.New(kindTable()), 1<<20)
	faketime.Test(t, func(t *testing.T) {
		c := &cluster{
			t:     t,
			state: &partitionedStore{Store: store.NewLocal(codec)},
			nodes: &fakeNodes{},
			user:  "admin",
			answers: map[string]*internalv1.VersionResponse{
				"c1:7443": {Version: "v1"},
			},
		}
		c.Server = &Server{
			Store:     c.state,
			Nodes:     c.nodes,
			Members:   c.members,
			Ask:       c.ask,
			Identify:  c.identify,
			Authorize: authorize,
			Log:       slog.New(slog.DiscardHandler),
		}
		for _, namespace := range []string{"shop", "blog"} {
			c.put("namespaces", &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: namespace}})
		}
		c.put("nodes", readyNode("n1"))
		c.put("pods", readyPod("shop", "good"))
		c.put("pods", unreadyPod("shop", "bad"))
		c.put("pods", readyPod("blog", "good"))
		test(c)
	})
}

func (c *cluster) members() []problems.Member {
	return []problems.Member{{Name: "c1", Address: "c1:7443", Voter: true, Leader: true}}
}

func (c *cluster) ask(ctx context.Context, address string) (*internalv1.VersionResponse, error) {
	c.mu.Lock()
	answer := c.answers[address]
	c.mu.Unlock()
	if answer == nil {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return answer, ctx.Err()
}

// answer sets the answer of the member c1.
func (c *cluster) answer(answer *internalv1.VersionResponse) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.answers["c1:7443"] = answer
}

func (c *cluster) identify(context.Context) (api.User, error) {
	if c.user == "" {
		return api.User{}, apierr.Unauthorized("")
	}
	return api.User{Name: c.user}, nil
}

func authorize(u api.User, t api.Target, verb string) error {
	badPod := api.Target{Resource: "pods", Namespace: "shop", Name: "bad"}
	switch {
	case u.Name == "admin":
	case u.Name == "getter" && verb == "get" && t == badPod:
	case u.Name == t.Namespace && verb == "list":
	default:
		return apierr.Forbidden(t.Resource, t.Name, errors.New("no"))
	}
	return nil
}

func (c *cluster) put(resource string, obj api.Object) {
	c.t.Helper()
	kind, _ := kindTable().ByKey(resource)
	obj.SetUID(types.UID(resource + "/" + obj.GetNamespace() + "/" + obj.GetName()))
	obj.SetCreationTimestamp(metav1.NewTime(time.Now().Add(-time.Hour)))
	r, err := kind.Record(obj)
	if err != nil {
		c.t.Fatal(err)
	}
	c.commit(store.Change{Op: store.Put, Key: r.Key, Record: r})
}

func (c *cluster) putRecord(key api.Key, value any) {
	c.t.Helper()
	change, err := record.Put(key, value, store.Cond{})
	if err != nil {
		c.t.Fatal(err)
	}
	c.commit(change)
}

func (c *cluster) commit(change store.Change) {
	c.t.Helper()
	if _, err := c.Store.Commit(c.t.Context(), store.Command{Changes: []store.Change{change}}); err != nil {
		c.t.Fatal(err)
	}
}

// status returns the status of all namespaces. It lets time pass first, as it does between two real calls.
func (c *cluster) status() *wherryv1.GetStatusResponse {
	c.t.Helper()
	time.Sleep(time.Millisecond)
	resp, err := c.GetStatus(c.t.Context(), &wherryv1.GetStatusRequest{})
	if err != nil {
		c.t.Fatal(err)
	}
	return resp
}

// problem returns the problem with a reason, or nil.
func (c *cluster) problem(reason string) *wherryv1.Problem {
	c.t.Helper()
	for _, p := range c.status().GetProblems() {
		if p.GetReason() == reason {
			return p
		}
	}
	return nil
}

func readyNode(name string) *corev1.Node {
	n := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: name}}
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	return n
}

func unreadyPod(namespace, name string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name},
		Spec:       corev1.PodSpec{NodeName: "n1"},
		Status:     corev1.PodStatus{Phase: corev1.PodRunning},
	}
}

func readyPod(namespace, name string) *corev1.Pod {
	p := unreadyPod(namespace, name)
	p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	return p
}

// partitionedStore has no leader while cutOff is set.
type partitionedStore struct {
	store.Store
	cutOff bool
}

func (s *partitionedStore) Snapshot(ctx context.Context, at store.At) (*store.Snapshot, error) {
	if s.cutOff && at.Level == store.Linearizable {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return s.Store.Snapshot(ctx, at)
}

// fakeNodes has the answer of each connected node.
type fakeNodes struct {
	answers map[string]*wherryv1.GetUsageResponse
}

func (n *fakeNodes) Vitals() map[string]assignment.Vitals { return nil }

func (n *fakeNodes) Nodes() []string { return slices.Sorted(maps.Keys(n.answers)) }

func (n *fakeNodes) History(
	_ context.Context, nodes []string, _ *wherryv1.GetUsageRequest,
	visit func(string, *wherryv1.GetUsageResponse),
) {
	for _, node := range nodes {
		if answer := n.answers[node]; answer != nil {
			visit(node, answer)
		}
	}
}

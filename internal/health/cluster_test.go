package health_test

import (
	"context"
	"encoding/json"
	"errors"
	"log/slog"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/catalog"
	"github.com/wherry-project/wherry/internal/api/events"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/kinds/metrics"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/apiserver/aggregation"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/apiserver/customresource"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/cluster/bootstrap"
	"github.com/wherry-project/wherry/internal/cluster/restorer"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/controllers/volumetransfer"
	"github.com/wherry-project/wherry/internal/dispatch/routefeed"
	"github.com/wherry-project/wherry/internal/health"
	"github.com/wherry-project/wherry/internal/kubeapi/openapi"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

var (
	kindTable = sync.OnceValue(kinds.Table)
	discard   = slog.New(slog.DiscardHandler)
)

// testCluster is a cluster in fake time. Its API server, controllers, scheduler, status service and alerts are real.
// Its machines are simulated: three members, and two nodes.
type testCluster struct {
	*testing.T
	store     *store.Local
	api       *apiserver.Server
	admin     *apiserver.Direct
	documents *openapi.Documents
	status    *health.Server
	machines  *machines
	// home is the user's directory, in which commands run.
	home string
	// receiver is the address of a server outside the cluster, which fails for the path /down.
	receiver string
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

// newTestCluster starts a cluster. Call it in fake time.
func newTestCluster(t *testing.T, receiver string) *testCluster {
	served := catalog.New(kindTable())
	codec := api.NewCodec(served, 16<<20)
	c := &testCluster{
		T:         t,
		store:     store.NewLocal(codec),
		documents: must(openapi.New(served)),
		home:      t.TempDir(),
		receiver:  receiver,
	}
	custom := customresource.Follow(c.store, served, webhook.New(nil))
	c.machines = newMachines(t, c.store)
	usage := apiserver.Computed{List: c.machines.podMetrics}
	tokens := authn.NewAccounts(authn.AccountsConfig{State: c.store, Issuer: "https://test"})
	c.api = testcluster.New(t, apiserver.Config{
		Store:  c.store,
		Codec:  codec,
		Tokens: tokens,
		Roles:  controllers.Roles(),
		Computed: map[string]apiserver.Computed{
			"pods.metrics.k8s.io":    usage,
			"pods.metrics.k8s.io/v1": usage.Converted(metrics.ToV1),
		},
	})
	check(tokens.MaintainKeys(t.Context(), c.store))
	c.admin = c.api.As(testcluster.Admin)
	c.machines.api = c.api
	c.machines.events = events.New(c.admin, served, "kubelet", "test", discard)
	c.status = &health.Server{
		Store:        electedStore{c.store, c.machines},
		Nodes:        c.machines,
		Routes:       routefeed.New(c.store, slog.New(slog.DiscardHandler)).Compiled,
		Members:      c.machines.memberList,
		CheckRestore: c.history().CheckRestore,
		Ask:          c.machines.ask,
		Identify:     func(context.Context) (api.User, error) { return testcluster.Admin, nil },
		Authorize:    c.api.Authorize,
		Log:          discard,
	}
	c.start(append(c.controlLoops(tokens),
		daemon.Ready("custom resources", func(ctx context.Context) error { return custom.Run(ctx, discard) }),
		daemon.Ready("events of nodes", c.machines.events.Run),
		daemon.Ready("machines", c.machines.run),
		daemon.Ready("status", c.status.Run),
		daemon.Ready("alerts", c.status.Alerts().Run),
	))
	return c
}

// controlLoops returns what runs on a leader. The transfers of volumes are left out, since they call the nodes.
func (c *testCluster) controlLoops(tokens *authn.Accounts) []daemon.Part {
	ca := must(pki.NewAuthority("test", time.Now()))
	aggregated := aggregation.New(aggregation.Config{
		Store:  c.store,
		Client: webhook.New(nil),
		Report: c.admin.UpdateStatus,
		Leader: func() bool { return true },
		Log:    discard,
	})
	parts := controllers.All(controllers.Config{
		Source:          c.store,
		API:             c.api,
		Tokens:          tokens,
		LastSeen:        c.machines.lastSeen,
		Lag:             func(string) (time.Duration, string, bool) { return 0, "", true },
		Metrics:         aggregated,
		EmptyAggregated: aggregated.Empty,
		Schemas:         c.documents.V3,
		Rewound:         func(*store.Snapshot) uint64 { return 0 },
		Fixtures:        bootstrap.Fixtures(testcluster.Bootstrap(kindTable())),
		CA:              func(*store.Snapshot) (string, error) { return "the certificate", nil },
		Authority:       func(*store.Snapshot) (*pki.Authority, error) { return ca, nil },
		Serving: func(context.Context) []netip.AddrPort {
			return []netip.AddrPort{netip.MustParseAddrPort("192.0.2.1:6443")}
		},
		Host: "test",
		Log:  discard,
	})
	parts = slices.DeleteFunc(parts, func(p daemon.Part) bool { return p.Name == volumetransfer.Identity.Name })
	restores := &restorer.Restorer{Store: c.store, API: c.api, Self: testcluster.Admin, Rewound: func(*store.Snapshot) uint64 { return 0 }}
	parts = append(parts, daemon.Ready("restores", func(ctx context.Context) error {
		return restores.Controller().Run(ctx, c.store, discard)
	}))
	return append(parts, daemon.Ready("aggregated APIs", aggregated.Run))
}

// start runs parts until the test ends.
func (c *testCluster) start(parts []daemon.Part) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(c.Context()))
	done := make(chan error, 1)
	go func() { done <- daemon.Run(ctx, discard, nil, parts...) }()
	c.Cleanup(func() {
		cancel()
		if err := <-done; err != nil {
			c.Error(err)
		}
	})
}

// electedStore confirms reads only while the members have a leader.
type electedStore struct {
	store.Store
	machines *machines
}

func (s electedStore) Snapshot(ctx context.Context, at store.At) (*store.Snapshot, error) {
	if at.Level == store.Linearizable && !s.machines.hasLeader() {
		return nil, errors.New("no leader")
	}
	return s.Store.Snapshot(ctx, at)
}

// pass lets time pass, and waits until the cluster has done what is due.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// kindNamed returns the stored kind with a name, such as Deployment.
func kindNamed(name string) *api.Kind {
	stored := kindTable().Stored()
	return stored[slices.IndexFunc(stored, func(k *api.Kind) bool { return k.Kind == name })]
}

// apply applies manifests on the server, as a GitOps tool does. They need no apiVersion.
func (c *testCluster) apply(manifests ...string) {
	c.Helper()
	for _, manifest := range manifests {
		var fields map[string]any
		var meta metav1.PartialObjectMetadata
		text := []byte(strings.ReplaceAll(manifest, "\t", " "))
		if !json.Valid(text) { // definitions are large, and YAML's parser is slow
			text = must(yaml.YAMLToJSON(text))
		}
		check(errors.Join(json.Unmarshal(text, &fields), json.Unmarshal(text, &meta)))
		kind := kindNamed(meta.Kind)
		fields["apiVersion"] = kind.APIVersion()
		if kind.Namespaced && meta.Namespace == "" {
			meta.Namespace = metav1.NamespaceDefault
		}
		target := api.Target{
			Group:     kind.Group,
			Version:   kind.Version,
			Resource:  kind.Resource,
			Namespace: meta.Namespace,
			Name:      meta.Name,
		}
		options := api.WriteOptions{FieldManager: "tool"}
		_, err := c.api.Patch(c.Context(), testcluster.Admin, target, types.ApplyPatchType, must(json.Marshal(fields)), options)
		if err != nil {
			c.Fatalf("apply %s: %v", manifest, err)
		}
		pass(time.Second)
	}
}

// keyOf returns the key of an object in the namespace default, or without a namespace.
func keyOf(kindName, name string) api.Key {
	kind := kindNamed(kindName)
	key := api.Key{Resource: kind.KeyResource(), Name: name}
	if kind.Namespaced {
		key.Namespace = metav1.NamespaceDefault
	}
	return key
}

func (c *testCluster) delete(kind, name string) {
	c.Helper()
	if err := c.admin.Delete(c.Context(), keyOf(kind, name), metav1.DeleteOptions{}); err != nil {
		c.Fatal(err)
	}
}

// lookup returns an object, which must exist.
func lookup[T api.Object](c *testCluster, kind, name string) T {
	return must(store.Get[T](c.store.Mem().Snapshot(), keyOf(kind, name)))
}

// commit writes to the store without the API server.
func (c *testCluster) commit(change store.Change) {
	must(c.store.Commit(c.Context(), store.Command{Changes: []store.Change{change}}))
}

// problems returns what `wherry status` shows.
func (c *testCluster) problems() []*wherryv1.Problem {
	if !c.machines.anyMemberAnswers() {
		return c.problemsByCommand() // only the command can tell
	}
	return must(c.status.GetStatus(c.Context(), &wherryv1.GetStatusRequest{})).GetProblems()
}

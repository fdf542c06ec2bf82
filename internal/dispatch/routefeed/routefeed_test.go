package routefeed_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/guard"
	"github.com/wherry-project/wherry/internal/dispatch/routefeed"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// member is a store that can be cut off from the other members.
type member struct {
	*store.Local
	t       testing.TB
	feed    *routefeed.Feed
	cutOff  atomic.Bool
	faulty  atomic.Bool // the follower panics
	watches atomic.Int32
	// stalled delays the follower while it is full.
	stalled chan struct{}
}

func newMember(t testing.TB) *member {
	m := &member{Local: store.NewLocal(api.NewCodec(kinds.Table(), 16<<20)), t: t, stalled: make(chan struct{}, 1)}
	m.feed = routefeed.New(m, slog.New(slog.DiscardHandler))
	m.put(&networkingv1.IngressClass{}, `{metadata: {name: wherry}, spec: {controller: wherry.dev/ingress}}`)
	return m
}

func (m *member) Snapshot(ctx context.Context, at store.At) (*store.Snapshot, error) {
	if at.Level != store.Linearizable {
		if m.faulty.Load() {
			panic("a fault in the follower")
		}
		m.stalled <- struct{}{}
		<-m.stalled
	} else if m.cutOff.Load() {
		return nil, apierr.Unavailable("no majority")
	}
	return m.Local.Snapshot(ctx, at)
}

func (m *member) Watch(ctx context.Context, f store.Filter, from uint64) (*store.Watch, error) {
	m.watches.Add(1)
	return m.Local.Watch(ctx, f, from)
}

// put stores an object and returns its revision.
func (m *member) put(obj api.Object, format string, args ...any) uint64 {
	m.t.Helper()
	if err := yaml.UnmarshalStrict(fmt.Appendf(nil, format, args...), obj); err != nil {
		m.t.Fatal(err)
	}
	// With their managed fields, the objects of 1,000 hosts do not fit into the codec's cache.
	obj.SetManagedFields([]metav1.ManagedFieldsEntry{{Manager: obj.GetName(), FieldsV1: metav1.NewFieldsV1(strings.Repeat(" ", 1<<10))}})
	k, _ := m.Mem().Snapshot().Codec().Kinds().Of(obj)
	r, err := k.Record(obj)
	if err != nil {
		m.t.Fatal(err)
	}
	return m.commit(r)
}

func (m *member) commit(r *api.Record) uint64 {
	m.t.Helper()
	revision, err := m.Commit(m.t.Context(), store.Command{Changes: []store.Change{{Op: store.Put, Key: r.Key, Record: r}}})
	if err != nil {
		m.t.Fatal(err)
	}
	return revision
}

func (m *member) ingress(name string, generation int, path string) uint64 {
	return m.put(&networkingv1.Ingress{}, `{metadata: {name: %s, namespace: shop, uid: %[1]s, generation: %d}, spec: {
		ingressClassName: wherry, rules: [{host: %[1]s.test, http: {paths: [{path: %[3]s, pathType: Prefix,
		backend: {service: {name: %[1]s, port: {number: 80}}}}]}}]}}`, name, generation, path)
}

func (m *member) service(name string) uint64 {
	return m.put(&corev1.Service{}, `{metadata: {name: %s, namespace: shop}, spec: {ports: [{port: 80, protocol: TCP}]}}`, name)
}

func (m *member) slice(name, service, address string) uint64 {
	return m.put(&discoveryv1.EndpointSlice{}, `{metadata: {name: %s, namespace: shop, labels: {kubernetes.io/service-name: %s}},
		addressType: IPv4, ports: [{name: "", port: 8080, protocol: TCP}], endpoints: [{addresses: [%s]}]}`, name, service, address)
}

// client reads a feed. The feed's writes block until the test takes the line.
type client struct {
	t      testing.TB
	lines  chan []byte
	ended  chan error
	stop   func()
	config routing.Config
}

func (m *member) connect() *client {
	ctx, cancel := context.WithCancel(m.t.Context())
	var running sync.WaitGroup
	c := &client{t: m.t, lines: make(chan []byte), ended: make(chan error, 1), stop: func() { cancel(); running.Wait() }}
	running.Go(func() {
		c.ended <- m.feed.Serve(ctx, func(line []byte) error {
			select {
			case c.lines <- line:
			case <-ctx.Done():
			}
			return nil
		})
	})
	m.t.Cleanup(c.stop)
	return c
}

func (c *client) apply(line []byte) (u routing.Update) {
	c.t.Helper()
	if err := json.Unmarshal(line, &u); err != nil {
		c.t.Fatalf("%q: %v", line, err)
	}
	c.config = c.config.Apply(u)
	return u
}

// read applies the updates that are waiting, and returns them.
func (c *client) read() (out []routing.Update) {
	c.t.Helper()
	for {
		synctest.Wait()
		select {
		case line := <-c.lines:
			out = append(out, c.apply(line))
		default:
			return out
		}
	}
}

// expect checks that exactly one update is waiting.
func (c *client) expect(what string, revision uint64, hosts, backends int) {
	c.t.Helper()
	if u := c.read(); len(u) != 1 || u[0].Revision != revision || len(u[0].Hosts) != hosts || len(u[0].Backends) != backends {
		c.t.Errorf("%s: got %+v, want revision %d with %d hosts and %d backends", what, u, revision, hosts, backends)
	}
}

func TestExternalAuthFollowsNetworksAndPolicies(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		m := newMember(t)
		m.service("a")
		m.put(&corev1.Service{}, `{metadata: {name: sso, namespace: auth}, spec: {clusterIPs: [10.96.0.9]}}`)
		m.put(&networkingv1.Ingress{}, `{metadata: {name: a, namespace: shop,
			annotations: {nginx.ingress.kubernetes.io/auth-url: "http://sso.auth/<"}},
			spec: {defaultBackend: {service: {name: a, port: {number: 80}}}}}`)
		c := m.connect()
		if line := <-c.lines; !c.apply(line).Full || !bytes.Contains(line, []byte("<")) {
			t.Errorf("the first line is %s", line)
		}
		for i, o := range []struct {
			api.Object
			text string
		}{
			{&networkingv1.ServiceCIDR{}, `{metadata: {name: kubernetes}, spec: {cidrs: [10.96.0.0/16]}}`},
			{&corev1.Node{}, `{metadata: {name: one}, spec: {podCIDRs: [10.244.0.0/24]}}`},
			{&corev1.Node{}, `{metadata: {name: one}, spec: {podCIDRs: [10.244.0.0/24, "fd00::/64"]}}`},
		} {
			c.expect(o.text, m.put(o.Object, "%s", o.text), 0, 0)
			if got := c.config.Options.ClusterNetworks; len(got) != i+1 {
				t.Errorf("%s: the networks are %v", o.text, got)
			}
		}
		c.expect("a policy", m.put(&networkingv1.NetworkPolicy{}, `{metadata: {name: p, namespace: auth}}`), 1, 0)
		if c.config.Hosts[routing.AnyHost].Default.Unavailable == "" {
			t.Error("the route is available")
		}
	})
}

func TestPanicEndsOnlyTheFeed(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		m := newMember(t)
		c := m.connect()
		c.read()
		m.faulty.Store(true)
		m.service("a")
		if err := <-c.ended; !errors.Is(err, guard.ErrPanic) {
			t.Errorf("the feed ended with %v, want %v", err, guard.ErrPanic)
		}
	})
}

func TestChanges(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		m := newMember(t)
		m.service("a")
		m.ingress("a", 1, "/")
		m.service("b")
		first := m.ingress("b", 1, "/")
		c := m.connect()
		if u := c.read(); len(u) != 1 || !u[0].Full || u[0].Revision != first || len(u[0].Hosts) != 2 {
			t.Fatalf("the first updates are %+v", u)
		}
		c.expect("a route", m.ingress("a", 2, "/new"), 1, 0)
		c.expect("a backend's slice", m.slice("one", "a", "10.244.0.5"), 0, 1)
		if got := fmt.Sprint(c.config.Backends["shop/a:80"].Endpoints); got != "[10.244.0.5:8080]" {
			t.Errorf("the backend is %s", got)
		}
		c.expect("the slice goes to another Service", m.slice("one", "other", "10.244.0.5"), 0, 1)
		c.expect("a slice of no backend", m.slice("two", "other", "10.244.0.6"), 0, 0)

		m.service("other")
		m.put(&corev1.Secret{}, `{metadata: {name: other, namespace: shop}}`)
		m.ingress("a", 2, "/new") // as a write of the status
		if u := c.read(); len(u) > 0 {
			t.Errorf("objects that no route uses have caused %+v", u)
		}
		m.put(&corev1.ConfigMap{}, `{metadata: {name: wherry, namespace: kube-system}, data: {ingress: "false"}}`)
		c.read()
		if len(c.config.Hosts) > 0 {
			t.Errorf("the ingress is off, but has the hosts %v", c.config.Hosts)
		}
		time.Sleep(routing.FeedKeepAlive * time.Second)
		if line := <-c.lines; string(line) != "\n" {
			t.Errorf("an idle feed sends %q", line)
		}
	})
}

// TestClients checks that clients share a watch, that a slow client delays nobody and skips states, and that a new client gets the
// current state even if the watch is late.
func TestClients(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		m := newMember(t)
		m.service("a")
		m.ingress("a", 1, "/")
		slow, fast := m.connect(), m.connect()
		fast.read()
		var last uint64
		for i := range 5 {
			last = m.ingress("a", 2+i, fmt.Sprint("/", i))
			fast.expect("the fast client", last, 1, 0)
		}
		if u := slow.read(); len(u) != 2 || u[1].Revision != last || slow.config.Hosts["a.test"].Routes[0].Path != "/4" {
			t.Errorf("the slow client got %+v", u)
		}
		m.stalled <- struct{}{}
		last = m.ingress("a", 9, "/late")
		late := m.connect()
		late.expect("a new client", last, 1, 1)
		<-m.stalled
		for _, c := range []*client{slow, fast, late} {
			c.stop()
		}
		before := m.watches.Load()
		m.connect().read()
		if after := m.watches.Load(); before != 1 || after != 2 {
			t.Errorf("%d watches for three clients, and %d more after all had left", before, after-before)
		}
	})
}

// TestFailures checks that a member that cannot know the routes sends its clients away, and serves again when it can.
func TestFailures(t *testing.T) {
	for name, fail := range map[string]func(*member) (repair func()){
		"cut off": func(m *member) func() {
			m.cutOff.Store(true)
			return func() { m.cutOff.Store(false) }
		},
		"unreadable object": func(m *member) func() {
			m.commit(&api.Record{Key: api.Key{Resource: "services", Namespace: "shop", Name: "a"}, Bytes: []byte{0xff}})
			return func() { m.service("a") }
		},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				m := newMember(t)
				m.ingress("a", 1, "/")
				c := m.connect()
				c.read()
				time.Sleep(time.Second)
				m.ingress("a", 2, "/new") // the next empty line is due after the member's check
				c.read()
				repair := fail(m)
				time.Sleep(routing.FeedKeepAlive*time.Second - time.Millisecond)
				for _, c := range []*client{c, m.connect()} {
					if u := c.read(); len(u) > 0 || len(c.ended) == 0 {
						t.Fatalf("the feed goes on with %+v", u)
					}
					if err := <-c.ended; err == nil || errors.Is(err, context.Canceled) {
						t.Errorf("the feed ends with %v", err)
					}
				}
				repair()
				if u := m.connect().read(); len(u) != 1 {
					t.Errorf("after the repair: %+v", u)
				}
			})
		})
	}
}

// BenchmarkChange measures the time from the commit of a route until a client has it, with 1,000 hosts and Services.
func BenchmarkChange(b *testing.B) {
	m := newMember(b)
	for i := range 1000 {
		name := fmt.Sprint("app", i)
		m.service(name)
		m.slice(name, name, "10.244.0.5")
		m.ingress(name, 1, "/")
	}
	c := m.connect()
	c.apply(<-c.lines)
	for i := 2; b.Loop(); i++ {
		m.ingress("app0", i, fmt.Sprint("/", i))
		c.apply(<-c.lines)
	}
}

func TestCompiledIsTheResultOfItsSnapshot(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		m := newMember(t)
		hostIn := func(snap *store.Snapshot) *routing.Host {
			t.Helper()
			result, err := m.feed.Compiled(snap)
			if err != nil {
				t.Fatal(err)
			}
			return result.Config.Hosts["a.test"]
		}
		m.ingress("a", 1, "/old")
		old := m.Mem().Snapshot()
		m.cutOff.Store(true)
		if h := hostIn(old); h.Routes[0].Path != "/old" || m.watches.Load() != 0 {
			t.Errorf("without clients and a majority: got %+v and %d watches, want /old and none", h.Routes[0], m.watches.Load())
		}
		m.cutOff.Store(false)

		m.connect().read()
		shared := hostIn(old)
		m.service("unrelated")
		if hostIn(m.Mem().Snapshot()) != shared {
			t.Error("the routes were compiled again, although the feed has them")
		}
		synctest.Wait()

		m.stalled <- struct{}{}
		m.ingress("a", 2, "/new")
		if got := hostIn(m.Mem().Snapshot()).Routes[0].Path; got != "/new" {
			t.Errorf("while the follower lags: got %s, want /new", got)
		}
		<-m.stalled
		if got := hostIn(old).Routes[0].Path; got != "/old" {
			t.Errorf("for an older snapshot: got %s, want /old", got)
		}
	})
}

package netsync

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/network/replicalink"
	"github.com/wherry-project/wherry/internal/node/nodelink"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// fakeLink describes what was applied last.
type fakeLink struct {
	ReplicaLink
	mu      sync.Mutex
	applied string
	err     error
	key     string
	flush   func() // set while the rules are watched
}

func (l *fakeLink) Apply(_ context.Context, volumes []replicalink.Volume, nodes replicalink.Nodes) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err := l.err; err != nil {
		l.err = nil
		return err
	}
	l.applied = fmt.Sprint(volumes, nodes.Others)
	l.key = fmt.Sprint(len(volumes) > 0)
	return nil
}

func (l *fakeLink) Key() (string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.key, nil
}

func (l *fakeLink) Watch(ctx context.Context, changed func()) error {
	l.change(func() { l.flush = changed })
	<-ctx.Done()
	return nil
}

func (l *fakeLink) change(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

func (l *fakeLink) want(t *testing.T, when, want string) {
	t.Helper()
	synctest.Wait()
	l.change(func() {
		if l.applied != want {
			t.Errorf("%s: applied %q, want %q", when, l.applied, want)
		}
		l.applied = ""
	})
}

func TestReplicaLink(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		link := &fakeLink{}
		status := wake.New()
		s := New(Config{Node: "n1", Replicas: link, StatusChanged: status, Log: slog.New(slog.DiscardHandler)})
		go s.syncNetwork(t.Context())
		announce := func(key string) {
			n := object[corev1.Node](t, `{metadata: {name: n2}, status: {addresses: [{type: InternalIP, address: 10.0.0.2}]}}`)
			n.Annotations = map[string]string{claims.ReplicaKey: key}
			s.Apply(nodelink.Update{Revision: 1, Put: []api.Object{n, object[corev1.Node](t, `{metadata: {name: n3}}`)}}, unchanged)
		}
		time.Sleep(time.Hour)
		link.want(t, "before the first call", "")
		link.change(func() {
			if link.flush != nil {
				t.Error("the rules are watched without a volume")
			}
		})

		if err := s.SetReplicas(t.Context(), []replicalink.Volume{{Port: 1, Peer: "n2"}}); !errors.Is(err, errNoAssignment) {
			t.Errorf("SetReplicas without an assignment: %v", err)
		}
		link.want(t, "without an assignment", "")
		announce("old")
		link.want(t, "with an assignment", "[{1 n2 0}] map[n2:{[10.0.0.2] old}]")
		if len(status) == 0 {
			t.Error("the new key is not reported")
		}

		const current = "[{1 n2 0}] map[n2:{[10.0.0.2] new}]"
		announce("new")
		link.want(t, "after the peer's reboot", current)
		link.change(func() { link.flush() })
		link.want(t, "after a flush", current)
		time.Sleep(repairEvery)
		link.want(t, "after some time", current)

		link.change(func() { link.err = errors.New("refused") })
		if err := s.SetReplicas(t.Context(), nil); err == nil {
			t.Error("SetReplicas has hidden an error")
		}
		link.want(t, "after a failed removal", "[] map[]")
		time.Sleep(time.Hour)
		link.want(t, "after the last volume", "")
	})
}

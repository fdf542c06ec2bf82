package node

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/network/svcproxy"
	"github.com/wherry-project/wherry/internal/node/checkpoint"
	"github.com/wherry-project/wherry/internal/node/netsync"
	"github.com/wherry-project/wherry/internal/runtime/fakeruntime"
	"github.com/wherry-project/wherry/internal/runtime/images"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumes/local"
)

func tokenFileAt(t *testing.T, path string) *checkpoint.Store {
	t.Helper()
	s, err := checkpoint.Open(path, []byte("key"))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestTokensAreReplacedInTime(t *testing.T) {
	now := time.Date(2026, 1, 2, 3, 4, 5, 0, time.UTC)
	asked := 0
	down := false
	ask := func(_ context.Context, namespace, account string, want *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error) {
		if down {
			return nil, errors.New("no member responds")
		}
		if ref := want.Spec.BoundObjectRef; namespace != "ns" || account != "app" || ref == nil || ref.UID != "u1" {
			t.Errorf("asked for %s/%s %+v", namespace, account, want.Spec)
		}
		asked++
		life := time.Duration(*want.Spec.ExpirationSeconds) * time.Second
		return &authenticationv1.TokenRequest{Status: authenticationv1.TokenRequestStatus{
			Token: fmt.Sprintf("%s#%d", want.Spec.Audiences, asked), ExpirationTimestamp: metav1.Time{Time: now.Add(life)},
		}}, nil
	}
	path := filepath.Join(t.TempDir(), "tokens")
	s := newTokens(ask, tokenFileAt(t, path))
	s.now = func() time.Time { return now }
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "p", UID: "u1"},
		Spec: corev1.PodSpec{ServiceAccountName: "app"}}
	hour := int64(3600)
	year := int64(365 * 24 * 3600)
	want := func(s *tokens, seconds int64, audience, token string) {
		t.Helper()
		got, err := s.get(t.Context(), pod, &corev1.ServiceAccountTokenProjection{Audience: audience, ExpirationSeconds: &seconds})
		if err != nil || got != token {
			t.Errorf("token %q, %v; want %q", got, err, token)
		}
	}
	due := func(n int) {
		t.Helper()
		if got := s.due(); len(got) != n {
			t.Errorf("due %v, want %d", got, n)
		}
	}
	down = true
	if _, err := s.get(t.Context(), pod, &corev1.ServiceAccountTokenProjection{ExpirationSeconds: &hour}); err == nil {
		t.Error("get returned a token although the request failed")
	}
	down = false
	want(s, hour, "", "[]#1")
	want(s, hour, "", "[]#1")
	want(s, year, "vault", "[vault]#2")
	due(0)
	now = now.Add(48*time.Minute + time.Second) // 80 % of an hour
	due(1)
	down = true
	want(s, hour, "", "[]#1") // the old token stays in use
	due(0)
	now = now.Add(tokenRetryDelay)
	down = false
	want(s, hour, "", "[]#3")
	now = now.Add(24 * time.Hour)
	want(s, year, "vault", "[vault]#4")

	// The next noded has the tokens, even without the control plane.
	if err := s.store(); err != nil {
		t.Fatal(err)
	}
	next := newTokens(ask, tokenFileAt(t, path))
	next.now = s.now
	if err := next.load(); err != nil {
		t.Fatal(err)
	}
	down = true
	want(next, hour, "", "[]#3")
	want(next, year, "vault", "[vault]#4")
	next.prune(func(string) bool { return false })
	if got := next.due(); len(got) > 0 || len(next.held) > 0 {
		t.Errorf("for a deleted pod, %v are due and %d tokens are stored", got, len(next.held))
	}
}

func TestTokensOfAPodAreLimited(t *testing.T) {
	s := newTokens(func(context.Context, string, string, *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error) {
		return &authenticationv1.TokenRequest{Status: authenticationv1.TokenRequestStatus{Token: "token"}}, nil
	}, nil)
	expect := func(pod types.UID, audience string, wantsToken bool) {
		t.Helper()
		_, err := s.get(t.Context(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: pod}},
			&corev1.ServiceAccountTokenProjection{Audience: audience})
		if (err == nil) != wantsToken {
			t.Errorf("pod %s, audience %.10s: got %v, want a token: %t", pod, audience, err, wantsToken)
		}
	}
	expect("a", strings.Repeat("x", maxAudience+1), false)
	for i := range maxPodTokens {
		expect("a", fmt.Sprint(i), true)
	}
	expect("a", "another", false)
	expect("a", "0", true)
	expect("b", "another", true)
}

// After a boot, pods wait for the pod network before they get a worker. They keep their previous
// tokens.
func TestWaitingPodsKeepTheirTokens(t *testing.T) {
	n := New(Config{}, Parts{Log: slog.New(slog.DiscardHandler)})
	waits := tokenName{Pod: "waits"}
	gone := tokenName{Pod: "gone"}
	later := time.Now().Add(time.Hour)
	n.tokens.held[waits] = heldToken{tokenName: waits, Token: "a", Refresh: later}
	n.tokens.held[gone] = heldToken{tokenName: gone, Token: "b", Refresh: later}
	n.tokens.prune(n.pods.mayHave)
	if len(n.tokens.held) != 2 {
		t.Errorf("before the control plane has said which pods there are: %d tokens, want 2", len(n.tokens.held))
	}
	n.pods.pods["waits"] = &corev1.Pod{}
	n.pods.synced = true
	n.tokens.prune(n.pods.mayHave)
	if _, ok := n.tokens.held[waits]; !ok || len(n.tokens.held) != 1 {
		t.Errorf("held %v, want the token of the pod that waits", n.tokens.held)
	}
}

// quietNetwork, quietProxy and quietPolicies never report a change.
type (
	quietNetwork  struct{ netsync.Network }
	quietProxy    struct{ netsync.Proxy }
	quietPolicies struct{ netsync.Policies }
	idleAnnouncer struct{ netsync.Announcer }
)

func (quietNetwork) Watch(ctx context.Context, _ func()) error   { <-ctx.Done(); return nil }
func (quietNetwork) List(context.Context) ([]network.Pod, error) { return nil, nil }
func (idleAnnouncer) Run(ctx context.Context)                    { <-ctx.Done() }
func (quietPolicies) Watch(ctx context.Context, _ func()) error  { <-ctx.Done(); return nil }
func (quietProxy) Watch(ctx context.Context, _ func()) error     { <-ctx.Done(); return nil }
func (quietProxy) Addresses() []svcproxy.Address                 { return nil }
func (quietProxy) PortsInUse() []svcproxy.PortInUse              { return nil }

// A worker may fetch a token until noded has ended; the next noded must have that token.
func TestLastTokensAreSaved(t *testing.T) {
	dir := t.TempDir()
	ask := func(context.Context, string, string, *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error) {
		return &authenticationv1.TokenRequest{Status: authenticationv1.TokenRequestStatus{Token: "last"}}, nil
	}
	faketime.Test(t, func(t *testing.T) {
		imgs, err := images.Open(images.Config{Dir: filepath.Join(dir, "images")})
		if err != nil {
			t.Fatal(err)
		}
		own, err := local.Open(local.Options{Dir: filepath.Join(dir, "persistent")})
		if err != nil {
			t.Fatal(err)
		}
		rt := fakeruntime.NewHost(nil).Open()
		n := New(Config{Name: "n1", Members: []string{"c1:7443"}, DataDir: dir}, Parts{
			Local: own, Runtime: rt, Network: quietNetwork{}, Proxy: quietProxy{},
			Policies: quietPolicies{}, Announce: idleAnnouncer{}, Images: imgs,
			Devices:    devicesAt(t, dir),
			Checkpoint: tokenFileAt(t, filepath.Join(dir, "checkpoint")), Tokens: tokenFileAt(t, filepath.Join(dir, "tokens")),
			Log:  slog.New(slog.DiscardHandler),
			Dial: func(string) (*grpc.ClientConn, error) { return nil, errors.New("no network") },
		})
		n.tokens.ask = ask
		ctx, cancel := context.WithCancel(t.Context())
		n.pods.group.Go(func() { // a slow worker
			<-ctx.Done()
			time.Sleep(time.Second)
			if _, err := n.tokens.get(t.Context(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{UID: "u1"}},
				&corev1.ServiceAccountTokenProjection{}); err != nil {
				t.Error(err)
			}
		})
		if err := errors.Join(n.Run(ctx, cancel), rt.Close(), imgs.Close()); err != nil {
			t.Error(err)
		}
	})
	next := newTokens(ask, tokenFileAt(t, filepath.Join(dir, "tokens")))
	if err := next.load(); err != nil || len(next.held) != 1 {
		t.Errorf("the next noded has %v, %v", next.held, err)
	}
}

// TestTokensFollowTheKey: a token is replaced as soon as another key signs tokens.
func TestTokensFollowTheKey(t *testing.T) {
	key := "k1"
	token := func(key string) string {
		return base64.RawURLEncoding.EncodeToString([]byte(`{"alg":"ES256","kid":"`+key+`"}`)) + ".claims.signature"
	}
	s := newTokens(func(context.Context, string, string, *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error) {
		return &authenticationv1.TokenRequest{Status: authenticationv1.TokenRequestStatus{
			Token: token(key), ExpirationTimestamp: metav1.Time{Time: time.Now().Add(time.Hour)},
		}}, nil
	}, nil)
	pod := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "p", UID: "u1"}}
	for _, next := range []string{"k1", "k2"} {
		if got, err := s.get(t.Context(), pod, &corev1.ServiceAccountTokenProjection{}); err != nil || got != token(key) {
			t.Errorf("token %q, %v", got, err)
		}
		s.signedBy(next)
		due := s.due()
		if (len(due) == 1) != (next != key) {
			t.Errorf("with the key %s, due are %v", next, due)
		}
		key = next
	}
	if got, err := s.get(t.Context(), pod, &corev1.ServiceAccountTokenProjection{}); err != nil || got != token("k2") {
		t.Errorf("token %q, %v", got, err)
	}
}

func TestTokenOfAWrongClockIsReplaced(t *testing.T) {
	right := time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)
	ahead := right.AddDate(1, 0, 0)
	for name, now := range map[string]time.Time{"both clocks were ahead": ahead, "the member's clock was ahead": right} {
		s := newTokens(func(context.Context, string, string, *authenticationv1.TokenRequest) (*authenticationv1.TokenRequest, error) {
			return &authenticationv1.TokenRequest{Status: authenticationv1.TokenRequestStatus{
				Token: "t", ExpirationTimestamp: metav1.Time{Time: ahead.Add(time.Hour)},
			}}, nil
		}, nil)
		s.now = func() time.Time { return now }
		if _, err := s.get(t.Context(), &corev1.Pod{}, &corev1.ServiceAccountTokenProjection{}); err != nil {
			t.Fatal(err)
		}
		now = right.Add(tokenSkew)
		if len(s.due()) != 1 {
			t.Errorf("%s: the token stays", name)
		}
	}
}

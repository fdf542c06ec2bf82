package kubelethttp

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testkit"
)

func pair(t *testing.T, ca *pki.Authority, r pki.Request) tls.Certificate {
	t.Helper()
	key, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	der, err := ca.Sign(key.Public(), r, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}
}

func TestWhoMayWhat(t *testing.T) {
	testkit.Leaks(t)
	now := time.Now()
	ca, err := pki.NewAuthority("test", now)
	if err != nil {
		t.Fatal(err)
	}
	other, err := pki.NewAuthority("other", now)
	if err != nil {
		t.Fatal(err)
	}
	ill := false
	removed := map[string]bool{}
	api := &reviewer{verifier: pki.NewVerifier(ca.Certificate(), func(p pki.Peer) error {
		if removed[p.User] {
			return pki.ErrPinned
		}
		return nil
	}, time.Now)}
	cfg := Config{
		Node: "n1", Reviewer: api,
		TLS: &tls.Config{MinVersion: tls.VersionTLS12, ClientAuth: tls.RequestClientCert,
			Certificates: []tls.Certificate{pair(t, ca, pki.NodeRequest("n1", []string{"n1"}, nil))}},
		Healthy: func() error {
			if ill {
				return errors.New("the pod network is not set up")
			}
			return nil
		},
		Metrics: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "a_metric 1") }),
		Pods: func() []*corev1.Pod {
			return []*corev1.Pod{{ObjectMeta: metav1.ObjectMeta{Namespace: "b", Name: "x"}},
				{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: "y"}}}
		},
		Running: func(context.Context) ([]*corev1.Pod, error) {
			return []*corev1.Pod{{ObjectMeta: metav1.ObjectMeta{Name: "runs"}}}, nil
		},
		Settings: func() (map[string]any, error) { return map[string]any{"maxPods": 7}, nil },
		Usage:    someUsage{}, Probes: http.NotFoundHandler(),
		Log: slog.New(slog.DiscardHandler),
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- serve(ctx, cfg, l) }()
	defer func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}()
	user := pki.Request{User: "jane", Life: time.Hour}
	clients := map[string][]tls.Certificate{
		"nobody": nil, "admin": {pair(t, ca, pki.AdminRequest())}, "member": {pair(t, ca, pki.MemberRequest("c1", nil, []netip.Addr{}))},
		"node": {pair(t, ca, pki.NodeRequest("n2", nil, nil))}, "user": {pair(t, ca, user)},
		"another CA": {pair(t, other, pki.AdminRequest())},
	}
	get := func(who, path string) (int, string) {
		t.Helper()
		tr := &http.Transport{TLSClientConfig: &tls.Config{InsecureSkipVerify: true, Certificates: clients[who]}}
		defer tr.CloseIdleConnections()
		r, err := (&http.Client{Transport: tr}).Get("https://" + l.Addr().String() + path)
		if err != nil {
			t.Fatal(err)
		}
		defer r.Body.Close()
		b, err := io.ReadAll(r.Body)
		if err != nil {
			t.Fatal(err)
		}
		return r.StatusCode, string(b)
	}
	for who := range clients {
		for path, want := range map[string]string{"/healthz": "ok", "/metrics": "a_metric 1", "/pods": `"kind":"PodList"`,
			"/runningpods": `"name":"runs"`, "/runningpods/": `"name":"runs"`, "/configz": `{"kubeletconfig":{"maxPods":7}}`,
			"/stats/summary?only_cpu_and_memory=true": `"nodeName":"less"`, "/metrics/cadvisor": `"code":500`,
			"/stats/summary": `"nodeName":"n1"`, "/metrics/resource": "node_cpu_usage_seconds_total 0", "/exec/x": `"code":404`} {
			code, text := get(who, path)
			switch who {
			case "admin", "member":
				if !strings.Contains(text, want) {
					t.Errorf("%s, %s: %d %s", who, path, code, text)
				}
			case "node", "user":
				if code != 403 || !strings.Contains(text, `"reason":"Forbidden"`) {
					t.Errorf("%s, %s: %d %s", who, path, code, text)
				}
			default:
				if code != 401 || !strings.Contains(text, `"reason":"Unauthorized"`) {
					t.Errorf("%s, %s: %d %s", who, path, code, text)
				}
			}
		}
	}
	removed["system:wherry:member:c1"] = true
	if code, text := get("member", "/pods"); code != 401 {
		t.Errorf("a removed member, at once: %d %s", code, text)
	}
	_, text := get("admin", "/pods")
	var list corev1.PodList
	if err := json.Unmarshal([]byte(text), &list); err != nil || len(list.Items) != 2 || list.Items[0].Name != "y" {
		t.Errorf("pods %s, %v", text, err)
	}
	ill = true
	if code, text := get("admin", "/healthz"); code != 500 || !strings.Contains(text, "pod network") {
		t.Errorf("ill: %d %s", code, text)
	}
}

func TestPortInUse(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	err = Run(t.Context(), Config{Address: l.Addr().String(), Log: slog.New(slog.DiscardHandler)}, func() { t.Error("ready") })
	if err == nil || !strings.Contains(err.Error(), l.Addr().String()) {
		t.Errorf("ended with %v", err)
	}
}

// someUsage stands for a usage.Meter.
type someUsage struct{}

func (someUsage) Summary(_ context.Context, all bool) (*statsapi.Summary, error) {
	name := "less"
	if all {
		name = "n1"
	}
	return &statsapi.Summary{Node: statsapi.NodeStats{NodeName: name}}, nil
}

func (someUsage) Resource(_ context.Context, w io.Writer) error {
	_, err := io.WriteString(w, "node_cpu_usage_seconds_total 0\n")
	return err
}

func (someUsage) Cadvisor(context.Context, io.Writer) error { return errors.New("no cgroups") }

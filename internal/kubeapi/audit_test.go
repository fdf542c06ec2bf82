package kubeapi_test

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/kubeapi"
	"github.com/wherry-project/wherry/internal/testkit"
)

// auditLog is an in-memory audit log.
type auditLog struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (k *auditLog) Write(p []byte) (int, error) {
	k.mu.Lock()
	defer k.mu.Unlock()
	return k.b.Write(p)
}

func (k *auditLog) Close() error { return nil }

// has waits for an event that contains all the texts: the client may get its
// response before the event is written.
func (k *auditLog) has(t *testing.T, texts ...string) {
	t.Helper()
	testkit.Eventually(t, time.Minute, func() error {
		k.mu.Lock()
		defer k.mu.Unlock()
	lines:
		for line := range strings.Lines(k.b.String()) {
			var e map[string]any
			if err := json.Unmarshal([]byte(line), &e); err != nil {
				return err
			}
			for _, want := range texts {
				if !strings.Contains(line, want) {
					continue lines
				}
			}
			return nil
		}
		return &missing{texts, k.b.String()}
	})
}

type missing struct {
	texts []string
	all   string
}

func (m *missing) Error() string {
	return "no event with " + strings.Join(m.texts, " ") + " in\n" + m.all
}

// TestAudit checks that every request, even if refused, is recorded with its
// user, its object and its result.
func TestAudit(t *testing.T) {
	log := &auditLog{}
	policy := auditPolicy(t, `
- {level: None, verbs: [delete]}
- {level: RequestResponse, resources: [{resources: [configmaps]}]}
- {level: Metadata}`)
	c := start(t, options{config: func(cfg *kubeapi.Config) {
		cfg.Audit = audit.New(log, policy, slog.New(slog.DiscardHandler))
	}})
	client := c.client(t, nil)
	maps := client.CoreV1().ConfigMaps("demo")
	if _, err := maps.Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "m"},
		Data: map[string]string{"k": "in the map"}}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	log.has(t, `"stage":"RequestReceived"`, `"verb":"create"`, `"resource":"configmaps"`, `"username":"kubernetes-admin"`,
		`"sourceIPs":["127.0.0.1"]`)
	log.has(t, `"stage":"ResponseComplete"`, `"verb":"create"`, `"code":201`, `"requestObject":{`, `"responseObject":{`, "in the map",
		`"authorization.k8s.io/decision":"allow"`)
	if _, err := maps.List(t.Context(), metav1.ListOptions{}); err != nil {
		t.Fatal(err)
	}
	log.has(t, `"verb":"list"`, `"ConfigMapList"`, `"code":200`)
	if _, err := maps.Patch(t.Context(), "m", "application/merge-patch+json", []byte(`{"data":{"k":"patched"}}`),
		metav1.PatchOptions{}); err != nil {
		t.Fatal(err)
	}
	log.has(t, `"verb":"patch"`, `"requestObject":{"data":{"k":"patched"}}`)
	if _, err := maps.Get(t.Context(), "none", metav1.GetOptions{}); err == nil {
		t.Fatal("get of a missing object succeeded")
	}
	log.has(t, `"verb":"get"`, `"name":"none"`, `"code":404`, `"reason":"NotFound"`)
	if client.CoreV1().RESTClient().Get().Resource("pods").Param("timeout", "x").Do(t.Context()).Error() == nil {
		t.Fatal("a request with an invalid timeout succeeded")
	}
	log.has(t, `timeout=x`, `"username":"kubernetes-admin"`, `"code":400`)
	if _, err := client.CoreV1().Secrets("demo").Create(t.Context(),
		&corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: "s"}, StringData: map[string]string{"k": "hush"}},
		metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	log.has(t, `"resource":"secrets"`, `"stage":"ResponseComplete"`, `"level":"Metadata"`)
	ctx, cancel := context.WithCancel(t.Context())
	w, err := maps.Watch(ctx, metav1.ListOptions{})
	if err != nil {
		t.Fatal(err)
	}
	log.has(t, `"verb":"watch"`, `"stage":"ResponseStarted"`)
	w.Stop()
	cancel()
	log.has(t, `"verb":"watch"`, `"stage":"ResponseComplete"`)
	if err := maps.Delete(t.Context(), "m", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, c.url+"/api/v1/nodes?limit=7", nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer wrong")
	req.Header.Set("Audit-ID", "my-own-id")
	resp, err := c.http(t).Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if id := resp.Header.Get("Audit-ID"); resp.StatusCode != http.StatusUnauthorized || id != "my-own-id" {
		t.Errorf("%s, audit id %q", resp.Status, id)
	}
	log.has(t, `"auditID":"my-own-id"`, `"requestURI":"/api/v1/nodes?limit=7"`, `"code":401`, `"user":{}`)
	log.mu.Lock()
	defer log.mu.Unlock()
	if all := log.b.String(); strings.Contains(all, "hush") || strings.Contains(all, `"verb":"delete"`) {
		t.Errorf("the log contains requests that the policy excludes:\n%s", all)
	}
}

// auditPolicy returns the policy with a YAML list of rules.
func auditPolicy(t *testing.T, rules string) *audit.Policy {
	t.Helper()
	p, err := audit.ParsePolicy([]byte("apiVersion: audit.k8s.io/v1\nkind: Policy\nrules:" + rules))
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func TestRequestsWithoutARoleLeaveSmallEvents(t *testing.T) {
	log := &auditLog{}
	c := start(t, options{config: func(cfg *kubeapi.Config) {
		cfg.Audit = audit.New(log, audit.AllMetadata(), slog.New(slog.DiscardHandler))
		cfg.HasRole = func(api.User) bool { return false }
	}})
	client := c.client(t, nil).CoreV1().RESTClient()
	long := strings.Repeat("x", 15_000)
	for _, r := range []struct{ mark, method, uri string }{
		{"first", "GET", "/api/v1/first?a=" + long},
		{"second", "GET", "/api/v1/namespaces/second/pods/" + long},
		{"third", long, "/third"},
	} {
		if err := client.Verb(r.method).RequestURI(r.uri).Do(t.Context()).Error(); err == nil {
			t.Errorf("the %s request has succeeded", r.mark)
		}
		log.has(t, r.mark, `"stage":"ResponseComplete"`)
	}
	log.mu.Lock()
	defer log.mu.Unlock()
	for line := range strings.Lines(log.b.String()) {
		if len(line) > 6000 {
			t.Errorf("an event has %d bytes, want at most 6000: %.300s", len(line), line)
		}
	}
}

func TestAuditOfPathsBelowASubresource(t *testing.T) {
	log := &auditLog{}
	c := start(t, options{config: func(cfg *kubeapi.Config) {
		cfg.Audit = audit.New(log, audit.AllMetadata(), slog.New(slog.DiscardHandler))
	}})
	c.do(t, "PUT", "/apis/wardle.example.com/v1/namespaces/demo/flunders/a/port/80", "")
	log.has(t, `"verb":"update"`, `"resource":"flunders"`, `"namespace":"demo"`, `"name":"a"`, `"subresource":"port"`)
}

package ui

import (
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// content returns the lines of a page's main element that are not blank.
func content(page string) []string {
	_, page, _ = strings.Cut(page, `<main id="main">`)
	page, _, _ = strings.Cut(page, "</main>")
	var lines []string
	for line := range strings.Lines(page) {
		line = strings.TrimSpace(line)
		if line != "" {
			lines = append(lines, line)
		}
	}
	return lines
}

// TestPages compares each page with its file in testdata, which it rewrites if $WHERRY_UPDATE is set.
// The end-to-end tests show the pages of a real cluster in a browser.
func TestPages(t *testing.T) {
	tests := []struct{ name, path string }{
		{"overview", ""},
		{"namespace", "Namespace/shop"},
		{"node", "Node/n1"},
		{"deployment", "Deployment/shop/web"},
		{"statefulset", "StatefulSet/shop/db"},
		{"cronjob", "CronJob/shop/nightly"},
		{"pod", "Pod/shop/debug"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *fakeCluster) {
				code, page := c.get(tt.path)
				if code != http.StatusOK || strings.Contains(page, "SECRET") || strings.Contains(page, "<script>") {
					c.t.Fatalf("GET %q: status %d, want 200 without secrets and scripts:\n%s", tt.path, code, page)
				}
				got := strings.Join(content(page), "\n") + "\n"
				file := "testdata/" + tt.name + ".html"
				if os.Getenv("WHERRY_UPDATE") != "" {
					if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
						c.t.Fatal(err)
					}
				}
				want, err := os.ReadFile(file)
				if err != nil {
					c.t.Fatal(err)
				}
				if diff := cmp.Diff(string(want), got); diff != "" {
					c.t.Errorf("GET %q (-want +got):\n%s", tt.path, diff)
				}
			})
		})
	}
}

func TestPageContents(t *testing.T) {
	const note = `class="note"`
	tests := []struct {
		name     string
		prepare  func(*fakeCluster)
		path     string
		wantCode int
		want     string
		unwanted string
	}{
		{name: "a missing workload", path: "Job/shop/gone", wantCode: 404, want: "gone does not exist"},
		{name: "a kind without a page", path: "Secret/shop/web", wantCode: 404, want: "web does not exist"},
		{name: "foreign restore points", path: "Namespace/foreign", wantCode: 404, want: "you may not read it"},
		{name: "unknown restore points", path: "Namespace/failing", wantCode: 200, want: note, unwanted: "No restore points"},
		{name: "a member is no node", path: "Node/c2", wantCode: 404, want: "c2 does not exist"},
		{
			name:     "the chosen log",
			path:     "Deployment/shop/web?pod=web-2-a&container=setup",
			wantCode: 200,
			want:     `data-source="/logs/shop/web-2-a/setup"`,
		},
		{
			name:     "the log of a pod that is gone",
			path:     "Deployment/shop/web?pod=gone&container=gone",
			wantCode: 200,
			want:     `data-source="/logs/shop/web-2-b/main"`,
		},
		{
			name:     "a list that the user may not read",
			prepare:  func(c *fakeCluster) { c.codes["nodes"] = http.StatusForbidden },
			wantCode: 200,
			want:     "nightly",
			unwanted: note,
		},
		{
			name:     "a list that fails",
			prepare:  func(c *fakeCluster) { c.codes["nodes"] = http.StatusInternalServerError },
			wantCode: 200,
			want:     note,
		},
		{
			name:     "a list that is too long",
			prepare:  func(c *fakeCluster) { c.truncated = "pods" },
			wantCode: 200,
			want:     "Only the first 3000 objects",
		},
		{
			name:     "a tenant of another namespace",
			prepare:  func(c *fakeCluster) { c.status.Namespaces = []string{"blog"} },
			wantCode: 200,
			want:     "Nothing runs here yet",
		},
		{
			name:     "no leader",
			prepare:  func(c *fakeCluster) { c.status.HasLeader = false },
			path:     "Deployment/shop/web",
			wantCode: 200,
			want:     `id="problems"`,
			unwanted: `id="pods"`,
		},
		{
			name:     "a log that fails",
			prepare:  func(c *fakeCluster) { c.codes["log"] = http.StatusNotFound },
			path:     "logs/shop/web-2-a/main",
			wantCode: 502,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *fakeCluster) {
				if tt.prepare != nil {
					tt.prepare(c)
				}
				code, page := c.get(tt.path)
				if code != tt.wantCode || !strings.Contains(page, tt.want) {
					c.t.Errorf("GET %q: status %d, want %d with %q:\n%s", tt.path, code, tt.wantCode, tt.want, page)
				}
				if tt.unwanted != "" && strings.Contains(page, tt.unwanted) {
					c.t.Errorf("GET %q has %q:\n%s", tt.path, tt.unwanted, page)
				}
			})
		})
	}
}

func TestLogIsPlainText(t *testing.T) {
	inCluster(t, func(c *fakeCluster) {
		w := httptest.NewRecorder()
		c.site.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost"+c.site.Root+"logs/a/p/main", nil))

		const want = "<script> /api/v1/namespaces/a/pods/p/log?container=main&follow=true&tailLines=300"
		if got := w.Body.String(); got != want || !w.Flushed {
			c.t.Errorf("the log is %q (flushed: %v), want %q", got, w.Flushed, want)
		}
		if got := w.Header().Get("Content-Type"); got != "text/plain; charset=utf-8" {
			c.t.Errorf("the content type is %q, want plain text", got)
		}
	})
}

func TestReconnect(t *testing.T) {
	type result struct{ Code, Connections, Closed int }
	tests := []struct {
		name     string
		failures int
		want     result
	}{
		{"the member answers", 0, result{Code: 200, Connections: 1, Closed: 0}},
		{"another member answers", 1, result{Code: 200, Connections: 2, Closed: 1}},
		{"no member answers", 9, result{Code: 502, Connections: 2, Closed: 1}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *fakeCluster) {
				c.statusFailures = tt.failures
				code, _ := c.get("")
				if diff := cmp.Diff(tt.want, result{code, c.connections, c.closed}); diff != "" {
					c.t.Errorf("after %d failures (-want +got):\n%s", tt.failures, diff)
				}
			})
		})
	}
}

func TestOverviewListsNewerImages(t *testing.T) {
	inCluster(t, func(c *fakeCluster) {
		c.status.ImageUpdates = []*wherryv1.ImageUpdate{{
			Workload:  &wherryv1.Subject{Kind: "Deployment", Namespace: "shop", Name: "web"},
			Image:     "web:1.0.0",
			Patch:     "1.0.1",
			Failure:   "<script>",
			Held:      "it is paused",
			CheckTime: timestamppb.New(time.Date(1999, 12, 31, 19, 0, 0, 0, time.UTC)),
		}}
		_, page := c.get("")
		_, section, _ := strings.Cut(page, `<section id="images">`)
		parts := []string{`href="/Deployment/shop/web"`, "web:1.0.0", "patch 1.0.1", "&lt;script&gt;", "It is paused.", "5h ago"}
		for _, want := range parts {
			if !strings.Contains(section, want) {
				c.t.Errorf("the section lacks %q:\n%s", want, section)
			}
		}
	})
}

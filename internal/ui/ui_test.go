package ui

import (
	"bytes"
	"errors"
	"io/fs"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// unconnectedSite returns a site whose cluster does not answer.
func unconnectedSite(t *testing.T) *Site {
	s, err := New(t.Context(), "", func() (*Clients, error) { return nil, errors.New("<script>down") })
	if err == nil {
		t.Fatal("New has succeeded without a cluster")
	}
	return s
}

func serve(s *Site, method, address string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	s.ServeHTTP(w, httptest.NewRequest(method, "http://"+address, nil))
	return w
}

func TestAccess(t *testing.T) {
	s := unconnectedSite(t)
	tests := []struct {
		name    string
		method  string
		address string
		want    int
	}{
		{"a static file", "GET", "localhost:1" + s.Root + "static/page.js", 200},
		{"a page", "GET", "127.0.0.1:1" + s.Root, 502},
		{"a page by IPv6", "GET", "[::1]:1" + s.Root, 502},
		{"a write", "POST", "127.0.0.1:1" + s.Root, 405},
		{"DNS rebinding", "GET", "localhost.example.com:1" + s.Root, 403},
		{"no token", "GET", "localhost:1/", 403},
		{"a part of the token", "GET", "localhost:1" + s.Root[:10], 403},
		{"a wrong token", "GET", "localhost:1" + strings.ToLower(s.Root), 403},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := serve(s, tt.method, tt.address)
			if w.Code != tt.want || strings.Contains(w.Body.String(), "<script>") {
				t.Errorf("%s %s: status %d, want %d without a script:\n%s", tt.method, tt.address, w.Code, tt.want, w.Body)
			}
			if got := w.Header().Get("Content-Security-Policy"); got != policy {
				t.Errorf("%s %s: the policy is %q, want %q", tt.method, tt.address, got, policy)
			}
		})
	}
}

func TestTicket(t *testing.T) {
	tests := []struct {
		name string
		wait time.Duration
		want []int
	}{
		{"works once", 59 * time.Second, []int{303, 403}},
		{"expires", 61 * time.Second, []int{403, 403}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				s := unconnectedSite(t)
				address := "localhost" + s.Ticket()
				time.Sleep(tt.wait)
				got := []int{serve(s, "GET", address).Code, serve(s, "GET", address).Code}
				if !slices.Equal(got, tt.want) {
					t.Errorf("after %v, two requests got %v, want %v", tt.wait, got, tt.want)
				}
			})
		})
	}
}

func TestFilesAreSmallAndLoadNothing(t *testing.T) {
	var all []byte
	err := fs.WalkDir(files, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := files.ReadFile(name)
		all = append(all, text...)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	const wantURLs = 1 // the namespace of SVG
	if urls := bytes.Count(all, []byte("://")); len(all) > 300_000 || urls != wantURLs {
		t.Errorf("the files have %d bytes and %d URLs, want at most 300,000 and %d", len(all), urls, wantURLs)
	}
}

func TestAnnotations(t *testing.T) {
	tests := []struct{ name, value, want string }{
		{"a note", "hello", "hello"},
		{"JSON", `{"value":"secret"}`, ""},
		{"YAML", "env:\n- value: secret", ""},
		{"a command line", "kubectl set env web KEY=secret", "kubectl set env web KEY=…"},
		{"a long text", "KEY=" + strings.Repeat("x", 200), ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			meta := metav1.ObjectMeta{Annotations: map[string]string{"a": tt.value}}
			if got := annotations(meta)["a"]; got != tt.want {
				t.Errorf("the annotation %q is shown as %q, want %q", tt.value, got, tt.want)
			}
		})
	}
}

func TestPodState(t *testing.T) {
	tests := []struct{ name, pod, want string }{
		{"pending", "status: {phase: Pending}", "Pending warning"},
		{"evicted", "status: {phase: Failed, reason: Evicted}", "Evicted warning"},
		{"terminating", "metadata: {deletionTimestamp: '2030-01-01T00:00:00Z'}", "Terminating idle"},
		{
			name: "an init container has failed",
			pod: `status:
  containerStatuses: [{state: {waiting: {reason: PodInitializing}}}]
  initContainerStatuses: [{state: {terminated: {exitCode: 1, reason: Error}}}]`,
			want: "Error warning",
		},
		{
			name: "an init container is done",
			pod: `status:
  containerStatuses: [{state: {waiting: {reason: ErrImagePull}}}]
  initContainerStatuses: [{state: {terminated: {reason: Completed}}}]`,
			want: "ErrImagePull warning",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var p corev1.Pod
			if err := yaml.UnmarshalStrict([]byte(tt.pod), &p); err != nil {
				t.Fatal(err)
			}
			row := podOf(&p)
			if got := row.State + " " + row.Tone; got != tt.want {
				t.Errorf("the pod\n%s\nis %q, want %q", tt.pod, got, tt.want)
			}
		})
	}
}

func TestDraw(t *testing.T) {
	tests := []struct {
		name     string
		values   []float32
		capacity float64
		want     plot
	}{
		{name: "no values", want: plot{Now: "–", Peak: "0 B", Span: "1m"}},
		{
			name:     "a gap, and the unit of the capacity",
			values:   []float32{0, 2048, -1, 1024},
			capacity: 2048,
			want: plot{
				Now:      "1",
				Peak:     "2 KiB",
				Capacity: "2 KiB",
				Span:     "4m",
				Line:     "M0.0,59.0 60.0,59.0 120.0,1.0M180.0,30.0 240.0,30.0",
				Area:     "M0.0,59.0 60.0,59.0 120.0,1.0V60H0.0ZM180.0,30.0 240.0,30.0V60H180.0Z",
			},
		},
		{
			name:   "a gap at the end, and no capacity",
			values: []float32{1000, -1},
			want: plot{
				Now:  "–",
				Peak: "0.977 KiB",
				Span: "2m",
				Line: "M0.0,10.7 120.0,10.7",
				Area: "M0.0,10.7 120.0,10.7V60H0.0Z",
			},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if diff := cmp.Diff(tt.want, draw("", tt.values, tt.capacity, formatBytes)); diff != "" {
				t.Errorf("draw(%v, %v) (-want +got):\n%s", tt.values, tt.capacity, diff)
			}
		})
	}
}

func TestDayFitsWidthAndKeepsPeaks(t *testing.T) {
	values := make([]float32, 24*60)
	values[1] = 100

	p := draw("", values, 100, formatBytes)

	const start = "M0.0,1.0 1.0,1.0 2.0,59.0 "
	if strings.Count(p.Line, " ") != plotWidth || !strings.HasPrefix(p.Line, start) || p.Span != "24h" {
		t.Errorf("got %+v, want a span of 24h and %d steps that begin with %q", p, plotWidth, start)
	}
}

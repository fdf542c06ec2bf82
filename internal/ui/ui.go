// Package ui is the read-only web page of `wherry ui`. It reads the cluster with the user's own credentials.
//
// Invariants: every text from the cluster passes html/template or is served as plain text; the templates never see variables, arguments
// or Secrets. The token is in the path, because browsers send a cookie to every port of localhost, also to a forwarded pod.
package ui

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/subtle"
	"embed"
	"errors"
	"fmt"
	"html/template"
	"io"
	"maps"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/report"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

//go:embed static pages.html
var files embed.FS

const (
	policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; " +
		"form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"
	// pageTimeout limits the requests for one page.
	pageTimeout = 20 * time.Second
	// maxObjects limits each list.
	maxObjects = 3000
)

// Clients is a connection to one member.
type Clients struct {
	Kube   kubernetes.Interface
	Status wherryv1.StatusClient
	io.Closer
}

// Site is the HTTP handler.
type Site struct {
	// Root is the path of the first page. It is secret.
	Root      string
	namespace string
	connect   func() (*Clients, error)
	pages     *template.Template
	routes    http.ServeMux
	ticket    atomic.Pointer[string]

	mu      sync.Mutex // guards clients and the calls of connect
	clients *Clients
}

// New returns a site about a namespace, or about all if it is "", once the cluster has answered. connect is called again after a failure.
func New(ctx context.Context, namespace string, connect func() (*Clients, error)) (s *Site, err error) {
	s = &Site{Root: "/" + rand.Text() + "/", namespace: namespace, connect: connect}
	s.pages, err = template.New("").Funcs(template.FuncMap{
		"root": func() string { return s.Root }, "link": s.link, "name": report.Name, "affected": report.Affected,
		"sentence": report.Sentence, "age": report.Age, "ago": report.Ago, "count": report.Count[int32], "split": strings.Split,
		"odd": func(i int) bool { return i%2 == 1 }, "since": func(t metav1.Time) string { return report.Age(t.Format(time.RFC3339)) },
	}).ParseFS(files, "pages.html")
	if err != nil {
		return nil, err
	}
	s.routes.Handle("GET "+s.Root+"static/{file}", http.StripPrefix(s.Root, http.FileServerFS(files)))
	s.routes.Handle("GET "+s.Root+"{$}", s.page("overview", (*view).overview))
	s.routes.Handle("GET "+s.Root+"Node/{name}", s.page("node", (*view).node))
	s.routes.Handle("GET "+s.Root+"{kind}/{namespace}/{name}", s.page("workload", (*view).workload))
	s.routes.HandleFunc("GET "+s.Root+"logs/{namespace}/{pod}/{container}", s.logs)
	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	return s, s.load(ctx, &view{})
}

// Ticket returns a path that leads to Root once, within a minute. Other users of the machine can read a browser's arguments.
func (s *Site) Ticket() string {
	ticket := "/" + rand.Text()
	s.ticket.Store(&ticket)
	time.AfterFunc(time.Minute, func() { s.ticket.Store(nil) })
	return ticket
}

// ServeHTTP implements http.Handler.
func (s *Site) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	maps.Copy(w.Header(), http.Header{"Content-Security-Policy": {policy}, "X-Content-Type-Options": {"nosniff"},
		"Referrer-Policy": {"no-referrer"}, "Cache-Control": {"no-store"},
		"Cross-Origin-Opener-Policy": {"same-origin"}, "Cross-Origin-Resource-Policy": {"same-origin"}})
	has := func(secret string) bool {
		return subtle.ConstantTimeCompare([]byte(r.URL.Path[:min(len(r.URL.Path), len(secret))]), []byte(secret)) == 1
	}
	switch ticket := s.ticket.Load(); {
	case !slices.Contains([]string{"127.0.0.1", "localhost", "::1"}, (&url.URL{Host: r.Host}).Hostname()): // DNS rebinding
		http.Error(w, "This page is served only as localhost.", http.StatusForbidden)
	case has(s.Root):
		s.routes.ServeHTTP(w, r)
	case ticket != nil && has(*ticket) && s.ticket.CompareAndSwap(ticket, nil):
		http.Redirect(w, r, s.Root, http.StatusSeeOther)
	default:
		http.Error(w, "The token is wrong. Open the address that `wherry ui` has printed.", http.StatusForbidden)
	}
}

// link returns the path of an object's page, or "".
func (s *Site) link(kind, namespace, name string) string {
	if name == "" || kind != "Node" && !slices.Contains(workloadKinds, kind) {
		return ""
	}
	return path.Join(s.Root, kind, url.PathEscape(namespace), url.PathEscape(name))
}

// connection returns the clients. They are new if the present clients are those that have failed.
func (s *Site) connection(failed *Clients) (*Clients, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.clients == failed {
		next, err := s.connect()
		if err != nil {
			return nil, err
		}
		if s.clients = next; failed != nil {
			failed.Close()
		}
	}
	return s.clients, nil
}

// view is the data of one page.
type view struct {
	clients *Clients
	Title   string
	Status  *wherryv1.GetStatusResponse
	// Notes say what the page lacks.
	Notes []string
	Page  any
}

// load gets the status, if necessary from another member.
func (s *Site) load(ctx context.Context, v *view) (err error) {
	for range 2 {
		if v.clients, err = s.connection(v.clients); err != nil {
			return err
		}
		attempt, cancel := context.WithTimeout(ctx, pageTimeout/2)
		v.Status, err = v.clients.Status.GetStatus(attempt, &wherryv1.GetStatusRequest{Namespace: s.namespace})
		if cancel(); err == nil || ctx.Err() != nil {
			break
		}
	}
	return err
}

// page returns the handler of a template. Without a leader, every page shows only that problem.
func (s *Site) page(name string, fill func(*view, context.Context, *http.Request) any) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), pageTimeout)
		defer cancel()
		v, shown, code := &view{Title: r.PathValue("name")}, name, http.StatusOK
		if err := s.load(ctx, v); err != nil {
			v.Title, v.Notes, shown, code = "The cluster does not answer", []string{err.Error()}, "failure", http.StatusBadGateway
		} else if !v.Status.GetHasLeader() {
			shown = "overview"
		} else if v.Page = fill(v, ctx, r); v.Page == nil {
			v.Title, shown, code = v.Title+" does not exist, or you may not read it", "failure", http.StatusNotFound
		}
		var page bytes.Buffer
		if err := s.pages.ExecuteTemplate(&page, shown, v); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Type", "text/html; charset=utf-8")
		w.WriteHeader(code)
		_, _ = page.WriteTo(w) // the browser may have left
	}
}

// note shows an error on the page. What the user may not read is simply left out.
func (v *view) note(err error) {
	if err != nil && !apierrors.IsForbidden(err) && !errors.Is(err, apierr.ErrForbidden) && !slices.Contains(v.Notes, err.Error()) {
		v.Notes = append(v.Notes, err.Error())
	}
}

// lister is the method List of a typed client.
type lister[P any] func(context.Context, metav1.ListOptions) (P, error)

// list returns a list, which is empty after an error.
func list[L any, P interface {
	*L
	GetContinue() string
}](ctx context.Context, v *view, f lister[P], o metav1.ListOptions) P {
	o.Limit = maxObjects
	l, err := f(ctx, o)
	if v.note(err); err != nil {
		return new(L)
	}
	if l.GetContinue() != "" {
		v.note(fmt.Errorf("only the first %d objects of a kind are shown; `wherry ui -n NAMESPACE` shows one namespace", maxObjects))
	}
	return l
}

// logs streams the log of a container as plain text.
func (s *Site) logs(w http.ResponseWriter, r *http.Request) {
	var stream io.ReadCloser
	c, err := s.connection(nil)
	if err == nil {
		stream, err = c.Kube.CoreV1().Pods(r.PathValue("namespace")).GetLogs(r.PathValue("pod"),
			&corev1.PodLogOptions{Container: r.PathValue("container"), Follow: true, TailLines: new(int64(300))}).Stream(r.Context())
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	defer stream.Close()
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	for buffer := make([]byte, 32<<10); http.NewResponseController(w).Flush() == nil && err == nil; {
		var n int
		n, err = stream.Read(buffer)
		_, _ = w.Write(buffer[:n]) // Flush returns the error
	}
}

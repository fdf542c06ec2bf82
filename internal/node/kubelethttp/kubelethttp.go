// Package kubelethttp serves a node's HTTPS port, 10250. The node's health and logs, and its
// pods, their logs and their resource usage are available to users whom the control plane
// authorizes. Exec and similar streams use the node's own sessions.
// The same requests arrive through the API's proxy subresource of the node (Inside), so users need not reach
// the port. The control plane's own calls go to package nodeservice.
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
	"net/url"
	"os"
	"slices"
	"time"

	"golang.org/x/net/netutil"
	"golang.org/x/sync/semaphore"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/connlimit"
	"github.com/wherry-project/wherry/internal/network/netcheck"
)

const (
	// maxConns bounds the number of connections, and requestTimeout the duration of one request.
	maxConns       = 128
	requestTimeout = 30 * time.Second
	stopTimeout    = 2 * time.Second
)

// Config configures the port.
type Config struct {
	// Address is the listen address, such as :10250.
	Address string
	// TLS contains the node's certificate and requests client certificates.
	TLS *tls.Config
	// Node is the node's name.
	Node     string
	Reviewer Reviewer
	// Healthy returns the node's current problem, or nil.
	Healthy func() error
	// Metrics serves /metrics, and Probes /metrics/probes.
	Metrics, Probes http.Handler
	// Settings returns the node's settings as a KubeletConfiguration, for /configz.
	Settings func() (map[string]any, error)
	// Pods returns the node's pods with their current status.
	Pods func() []*corev1.Pod
	// Running returns the pods of which the runtime has running containers.
	Running func(ctx context.Context) ([]*corev1.Pod, error)
	// Usage reports the resource usage of the node and its pods. If it is nil, the usage is not served.
	Usage Usage
	// Services returns the node's service rules, as a value for JSON.
	Services func(ctx context.Context) (any, error)
	// NetCheck returns the node's part in a network check. If it is nil, checks are not served.
	NetCheck func() netcheck.Node
	// Logs writes a container's log with the options in the query.
	Logs func(ctx context.Context, namespace, pod, container string, q url.Values, out io.Writer) error
	// LogDir is the directory served at /logs/. If it is empty, /logs/ is not served.
	LogDir string
	// Journalctl is the program that answers queries of the journal at /logs/. If it is empty, they are refused.
	Journalctl string
	// Stderr is the path of noded's standard error. If that is a regular file, it answers the queries for noded's log.
	Stderr string
	// Inside is served in addition to the port. It may be nil.
	Inside *Inside
	Log    *slog.Logger
}

// Run serves until ctx ends. It calls ready once the port is open.
func Run(ctx context.Context, cfg Config, ready func()) error {
	var lc net.ListenConfig
	l, err := lc.Listen(ctx, "tcp", cfg.Address)
	if err != nil {
		return fmt.Errorf("listen on %s for metrics: %w", cfg.Address, err)
	}
	ready()
	return serve(ctx, cfg, l)
}

func serve(ctx context.Context, cfg Config, l net.Listener) error {
	cfg.Reviewer = queuedReviewer{cfg.Reviewer, semaphore.NewWeighted(maxReviews)}
	outside := listening{server(ctx, cfg, new(guard).allowed), tls.NewListener(connlimit.Listener(l, maxConns), cfg.TLS)}
	outside.srv.ConnContext = connlimit.UntilClosed
	if cfg.Inside == nil {
		return outside.run(ctx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	anybody := func(Config, *http.Request) error { return nil }
	inside := listening{server(ctx, cfg, anybody), netutil.LimitListener(cfg.Inside, maxConns)}
	ended := make(chan error, 1)
	go func() {
		defer cancel()
		ended <- inside.run(ctx)
	}()
	err := outside.run(ctx)
	cancel()
	return errors.Join(err, <-ended)
}

func server(ctx context.Context, cfg Config, may func(Config, *http.Request) error) *http.Server {
	return &http.Server{
		Handler: handler(cfg, may), ReadHeaderTimeout: 10 * time.Second, ReadTimeout: requestTimeout, WriteTimeout: requestTimeout,
		IdleTimeout: time.Minute, MaxHeaderBytes: 16 << 10, ErrorLog: slog.NewLogLogger(cfg.Log.Handler(), slog.LevelDebug),
		BaseContext: func(net.Listener) context.Context { return ctx },
	}
}

// listening is a server with its listener.
type listening struct {
	srv *http.Server
	at  net.Listener
}

// run serves until ctx ends.
func (l listening) run(ctx context.Context) error {
	srv := l.srv
	failed := make(chan error, 1)
	go func() { failed <- srv.Serve(l.at) }()
	select {
	case err := <-failed:
		return fmt.Errorf("serve %s: %w", l.at.Addr(), err)
	case <-ctx.Done():
	}
	end, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	err := srv.Shutdown(end)
	if errors.Is(err, context.DeadlineExceeded) {
		err = srv.Close() // do not wait for slow clients
	}
	if serr := <-failed; !errors.Is(serr, http.ErrServerClosed) {
		err = errors.Join(err, serr)
	}
	return err
}

func handler(cfg Config, may func(Config, *http.Request) error) http.Handler {
	mux := http.NewServeMux()
	guarded := func(pattern string, h http.HandlerFunc) {
		mux.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if err := may(cfg, r); err != nil {
				refuse(w, err)
				return
			}
			h(w, r)
		})
	}
	guarded("GET /healthz", func(w http.ResponseWriter, _ *http.Request) {
		if err := cfg.Healthy(); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
			return
		}
		fmt.Fprint(w, "ok")
	})
	guarded("GET /configz", func(w http.ResponseWriter, _ *http.Request) {
		settings, err := cfg.Settings()
		if err != nil {
			refuse(w, apierr.Internal(err))
			return
		}
		answer(w, http.StatusOK, map[string]any{"kubeletconfig": settings})
	})
	guarded("GET /metrics", cfg.Metrics.ServeHTTP)
	if cfg.Usage != nil {
		guarded("GET /metrics/probes", cfg.Probes.ServeHTTP)
		serveUsage(cfg.Usage, guarded)
	}
	guarded("GET /pods", func(w http.ResponseWriter, _ *http.Request) { answerPods(w, cfg.Pods()) })
	running := func(w http.ResponseWriter, r *http.Request) {
		pods, err := cfg.Running(r.Context())
		if err != nil {
			refuse(w, apierr.Internal(err))
			return
		}
		answerPods(w, pods)
	}
	guarded("GET /runningpods", running)
	guarded("GET /runningpods/{$}", running) // the kubelet's path
	guarded("GET /services", func(w http.ResponseWriter, r *http.Request) {
		s, err := cfg.Services(r.Context())
		if err != nil {
			refuse(w, apierr.Internal(err))
			return
		}
		answer(w, http.StatusOK, s)
	})
	guarded("GET /containerLogs/{namespace}/{pod}/{container}", func(w http.ResponseWriter, r *http.Request) {
		ctx, end := whileAllowed(r.Context(), func() error { return may(cfg, r) })
		defer end()
		containerLogs(ctx, cfg, w, r)
	})
	if cfg.NetCheck != nil {
		serveNetCheck(cfg, guarded)
	}
	if cfg.LogDir != "" {
		guarded("GET /logs/", nodeLogs{cfg.LogDir, cfg.Journalctl, cfg.Stderr, make(chan struct{}, maxQueries)}.serve)
	}
	guarded("/", func(w http.ResponseWriter, r *http.Request) {
		refuse(w, apierr.New(apierr.ErrNotFound, "noded does not serve %s; it serves /healthz, /configz, /metrics, /metrics/cadvisor, "+
			"/metrics/probes, /metrics/resource, /pods, /runningpods, /stats/summary, /services, /netcheck/, /containerLogs/, /logs/, "+
			"and controld the rest",
			r.URL.Path))
	})
	return mux
}

func answerPods(w http.ResponseWriter, pods []*corev1.Pod) {
	list := corev1.PodList{TypeMeta: metav1.TypeMeta{Kind: "PodList", APIVersion: "v1"}, Items: []corev1.Pod{}}
	for _, p := range pods {
		list.Items = append(list.Items, *p)
	}
	slices.SortFunc(list.Items, func(a, b corev1.Pod) int {
		return slices.Compare([]string{a.Namespace, a.Name}, []string{b.Namespace, b.Name})
	})
	answer(w, http.StatusOK, list)
}

// containerLogs responds with a container's log. If the log is followed, the response lasts until
// ctx ends.
func containerLogs(ctx context.Context, cfg Config, w http.ResponseWriter, r *http.Request) {
	rc := http.NewResponseController(w)
	if err := errors.Join(rc.SetWriteDeadline(time.Time{}), rc.SetReadDeadline(time.Time{})); err != nil &&
		!errors.Is(err, http.ErrNotSupported) {
		refuse(w, apierr.Internal(err))
		return
	}
	out := &logAnswer{w: w, flush: rc.Flush}
	err := cfg.Logs(ctx, r.PathValue("namespace"), r.PathValue("pod"), r.PathValue("container"), r.URL.Query(), out)
	switch {
	case err != nil && !out.begun:
		refuse(w, err)
	case err != nil && r.Context().Err() == nil:
		panic(http.ErrAbortHandler) // break the connection, so that the client notices that the log is incomplete
	}
}

// logFiles serves the files below a directory. Symbolic links cannot lead out of it.
func logFiles(dir string, w http.ResponseWriter, r *http.Request) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		refuse(w, apierr.Internal(err))
		return
	}
	defer root.Close()
	http.StripPrefix("/logs/", http.FileServerFS(root.FS())).ServeHTTP(w, r)
}

// logAnswer writes a log. It sends the header with the first byte, or at the end of an empty log.
type logAnswer struct {
	w     http.ResponseWriter
	flush func() error
	begun bool
}

// Write implements io.Writer.
func (a *logAnswer) Write(p []byte) (int, error) {
	if !a.begun {
		a.begun = true
		a.w.Header().Set("Content-Type", "text/plain")
	}
	n, err := a.w.Write(p)
	if err == nil {
		err = a.flush()
	}
	return n, err
}

func refuse(w http.ResponseWriter, err error) {
	st := apierr.StatusOf(err)
	answer(w, int(st.Code), st)
}

func answer(w http.ResponseWriter, code int, body any) {
	b, err := json.Marshal(body)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = w.Write(b) // the client may have disconnected
}

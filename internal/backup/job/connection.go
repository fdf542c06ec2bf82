package job

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"math"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/http2"

	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/backup/restserver"
)

const (
	resultPath = "/result"
	// maxMessage limits a job and its results, in bytes, and maxText each text of a result.
	maxMessage = 4 << 20
	maxText    = 1000
	// pingAfter is the silence after which a side checks the connection, and how long it waits for the answer.
	pingAfter = time.Minute
)

// Send runs a job on the node at the other end of conn, and closes conn. It returns one result for each volume, or one result for
// a probe. files serves a directory of another node; it may be nil.
func Send(ctx context.Context, conn net.Conn, j Job, files http.Handler) ([]Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })
	in, err := begin(ctx, conn, j)
	if err != nil {
		return nil, err
	}
	mux, received := http.NewServeMux(), make(chan []Result, 1)
	if files != nil {
		var names []string
		for _, v := range j.Volumes {
			names = append(names, v.Repository)
		}
		mux.Handle("/", restserver.AppendOnly(files, names...))
	}
	var once sync.Once
	mux.HandleFunc("POST "+resultPath, func(_ http.ResponseWriter, r *http.Request) {
		var results []Result
		if json.NewDecoder(io.LimitReader(r.Body, maxMessage)).Decode(&results) == nil && len(results) == max(len(j.Volumes), 1) {
			once.Do(func() { received <- results })
		}
		cancel()
	})
	server := http2.Server{ReadIdleTimeout: pingAfter, PingTimeout: pingAfter, MaxConcurrentStreams: 32}
	server.ServeConn(watchedConn{conn, in, cancel}, &http2.ServeConnOpts{Context: ctx, Handler: mux,
		BaseConfig: &http.Server{ErrorLog: discard(), ReadHeaderTimeout: pingAfter}})
	select {
	case results := <-received:
		for i := range results {
			results[i].sanitize()
		}
		return results, nil
	default:
		return nil, errors.New("the connection to the node was lost")
	}
}

// begin posts a job, and returns the rest of the connection's input.
func begin(ctx context.Context, conn net.Conn, j Job) (io.Reader, error) {
	defer time.AfterFunc(2*pingAfter, func() { conn.Close() }).Stop()
	r, err := post(ctx, Path, j)
	if err == nil {
		err = r.Write(conn)
	}
	if err != nil {
		return nil, err
	}
	limited := &io.LimitedReader{R: conn, N: maxMessage}
	in := bufio.NewReader(limited)
	resp, err := http.ReadResponse(in, r) //nolint:bodyclose // the caller closes the connection
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusSwitchingProtocols {
		return nil, fmt.Errorf("noded answers with status %d: upgrade it to the version of controld", resp.StatusCode)
	}
	limited.N = math.MaxInt64
	return in, nil
}

func post(ctx context.Context, path string, body any) (*http.Request, error) {
	b, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	return http.NewRequestWithContext(ctx, http.MethodPost, "http://job"+path, bytes.NewReader(b))
}

// sanitize makes what a node says safe to store, and to pass to restic.
func (r *Result) sanitize() {
	if id := r.Snapshot.ID; id != "" && (len(id) != restic.IDLength || strings.Trim(id, "0123456789abcdef") != "") {
		r.Error, r.Snapshot.ID = "the node names an invalid snapshot", ""
	}
	for _, text := range []*string{&r.Error, &r.Note, &r.Inconsistent} {
		*text = fmt.Sprintf("%.*s", maxText, strings.Join(strings.Fields(strings.ReplaceAll(*text, "\n", "; ")), " "))
	}
}

// Serve answers a request of Send with the results of work, which reaches the directory of another node through files.
func Serve(w http.ResponseWriter, r *http.Request, work func(ctx context.Context, j Job, files http.Handler) []Result) error {
	var j Job
	body, err := io.ReadAll(io.LimitReader(r.Body, maxMessage))
	if err != nil || json.Unmarshal(body, &j) != nil ||
		slices.ContainsFunc(j.Volumes, func(v Volume) bool { return v.Object == nil || v.Object.Spec.ClaimRef == nil }) {
		http.Error(w, "invalid job", http.StatusBadRequest)
		return errors.New("invalid job")
	}
	conn, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()
	context.AfterFunc(ctx, func() { conn.Close() })
	if _, err := io.WriteString(conn, "HTTP/1.1 101 Switching Protocols\r\n\r\n"); err != nil {
		return err
	}
	transport := http2.Transport{AllowHTTP: true, DisableCompression: true, ReadIdleTimeout: pingAfter, PingTimeout: pingAfter,
		StrictMaxConcurrentStreams: true}
	client, err := transport.NewClientConn(watchedConn{conn, conn, cancel})
	if err != nil {
		return err
	}
	answer, err := post(ctx, resultPath, work(ctx, j, proxy(client, func(*http.Request) {})))
	if err != nil {
		return err
	}
	if resp, err := client.RoundTrip(answer); err == nil { // the other side may hang up first, and reports missing results
		return resp.Body.Close()
	}
	return nil
}

// Directory returns a handler for a directory of the node that transport reaches.
func Directory(transport http.RoundTripper, dir string) http.Handler {
	return proxy(transport, func(r *http.Request) {
		r.URL.Path = DirectoryPath + r.URL.Path
		r.Header.Set(DirectoryHeader, dir)
	})
}

func proxy(transport http.RoundTripper, rewrite func(*http.Request)) http.Handler {
	return &httputil.ReverseProxy{
		Transport: transport, ErrorLog: discard(),
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL = &url.URL{Scheme: "http", Host: "job", Path: r.In.URL.Path}
			rewrite(r.Out)
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, err error) {
			http.Error(w, err.Error(), http.StatusBadGateway)
		},
	}
}

func discard() *log.Logger { return log.New(io.Discard, "", 0) }

// watchedConn reads from in, and calls ended when that fails.
type watchedConn struct {
	net.Conn
	in    io.Reader
	ended func()
}

// Read implements net.Conn.
func (c watchedConn) Read(p []byte) (int, error) {
	n, err := c.in.Read(p)
	if err != nil {
		c.ended()
	}
	return n, err
}

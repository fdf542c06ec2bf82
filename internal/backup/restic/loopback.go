package restic

import (
	"bytes"
	"crypto/rand"
	"crypto/subtle"
	"fmt"
	"net"
	"net/http"
	"sync"
	"time"
)

// serveOnLoopback offers a handler to restic alone, until stop is called. It calls failed for a server error,
// since restic would retry for minutes and then not show the reason.
func serveOnLoopback(h http.Handler, failed func(error)) (address string, stop func(), err error) {
	l, err := net.Listen("tcp", "127.0.0.1:0") //nolint:noctx // an IP address needs no lookup
	if err != nil {
		return "", nil, err
	}
	secret := rand.Text()
	server := &http.Server{
		ReadHeaderTimeout: time.Minute,
		Handler:           guard{next: h, secret: secret, failed: failed},
	}
	var serving sync.WaitGroup
	serving.Go(func() { _ = server.Serve(l) }) // restic reports a listener that fails
	stop = func() {
		server.Close()
		serving.Wait()
	}
	return "http://restic:" + secret + "@" + l.Addr().String(), stop, nil
}

// guard admits only requests that have the secret, and reports server errors.
type guard struct {
	next   http.Handler
	secret string
	failed func(error)
}

// ServeHTTP implements http.Handler.
func (g guard) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, given, _ := r.BasicAuth()
	if subtle.ConstantTimeCompare([]byte(given), []byte(g.secret)) != 1 {
		http.Error(w, "unauthorized", http.StatusUnauthorized)
		return
	}
	r.Header.Del("Authorization")
	failed := func(err error) {
		if r.Context().Err() == nil { // restic cancels requests that it no longer needs
			g.failed(err)
		}
	}
	g.next.ServeHTTP(&watchedResponse{ResponseWriter: w, failed: failed}, r)
}

// watchedResponse passes the body of a server error to a function.
type watchedResponse struct {
	http.ResponseWriter
	status int
	failed func(error)
}

// WriteHeader implements http.ResponseWriter.
func (w *watchedResponse) WriteHeader(status int) {
	w.status = status
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *watchedResponse) Write(p []byte) (int, error) {
	if w.status >= http.StatusInternalServerError {
		message := fmt.Sprintf("%.500s", bytes.TrimSpace(p))
		w.failed(&abortError{source: "the repository's directory", message: message})
	}
	return w.ResponseWriter.Write(p)
}

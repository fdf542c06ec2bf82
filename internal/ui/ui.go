// Package ui is the read-only web page of `wherry ui`. It reads the cluster with the user's own credentials.
//
// Invariants: every text from the cluster passes html/template or is served as plain text; the
// templates never see variables, arguments or Secrets. The token is in the path, because browsers send
// a cookie to every port of localhost, also to a forwarded pod.
package ui

import (
	"context"
	"crypto/rand"
	"crypto/subtle"
	"embed"
	"html/template"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"
)

//go:embed static pages.html
var files embed.FS

const policy = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
	"base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'"

// securityHeaders are those of every response.
var securityHeaders = map[string]string{
	"Content-Security-Policy":      policy,
	"X-Content-Type-Options":       "nosniff",
	"Referrer-Policy":              "no-referrer",
	"Cache-Control":                "no-store",
	"Cross-Origin-Opener-Policy":   "same-origin",
	"Cross-Origin-Resource-Policy": "same-origin",
}

// Site is the HTTP handler.
type Site struct {
	// Root is the path of the first page. It is secret.
	Root string

	namespace  string
	connection connection
	pages      *template.Template
	routes     http.ServeMux
	ticket     atomic.Pointer[string]
}

// New returns a site about a namespace, or about all if it is "". It calls connect again after each
// failure. If the cluster does not answer, New returns the site together with the error.
func New(ctx context.Context, namespace string, connect func() (*Clients, error)) (*Site, error) {
	s := &Site{
		Root:       "/" + rand.Text() + "/",
		namespace:  namespace,
		connection: connection{connect: connect},
	}
	pages, err := template.New("").Funcs(s.templateFuncs()).ParseFS(files, "pages.html")
	if err != nil {
		return nil, err
	}
	s.pages = pages

	get := "GET " + s.Root
	s.routes.Handle(get+"static/{file}", http.StripPrefix(s.Root, http.FileServerFS(files)))
	s.routes.Handle(get+"{$}", s.page("overview", overviewPage))
	s.routes.Handle(get+"Node/{name}", s.page("node", nodePage))
	s.routes.Handle(get+"Namespace/{name}", s.page("namespace", namespacePage))
	s.routes.Handle(get+"{kind}/{namespace}/{name}", s.page("workload", workloadPage))
	s.routes.HandleFunc(get+"logs/{namespace}/{pod}/{container}", s.serveLog)
	s.routes.HandleFunc(get+"logs/{namespace}/{pod}/{container}/{node}/{uid}", s.serveEndedLog)

	ctx, cancel := context.WithTimeout(ctx, pageTimeout)
	defer cancel()
	_, _, err = s.connection.status(ctx, namespace)
	return s, err
}

// Ticket returns a path that leads to Root once, within a minute. It is for a browser's arguments,
// which other users of the machine can read.
func (s *Site) Ticket() string {
	ticket := "/" + rand.Text()
	s.ticket.Store(&ticket)
	time.AfterFunc(time.Minute, func() { s.ticket.Store(nil) })
	return ticket
}

// ServeHTTP implements http.Handler.
func (s *Site) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	for name, value := range securityHeaders {
		w.Header().Set(name, value)
	}
	if !isLocalhost(r.Host) { // against DNS rebinding
		http.Error(w, "This page is served only as localhost.", http.StatusForbidden)
		return
	}
	if hasSecretPrefix(r.URL.Path, s.Root) {
		s.routes.ServeHTTP(w, r)
		return
	}
	if redeemed := s.redeemTicket(r.URL.Path); redeemed {
		http.Redirect(w, r, s.Root, http.StatusSeeOther)
		return
	}
	http.Error(w, "The token is wrong. Open the address that `wherry ui` has printed.", http.StatusForbidden)
}

// redeemTicket uses up the ticket if a path has it, and reports whether it did.
func (s *Site) redeemTicket(path string) bool {
	ticket := s.ticket.Load()
	if ticket == nil || !hasSecretPrefix(path, *ticket) {
		return false
	}
	return s.ticket.CompareAndSwap(ticket, nil)
}

func isLocalhost(hostPort string) bool {
	host := hostOf(hostPort)
	return host == "localhost" || host == "127.0.0.1" || host == "::1"
}

// hostOf returns an address without its port, if it has one.
func hostOf(hostPort string) string {
	return (&url.URL{Host: hostPort}).Hostname()
}

// hasSecretPrefix is strings.HasPrefix in constant time.
func hasSecretPrefix(path, secret string) bool {
	prefix := path[:min(len(path), len(secret))]
	return subtle.ConstantTimeCompare([]byte(prefix), []byte(secret)) == 1
}

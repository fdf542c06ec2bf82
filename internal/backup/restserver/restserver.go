// Package restserver serves the restic repositories in a directory, by version 2 of restic's REST protocol
// (https://restic.readthedocs.io/en/stable/100_references.html#rest-backend). The files have the layout of
// restic's own backend for directories.
package restserver

import (
	"encoding/json"
	"errors"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"time"
)

// Server is the path of a directory, which it never creates.
type Server string

// ServeHTTP implements http.Handler.
func (s Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	t, ok := parseTarget(r.URL.Path)
	if !ok || !filepath.IsAbs(string(s)) {
		http.Error(w, "invalid path", http.StatusBadRequest)
		return
	}
	err := s.serve(w, r, t)
	if errors.Is(err, fs.ErrNotExist) && t.isFile() && r.Method != http.MethodPost {
		http.NotFound(w, r)
	} else if err != nil {
		http.Error(w, string(s)+": "+err.Error(), http.StatusInternalServerError)
	}
}

func (s Server) serve(w http.ResponseWriter, r *http.Request, t target) error {
	root, err := os.OpenRoot(string(s))
	if err != nil {
		return err
	}
	defer root.Close()
	repo := repository{root: root, name: t.repository}
	switch {
	case r.Method == http.MethodPost && t.kind == "":
		return repo.create()
	case r.Method == http.MethodPost && t.isFile():
		return repo.save(t, r.Body, r.ContentLength)
	case r.Method == http.MethodDelete && t.id != "":
		return root.Remove(repo.path(t))
	case isRead(r) && t.isFile():
		return serveFile(w, r, repo, t)
	case r.Method == http.MethodGet && t.kind != "":
		return serveList(w, repo, t)
	default:
		http.Error(w, "invalid method", http.StatusMethodNotAllowed)
		return nil
	}
}

func serveFile(w http.ResponseWriter, r *http.Request, repo repository, t target) error {
	f, err := repo.open(t)
	if err != nil {
		return err
	}
	defer f.Close()
	w.Header().Set("Content-Type", "application/octet-stream")
	http.ServeContent(w, r, "", time.Time{}, f)
	return nil
}

func isRead(r *http.Request) bool { return r.Method == http.MethodGet || r.Method == http.MethodHead }

func serveList(w http.ResponseWriter, repo repository, t target) error {
	files, err := repo.list(t)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/vnd.x.restic.rest.v2")
	return json.NewEncoder(w).Encode(files)
}

// AppendOnly lets requests read the named repositories and add backups to them, and nothing else.
func AppendOnly(next http.Handler, repositories ...string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		t, ok := parseTarget(r.URL.Path)
		adds := r.Method == http.MethodPost && t.id != "" && t.kind != "keys"
		harmless := isRead(r) || adds || t.kind == "locks"
		if !ok || !harmless || !slices.Contains(repositories, t.repository) {
			http.Error(w, "a node may only read and add backups of its own volumes", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

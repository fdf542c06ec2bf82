package ui

import (
	"bytes"
	"context"
	"html/template"
	"net/http"
	"net/url"
	"path"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/image/imagereport"
	"github.com/wherry-project/wherry/internal/report"
)

// pageTimeout limits the requests for one page.
const pageTimeout = 20 * time.Second

// filler returns the content of a page for its template, or nil if the page's object is not found.
type filler func(ctx context.Context, v *view, r *http.Request) any

// page returns the handler of a template.
func (s *Site) page(name string, fill filler) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithTimeout(r.Context(), pageTimeout)
		defer cancel()
		status, clients, err := s.connection.status(ctx, s.namespace)
		if err != nil {
			v := &view{Title: "The cluster does not answer", Notes: []string{err.Error()}}
			s.render(w, http.StatusBadGateway, "failure", v)
			return
		}
		v := &view{clients: clients, Title: r.PathValue("name"), Status: status}
		if !status.GetHasLeader() { // every page then shows only that problem
			s.render(w, http.StatusOK, "overview", v)
			return
		}
		v.Page = fill(ctx, v, r)
		if v.Page == nil {
			v.Title += " does not exist, or you may not read it"
			s.render(w, http.StatusNotFound, "failure", v)
			return
		}
		s.render(w, http.StatusOK, name, v)
	}
}

func (s *Site) render(w http.ResponseWriter, code int, name string, v *view) {
	var page bytes.Buffer
	if err := s.pages.ExecuteTemplate(&page, name, v); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	w.WriteHeader(code)
	_, _ = page.WriteTo(w) // the browser may have left
}

func (s *Site) templateFuncs() template.FuncMap {
	return template.FuncMap{
		"root":      func() string { return s.Root },
		"link":      s.link,
		"name":      report.Name,
		"affected":  report.Affected,
		"command":   report.Command,
		"sentence":  report.Sentence,
		"severity":  report.Severity,
		"timestamp": prototime.Text,
		"age":       report.Age,
		"ago":       report.Ago,
		"backedUp":  report.BackupLine,
		"image":     imagereport.Image,
		"newer":     imagereport.Newer,
		"handling":  imagereport.Handling,
		"since":     func(t metav1.Time) string { return report.Age(timestamppb.New(t.Time)) },
		"count":     report.Count[int32],
		"split":     strings.Split,
		"odd":       func(i int) bool { return i%2 == 1 },
	}
}

// link returns the path of an object's page, or "" if it has none.
func (s *Site) link(kind, namespace, name string) string {
	if kind == "Directory" {
		return s.link("Namespace", "", namespace)
	}
	hasPage := kind == "Node" || kind == "Namespace" || slices.Contains(workloadKinds, kind)
	if name == "" || !hasPage {
		return ""
	}
	return path.Join(s.Root, kind, url.PathEscape(namespace), url.PathEscape(name))
}

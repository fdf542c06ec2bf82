package kubeapi

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/kubeapi/discovery"
	"github.com/wherry-project/wherry/internal/kubeapi/render"
)

// servePath serves non-resource paths.
func (s *Server) servePath(c *call) error {
	p := "/" + strings.Trim(c.r.URL.Path, "/")
	if err := s.access.mayPath(c, p); err != nil {
		return err
	}
	if c.r.Method != http.MethodGet && c.r.Method != http.MethodHead {
		return errMethod()
	}
	parts := strings.Split(p[1:], "/")
	if parts[0] == "" || parts[0] == "apis" || parts[0] == "openapi" {
		s.documents.refresh(c)
	}
	switch {
	case p == "/":
		return s.documents.root(c)
	case parts[0] == "healthz" || parts[0] == "livez" || parts[0] == "readyz":
		return s.health.serve(c, parts)
	case c.path.routes && s.routes.feed != nil:
		return s.routes.serve(c)
	case p == "/version":
		return c.reply.json(s.cfg.Version)
	case p == "/metrics":
		s.serveMx.ServeHTTP(c.reply.w, c.r)
		return nil
	case p == openIDPath && s.cfg.OpenID != nil:
		return c.openID("application/json", s.cfg.OpenID.Discovery)
	case p == jwksPath && s.cfg.OpenID != nil:
		return c.openID("application/jwk-set+json", s.cfg.OpenID.JWKS)
	case p == "/api" || p == "/apis":
		return s.documents.groups(c, p == "/api")
	case parts[0] == "openapi":
		return s.documents.openAPI(c, parts[1:])
	}
	return s.documents.discover(c, parts)
}

// documentHandler serves the documents that describe the API: discovery and OpenAPI.
type documentHandler struct {
	catalog    api.Catalog
	docs       *discovery.Current
	schemas    OpenAPI // may be nil
	aggregator *aggregator
	log        *slog.Logger
}

// discover serves the discovery document of a group or a group version. parts are those of the path.
func (h *documentHandler) discover(c *call, parts []string) error {
	switch {
	case parts[0] == "api" && len(parts) == 2:
		return c.reply.document(h.docs.Now().Resources("", parts[1]))
	case parts[0] == "apis" && len(parts) == 2:
		return c.reply.document(h.docs.Now().Group(parts[1]))
	case parts[0] == "apis" && len(parts) == 3:
		return c.reply.document(h.docs.Now().Resources(parts[1], parts[2]))
	}
	return errNoPage
}

// refreshWait bounds the wait for a majority of the members before a document is served.
const refreshWait = 3 * time.Second

// refresh makes the documents describe every kind that was defined before the request. Without a
// quorum, they describe the kinds that this member knows.
func (h *documentHandler) refresh(c *call) {
	ctx, cancel := context.WithTimeout(c.r.Context(), refreshWait)
	defer cancel()
	if err := h.catalog.Sync(ctx); err != nil {
		h.log.Warn("sync kinds failed; discovery may be stale", "err", err)
	}
}

// errNoPage is the plain 404 for an unknown path, with the text that net/http
// uses.
var errNoPage = errors.New("404 page not found")

// groups serves /api and /apis in a discovery format that the client accepts.
func (h *documentHandler) groups(c *call, core bool) error {
	c.reply.w.Header().Add("Vary", "Accept")
	version, contentType, ok := render.Discovery(c.r.Header.Get("Accept"))
	switch {
	case ok:
		doc, hash, err := h.docs.Now().Encoded(core, version)
		if err != nil {
			return err
		}
		return c.reply.tagged(contentType, doc, hash)
	case core:
		return c.reply.object(http.StatusOK, h.docs.Now().Versions())
	}
	return c.reply.object(http.StatusOK, h.docs.Now().Groups())
}

// root lists the served paths.
func (h *documentHandler) root(c *call) error {
	paths := []string{openIDPath, jwksPath, "/api", "/apis", "/healthz", "/livez", "/metrics", "/openapi/v2",
		"/openapi/v3", "/readyz", "/version"}
	docs := h.docs.Now()
	for _, v := range docs.Versions().Versions {
		paths = append(paths, "/api/"+v)
	}
	for _, g := range docs.Groups().Groups {
		paths = append(paths, "/apis/"+g.Name)
		for _, v := range g.Versions {
			paths = append(paths, "/apis/"+v.GroupVersion)
		}
	}
	slices.Sort(paths)
	return c.reply.json(map[string][]string{"paths": paths})
}

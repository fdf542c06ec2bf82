package kubeapi

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/kubeapi/render"
)

const (
	masters    = "system:masters"
	monitoring = "system:monitoring"
)

// servePath serves non-resource paths.
func (c *call) servePath() error {
	p := "/" + strings.Trim(c.r.URL.Path, "/")
	if err := c.mayPath(p); err != nil {
		return err
	}
	if c.r.Method != http.MethodGet && c.r.Method != http.MethodHead {
		return errMethod()
	}
	parts := strings.Split(p[1:], "/")
	if parts[0] == "" || parts[0] == "apis" || parts[0] == "openapi" {
		c.refresh()
	}
	switch {
	case p == "/":
		return c.root()
	case parts[0] == "healthz" || parts[0] == "livez" || parts[0] == "readyz":
		return c.health(parts)
	case c.path.routes && c.server.cfg.Routes != nil:
		return c.routes()
	case p == "/version":
		return c.json(c.server.cfg.Version)
	case p == "/metrics":
		c.server.serveMx.ServeHTTP(c.w, c.r)
		return nil
	case p == openIDPath && c.server.cfg.OpenID != nil:
		return c.openID("application/json", c.server.cfg.OpenID.Discovery)
	case p == jwksPath && c.server.cfg.OpenID != nil:
		return c.openID("application/jwk-set+json", c.server.cfg.OpenID.JWKS)
	case p == "/api" || p == "/apis":
		return c.groups(p == "/api")
	case parts[0] == "api" && len(parts) == 2:
		return c.document(c.server.docs.Now().Resources("", parts[1]))
	case parts[0] == "apis" && len(parts) == 2:
		return c.document(c.server.docs.Now().Group(parts[1]))
	case parts[0] == "apis" && len(parts) == 3:
		return c.document(c.server.docs.Now().Resources(parts[1], parts[2]))
	case parts[0] == "openapi":
		return c.openAPI(parts[1:])
	}
	return errNoPage
}

// refreshWait bounds the wait for a majority of the members before a document is served.
const refreshWait = 3 * time.Second

// refresh makes the documents describe every kind that was defined before the request. Without a
// quorum, they describe the kinds that this member knows.
func (c *call) refresh() {
	ctx, cancel := context.WithTimeout(c.r.Context(), refreshWait)
	defer cancel()
	if err := c.server.cfg.API.Codec().Catalog().Sync(ctx); err != nil {
		c.server.cfg.Log.Warn("sync kinds failed; discovery may be stale", "err", err)
	}
}

// errNoPage is the plain 404 for an unknown path, with the text that net/http
// uses.
var errNoPage = errors.New("404 page not found")

// mayPath authorizes a request for a non-resource path.
func (c *call) mayPath(p string) error {
	verb := strings.ToLower(c.r.Method)
	if c.server.cfg.AuthorizePath != nil {
		return c.server.cfg.AuthorizePath(c.user, verb, p)
	}
	root, _, _ := strings.Cut(p[1:], "/")
	switch {
	case slices.Contains([]string{"healthz", "livez", "readyz", "version"}, root), c.user.Has(masters):
		return nil
	case root == "metrics" && c.user.Has(monitoring):
		return nil
	case root != "metrics" && !c.path.routes && c.user.Has(authn.Authenticated):
		return nil
	}
	return apierr.New(apierr.ErrForbidden, "forbidden: User %q cannot %s path %q", c.user.Name, verb, p)
}

// document writes a discovery document, or a 404 if ok is false.
func (c *call) document(obj runtime.Object, ok bool) error {
	if !ok {
		return errNoPage
	}
	return c.object(http.StatusOK, obj)
}

// groups serves /api and /apis in a discovery format that the client accepts.
func (c *call) groups(core bool) error {
	c.w.Header().Add("Vary", "Accept")
	version, contentType, ok := render.Discovery(c.r.Header.Get("Accept"))
	switch {
	case ok:
		doc, hash, err := c.server.docs.Now().Encoded(core, version)
		if err != nil {
			return err
		}
		return c.tagged(contentType, doc, hash)
	case core:
		return c.object(http.StatusOK, c.server.docs.Now().Versions())
	}
	return c.object(http.StatusOK, c.server.docs.Now().Groups())
}

// tagged writes a document with an ETag, or 304 if the client already has it.
func (c *call) tagged(contentType string, doc []byte, hash string) error {
	tag := `"` + hash + `"`
	c.w.Header().Set("Etag", tag)
	for _, have := range strings.Split(c.r.Header.Get("If-None-Match"), ",") {
		if strings.TrimSpace(have) == tag {
			c.w.WriteHeader(http.StatusNotModified)
			return nil
		}
	}
	return c.answer(http.StatusOK, contentType, func(w *body) error {
		_, err := w.Write(doc)
		return err
	})
}

// json writes a value as indented JSON.
func (c *call) json(v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return c.answer(http.StatusOK, api.MediaJSON, func(w *body) error {
		_, err := w.Write(b)
		return err
	})
}

// root lists the served paths.
func (c *call) root() error {
	paths := []string{openIDPath, jwksPath, "/api", "/apis", "/healthz", "/livez", "/metrics", "/openapi/v2",
		"/openapi/v3", "/readyz", "/version"}
	docs := c.server.docs.Now()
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
	return c.json(map[string][]string{"paths": paths})
}

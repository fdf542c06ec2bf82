package kubeapi

import (
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// OpenAPI provides the schema documents. *openapi.Documents implements it.
type OpenAPI interface {
	// Index returns the hash of each v3 document by its path ("apis/apps/v1").
	Index() (map[string]string, error)
	// V3 and V3Proto return one document, as JSON and as protobuf.
	V3(path string) ([]byte, error)
	V3Proto(path string) ([]byte, error)
	// V2 and V2Proto return the document of the whole API, and its hash.
	V2() (doc []byte, hash string, err error)
	V2Proto() (doc []byte, hash string, err error)
}

const openAPITypes = "application/com.github.proto-openapi.spec."

// wantsProto reports whether the client prefers protobuf for a version of
// OpenAPI, and returns the content type. Clients send the type with an @, which
// is not valid in a media type, so the header is matched as text.
func wantsProto(accept, version string) (string, bool) {
	answer := openAPITypes + version + ".v1.0+protobuf"
	for part := range strings.SplitSeq(accept, ",") {
		media, _, _ := strings.Cut(part, ";")
		switch strings.TrimSpace(media) {
		case answer, openAPITypes + version + "@v1.0+protobuf":
			return answer, true
		case api.MediaJSON, "*/*", "application/*":
			return "", false
		}
	}
	return "", false
}

// openAPI serves the paths below /openapi.
func (h *documentHandler) openAPI(c *call, parts []string) error {
	o := h.schemas
	if o == nil || len(parts) == 0 {
		return errNoPage
	}
	c.reply.w.Header().Add("Vary", "Accept")
	switch {
	case parts[0] == "v2" && len(parts) == 1:
		return h.openAPIv2(c, o)
	case parts[0] == "v3" && len(parts) == 1:
		return h.openAPIIndex(c, o)
	case parts[0] == "v3":
		return h.openAPIv3(c, o, strings.Join(parts[1:], "/"))
	}
	return errNoPage
}

func (h *documentHandler) openAPIv2(c *call, o OpenAPI) error {
	contentType := api.MediaJSON
	get := o.V2
	if proto, ok := wantsProto(c.r.Header.Get("Accept"), "v2"); ok {
		contentType = proto
		get = o.V2Proto
	}
	doc, hash, err := get()
	if err != nil {
		return apierr.Internal(err)
	}
	return c.reply.tagged(contentType, doc, hash)
}

func (h *documentHandler) openAPIIndex(c *call, o OpenAPI) error {
	index, err := o.Index()
	if err != nil {
		return apierr.Internal(err)
	}
	type entry struct {
		URL string `json:"serverRelativeURL"`
	}
	paths := map[string]entry{}
	for path, hash := range index {
		paths[path] = entry{openAPIURL(path, hash)}
	}
	for _, s := range h.aggregator.served() {
		path := "apis/" + s.Group + "/" + s.Version
		paths[path] = entry{"/openapi/v3/" + path}
	}
	return c.reply.json(map[string]any{"paths": paths})
}

func openAPIURL(path, hash string) string {
	return "/openapi/v3/" + path + "?hash=" + url.QueryEscape(hash)
}

func (h *documentHandler) openAPIv3(c *call, o OpenAPI, path string) error {
	for _, s := range h.aggregator.served() {
		if path != "apis/"+s.Group+"/"+s.Version {
			continue
		}
		to, err := h.aggregator.apis.Find(c.r.Context(), s.Group, s.Version)
		if err != nil || to == nil {
			return err
		}
		return h.aggregator.forward(c, *to)
	}
	index, err := o.Index()
	if err != nil {
		return apierr.Internal(err)
	}
	hash, ok := index[path]
	if !ok {
		return errNoPage
	}
	if asked := c.r.URL.Query().Get("hash"); asked != "" && asked != hash {
		http.Redirect(c.reply.w, c.r, openAPIURL(path, hash), http.StatusMovedPermanently)
		return nil
	} else if asked != "" {
		// The URL contains the hash, so the response never changes.
		c.reply.w.Header().Set("Cache-Control", "public, immutable")
		c.reply.w.Header().Set("Expires", time.Now().AddDate(1, 0, 0).UTC().Format(http.TimeFormat))
	}
	contentType := api.MediaJSON
	get := o.V3
	if proto, ok := wantsProto(c.r.Header.Get("Accept"), "v3"); ok {
		contentType = proto
		get = o.V3Proto
	}
	doc, err := get(path)
	if err != nil { // not found, if the last kind of the document has just been removed
		return err
	}
	return c.reply.tagged(contentType, doc, hash)
}

package kubeapi

import (
	"bytes"
	"encoding/json"
	"net"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/audit"
	"github.com/wherry-project/wherry/internal/kubeapi/render"
)

// record starts the request's audit entry, once authentication has succeeded or
// failed.
func (s *Server) record(c *call) {
	if s.cfg.Audit == nil {
		return
	}
	in := audit.Call{
		ID: c.reply.w.Header().Get("Audit-Id"), URI: c.r.URL.RequestURI(), Verb: strings.ToLower(c.r.Method),
		User: c.user, Received: c.began, Path: c.r.URL.Path,
		WithoutRole: s.cfg.HasRole != nil && !s.cfg.HasRole(c.user),
	}
	if p := c.subresource(); p.resource {
		in.Target = &p.Target
		connects := p.longRunning() && p.verb != "watch" // streams and proxies are recorded with their method
		if p.verb != "" && !connects {
			in.Verb = p.verb
		} else if in.Verb == "post" {
			in.Verb = "create"
		}
	}
	if host, _, err := net.SplitHostPort(c.r.RemoteAddr); err == nil {
		in.SourceIPs = []string{host}
	}
	in.UserAgent = c.r.UserAgent()
	c.entry = s.cfg.Audit.Begin(in)
	c.r = c.r.WithContext(audit.NewContext(c.r.Context(), c.entry))
	if c.entry != nil && c.path.longRunning() {
		c.reply.w.started = c.entry.Started
	}
}

// recorded completes the audit entry.
func (c *call) recorded() {
	if c.entry == nil {
		return
	}
	st := metav1.Status{Code: int32(c.reply.w.status)}
	if c.reply.refused != nil {
		st = *c.reply.refused
		c.entry.Response(&st)
	}
	c.entry.Decided(int(st.Code))
	c.entry.Complete(st)
}

// auditValue adds the returned object to the audit entry, if the policy asks for
// it.
func (h *objectHandler) auditValue(c *call, v api.Value) {
	if !c.entry.Wants(audit.RequestResponse) {
		return
	}
	if v.Object != nil {
		c.entry.Response(v.Object)
	} else if obj, err := h.api.Codec().Decode(v.Record); err == nil {
		c.entry.Response(obj)
	}
}

// auditPage adds the returned list to the audit entry, if the policy asks for
// it.
func (h *objectHandler) auditPage(c *call, p *api.Page) {
	if !c.entry.Wants(audit.RequestResponse) {
		return
	}
	var b bytes.Buffer
	if h.render.Page(&b, render.Form{Media: api.MediaJSON, As: render.Unconverted}, p) == nil {
		c.entry.Response(json.RawMessage(b.Bytes()))
	}
}

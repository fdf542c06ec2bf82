// Package render encodes objects, lists and watch events in the form that a
// client accepts: JSON, YAML or protobuf, as whole objects, as a Table, or as
// metadata only. Where the form allows it, stored bytes are copied without
// decoding them.
package render

import (
	"mime"
	"slices"
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// As is the kind into which objects are converted.
type As string

// The conversions of an object. Unconverted is the object itself.
const (
	Unconverted As = ""
	Table       As = "Table"
	Partial     As = "PartialObjectMetadata"
	PartialList As = "PartialObjectMetadataList"
)

// Form is the negotiated form of a response.
type Form struct {
	// Media is api.MediaJSON, MediaYAML or MediaProtobuf.
	Media string
	As    As
	// Version of meta.k8s.io for As, v1 or v1beta1.
	Version string
	Pretty  bool
	// Include selects the object in each table row: None, Metadata (the default) or Object.
	Include string
	// NoHeaders omits the column definitions of a table.
	NoHeaders bool
}

// maxClauses bounds the number of entries that are read from an Accept header.
const maxClauses = 64

// clause is one entry of an Accept header.
type clause struct {
	media  string
	params map[string]string
	q      float64
}

// Negotiate returns the preferred form of an Accept header that is available:
// Unconverted or one of can. Errors are of kind apierr NotAcceptable.
func Negotiate(accept string, can ...As) (Form, error) {
	for _, c := range clauses(accept) {
		if f, ok := c.form(can); ok {
			return f, nil
		}
	}
	return Form{}, apierr.NotAcceptable("only the following media types are accepted: %s, %s, %s",
		api.MediaJSON, api.MediaYAML, api.MediaProtobuf)
}

// NegotiateText is Negotiate for objects without a protobuf message, such as
// custom resources. Their metadata alone can still be sent as protobuf.
func NegotiateText(accept string, can ...As) (Form, error) {
	for _, c := range clauses(accept) {
		f, ok := c.form(can)
		needsMessage := f.Media == api.MediaProtobuf && f.As == Unconverted
		if ok && !needsMessage {
			return f, nil
		}
	}
	return Form{}, apierr.NotAcceptable("only the following media types are accepted: %s, %s", api.MediaJSON, api.MediaYAML)
}

// clauses returns the media types of an Accept header with their parameters,
// most preferred first.
func clauses(accept string) []clause {
	if strings.TrimSpace(accept) == "" {
		return []clause{{media: "*/*", q: 1}}
	}
	var out []clause
	for part := range strings.SplitSeq(accept, ",") {
		media, params, err := mime.ParseMediaType(strings.TrimSpace(part))
		if err != nil || len(out) == maxClauses {
			continue
		}
		c := clause{media: media, params: params, q: 1}
		if q, err := strconv.ParseFloat(params["q"], 64); err == nil {
			c.q = q
		}
		if c.q > 0 {
			out = append(out, c)
		}
	}
	slices.SortStableFunc(out, func(a, b clause) int {
		switch {
		case a.q > b.q:
			return -1
		case a.q < b.q:
			return 1
		}
		return 0
	})
	return out
}

// form returns the form that a clause requests, and whether it is available.
func (c clause) form(can []As) (Form, bool) {
	f := Form{Media: c.media}
	switch c.media {
	case "*/*", "application/*":
		f.Media = api.MediaJSON
	case api.MediaJSON, api.MediaYAML, api.MediaProtobuf:
	default:
		return f, false
	}
	if p, ok := c.params["pretty"]; ok {
		f.Pretty = p == "1"
	}
	as := As(c.params["as"])
	if as == Unconverted {
		return f, true
	}
	f.As = as
	f.Version = c.params["v"]
	knownVersion := f.Version == "v1" || f.Version == "v1beta1"
	known := c.params["g"] == "meta.k8s.io" && knownVersion
	protobufTable := as == Table && f.Media == api.MediaProtobuf // a Table has no protobuf form
	return f, known && slices.Contains(can, as) && !protobufTable
}

// ContentType returns the Content-Type of a response in this form.
func (f Form) ContentType() string { return f.Media }

// StreamType returns the Content-Type of a watch in this form.
func (f Form) StreamType() string {
	if f.Media == api.MediaJSON {
		return f.Media
	}
	return f.Media + ";stream=watch"
}

// Discovery reports whether an Accept header prefers aggregated discovery, and
// returns the requested version, v2 or v2beta1, and the content type.
func Discovery(accept string) (version, contentType string, ok bool) {
	for _, c := range clauses(accept) {
		switch {
		case c.media == api.MediaJSON && c.params["g"] == "apidiscovery.k8s.io" && c.params["as"] == "APIGroupDiscoveryList":
			if v := c.params["v"]; v == "v2" || v == "v2beta1" {
				return v, api.MediaJSON + ";g=apidiscovery.k8s.io;v=" + v + ";as=APIGroupDiscoveryList", true
			}
		case c.params["as"] == "" && servedMedia(c.media):
			return "", "", false
		}
	}
	return "", "", false
}

// servedMedia reports whether a media type or range of an Accept header includes one that the server writes.
func servedMedia(media string) bool {
	switch media {
	case api.MediaJSON, api.MediaYAML, api.MediaProtobuf, "*/*", "application/*":
		return true
	}
	return false
}

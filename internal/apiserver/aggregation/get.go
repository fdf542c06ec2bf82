package aggregation

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/safejson"
)

// maxAnswer limits the size in bytes of responses that are decoded here rather than proxied.
const maxAnswer = 16 << 20

// Get reads a JSON object as a user from the API server of a group version, which authorizes the user. path begins
// after the version. found is false if no other API server serves the group version.
func (a *APIs) Get(
	ctx context.Context, u api.User, gv schema.GroupVersion, path string, query url.Values, into any,
) (found bool, err error) {
	found, err = a.call(ctx, u, http.MethodGet, gv, path, query, into)
	return found, apierr.Foreign(err)
}

// call is like Get, with any method that needs no body.
func (a *APIs) call(
	ctx context.Context, u api.User, method string, gv schema.GroupVersion, path string, query url.Values, into any,
) (found bool, err error) {
	to, err := a.Find(ctx, gv.Group, gv.Version)
	if err != nil || to == nil {
		return false, err
	}
	at := url.URL{Path: "/apis/" + gv.Group + "/" + gv.Version + "/" + path, RawQuery: query.Encode()}
	to.Service.Path = at.String()
	code, body, err := a.send(ctx, method, *to, u)
	if err != nil {
		return true, apierr.Foreign(err) // a missing Service says nothing about the server's objects
	}
	if !succeeded(code) {
		refused := metav1.Status{}
		if json.Unmarshal(body, &refused) == nil && refused.Message != "" {
			return true, apierr.FromStatus(refused)
		}
		return true, fmt.Errorf("the server for %s answered with status %d", gv, code)
	}
	if err := safejson.Unmarshal(body, into); err != nil {
		return true, fmt.Errorf("decode the answer of the server for %s: %w", gv, err)
	}
	return true, nil
}

func succeeded(code int) bool { return code >= 200 && code <= 299 }

// send sends a request to the path of a server as a user.
func (a *APIs) send(ctx context.Context, method string, to webhook.Server, u api.User) (code int, body []byte, err error) {
	at, err := to.Address()
	if err != nil {
		return 0, nil, err
	}
	transport, err := a.cfg.Client.Transport(to)
	if err != nil {
		return 0, nil, err
	}
	r, err := http.NewRequestWithContext(ctx, method, at.String(), nil)
	if err != nil {
		return 0, nil, err
	}
	r.Header.Set("Accept", api.MediaJSON)
	Identify(r.Header, u)
	at.RawQuery = "" // for errors; the query may have a very long selector
	resp, err := transport.RoundTrip(r)
	if err != nil {
		return 0, nil, fmt.Errorf("%s: %w", at, err)
	}
	defer resp.Body.Close()
	if body, err = io.ReadAll(io.LimitReader(resp.Body, maxAnswer)); err != nil {
		return 0, nil, fmt.Errorf("%s: %w", at, err)
	}
	if err := safejson.CheckItems(body); err != nil {
		return 0, nil, fmt.Errorf("%s: %w", at, err)
	}
	return resp.StatusCode, body, nil
}

// Identify sets the X-Remote-* headers that name the user of a request, and removes any that the client
// sent. The aggregated server trusts them because of the front-proxy certificate.
func Identify(h http.Header, u api.User) {
	for name := range h {
		// CGI and WSGI servers do not distinguish _ from -.
		if strings.HasPrefix(strings.ReplaceAll(strings.ToLower(name), "_", "-"), "x-remote-") {
			delete(h, name)
		}
	}
	h.Set("X-Remote-User", exact(u.Name))
	if u.UID != "" {
		h.Set("X-Remote-Uid", u.UID)
	}
	for _, group := range u.Groups {
		h.Add("X-Remote-Group", exact(group))
	}
	for key, values := range u.Extra {
		for _, v := range values {
			h.Add("X-Remote-Extra-"+escape(key), v)
		}
	}
}

// exact quotes a name that HTTP would trim, so that " system:masters" does not arrive as another group.
func exact(name string) string {
	if name != strings.TrimSpace(name) {
		return strconv.Quote(name)
	}
	return name
}

// escape percent-encodes the bytes of a key that are invalid in a header name.
func escape(key string) string {
	var out strings.Builder
	for _, c := range []byte(key) {
		if c > ' ' && c < 0x7f && !strings.ContainsRune(`"(),/:;<=>?@[\]{}%`, rune(c)) {
			out.WriteByte(c)
		} else {
			fmt.Fprintf(&out, "%%%02X", c)
		}
	}
	return out.String()
}

package proxy

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"strconv"
	"strings"
	"testing"

	"golang.org/x/net/http2"
	"golang.org/x/net/http2/hpack"

	"github.com/wherry-project/wherry/internal/routing"
)

// askHTTP2 sends a GET for / with header fields that no client has checked. It takes them as "name: value".
func (w wire) askHTTP2(fields ...string) answer {
	w.t.Helper()
	var block bytes.Buffer
	encoder := hpack.NewEncoder(&block)
	for _, line := range append([]string{":method: GET", ":scheme: http", ":path: /"}, fields...) {
		name, value, _ := strings.Cut(line, ": ")
		check(w.t, encoder.WriteField(hpack.HeaderField{Name: name, Value: value}))
	}
	_, err := io.WriteString(w, http2.ClientPreface)
	check(w.t, err)
	framer := http2.NewFramer(w, w.r)
	framer.ReadMetaHeaders = hpack.NewDecoder(4096, nil)
	check(w.t, framer.WriteSettings())
	check(w.t, framer.WriteHeaders(http2.HeadersFrameParam{StreamID: 1, BlockFragment: block.Bytes(), EndStream: true, EndHeaders: true}))
	a := answer{Response: &http.Response{}}
	for ended := false; !ended; {
		frame, err := framer.ReadFrame()
		check(w.t, err)
		switch frame := frame.(type) {
		case *http2.MetaHeadersFrame:
			a.StatusCode, err = strconv.Atoi(frame.PseudoValue("status"))
			check(w.t, err)
			ended = frame.StreamEnded()
		case *http2.DataFrame:
			a.body += string(frame.Data())
			ended = frame.StreamEnded()
		case *http2.RSTStreamFrame:
			w.t.Fatalf("%q: the stream was reset with %v", fields, frame.ErrCode)
		}
	}
	_ = json.Unmarshal([]byte(a.body), &a.seen) // not every answer is an echo
	return a
}

func TestBackendGetsTheHostThatWasRouted(t *testing.T) {
	b := newBed(t)
	app := b.echo("app")
	public := filtered(rule("/", app), routing.Filters{RequestHeaders: &routing.HeaderChanges{Remove: []string{"X-Debug"}}})
	private := rule("/", app)
	private.BasicAuth = &routing.BasicAuth{}
	p := b.plan()
	p.port(1, "home", 80, "HTTP")
	p.host(1, "", "www.test", public)
	p.host(1, "", "admin.test", private)
	p.apply()
	equal(t, "two hosts", b.open(b.address(1)).askHTTP2(":authority: www.test", "host: admin.test").seen.Host, "www.test")
	equal(t, "only Host, public", b.open(b.address(1)).askHTTP2("host: WWW.test").seen.Host, "www.test")
	equal(t, "only Host, private", b.open(b.address(1)).askHTTP2("host: admin.test").result(), "401")
}

func TestPaddedHeaderPassesNoProtectedRoute(t *testing.T) {
	b := newBed(t)
	app := b.echo("app")
	private := rule("/", app)
	private.Conditions = &routing.Conditions{Headers: []routing.ValueMatch{{Name: "X-Area", Value: "admin"}}}
	private.BasicAuth = &routing.BasicAuth{}
	b.serveRules(private, rule("/", app))
	for _, c := range []struct{ value, want string }{{"admin", "401"}, {"admin ", "401"}, {"\tadmin", "401"}, {"shop", "app"}} {
		a := b.open(b.address(1)).askHTTP2(":authority: a.test", "x-area: "+c.value)
		if got := a.result(); got != c.want {
			t.Errorf("X-Area %q: got %s, want %s; the backend saw %q", c.value, got, c.want, a.seen.Header["X-Area"])
		}
	}
}

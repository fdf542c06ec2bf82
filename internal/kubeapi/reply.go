package kubeapi

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	utilnet "k8s.io/apimachinery/pkg/util/net"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/kubeapi/render"
	"github.com/wherry-project/wherry/internal/kubeapi/streaming"
)

const (
	// zipAbove is the size in bytes above which responses are compressed.
	zipAbove = 128 << 10
	// maxWarnings bounds the total size of a response's warnings, in bytes.
	maxWarnings = 4 << 10
)

// response writes the response to one request.
type response struct {
	w *recorder
	// request is the request as it arrived. Its context lacks the deadline and the audit entry: use call.r for those.
	request *http.Request
	// zippers holds gzip writers for reuse. readWait is Limits.Unread.
	zippers  *sync.Pool
	readWait time.Duration

	warn []string
	// refused is the error that was returned to the client, if any.
	refused *metav1.Status
}

// recorder is a ResponseWriter that records the status of the response.
type recorder struct {
	http.ResponseWriter
	status int
	// started is called when the response starts, unless it is nil.
	started func(status int)
}

func (w *recorder) begin(status int) {
	if w.status != 0 {
		return
	}
	w.status = status
	if w.started != nil {
		w.started(status)
	}
}

// WriteHeader implements http.ResponseWriter.
func (w *recorder) WriteHeader(status int) {
	w.begin(status)
	w.ResponseWriter.WriteHeader(status)
}

// Write implements http.ResponseWriter.
func (w *recorder) Write(p []byte) (int, error) {
	w.begin(http.StatusOK)
	return w.ResponseWriter.Write(p)
}

// Unwrap supports http.ResponseController.
func (w *recorder) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// Hijack implements http.Hijacker.
func (w *recorder) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	w.begin(http.StatusSwitchingProtocols)
	return http.NewResponseController(w.ResponseWriter).Hijack()
}

// body writes a response. A short response is sent at once, with its length. A
// long response is streamed, and compressed if the client accepts gzip.
type body struct {
	to     *response
	status int
	short  bytes.Buffer
	zip    *gzip.Writer
	begun  bool
}

// Write implements io.Writer.
func (b *body) Write(p []byte) (int, error) {
	if !b.begun {
		if b.short.Len()+len(p) <= zipAbove {
			return b.short.Write(p)
		}
		if err := b.begin(); err != nil {
			return 0, err
		}
	}
	if b.zip != nil {
		return b.zip.Write(p)
	}
	return b.to.w.Write(p)
}

// begin sends the header of a long response and the buffered data.
func (b *body) begin() error {
	b.begun = true
	if acceptsZip(b.to.request) {
		h := b.to.w.Header()
		h.Set("Content-Encoding", "gzip")
		h.Add("Vary", "Accept-Encoding")
		b.zip = b.to.zippers.Get().(*gzip.Writer)
		b.zip.Reset(b.to.w)
	}
	b.to.w.WriteHeader(b.status)
	first := b.short.Bytes()
	b.short = bytes.Buffer{}
	_, err := b.Write(first)
	return err
}

// end sends the remaining data.
func (b *body) end() error {
	if !b.begun {
		b.to.w.Header().Set("Content-Length", strconv.Itoa(b.short.Len()))
		b.to.w.WriteHeader(b.status)
		_, err := b.to.w.Write(b.short.Bytes())
		return err
	}
	if b.zip == nil {
		return nil
	}
	err := b.zip.Close()
	b.zip.Reset(nil)
	b.to.zippers.Put(b.zip)
	return err
}

func acceptsZip(r *http.Request) bool {
	for _, line := range r.Header.Values("Accept-Encoding") {
		for part := range strings.SplitSeq(line, ",") {
			name, params, _ := strings.Cut(strings.TrimSpace(part), ";")
			if strings.EqualFold(strings.TrimSpace(name), "gzip") && strings.ReplaceAll(params, " ", "") != "q=0" {
				return true
			}
		}
	}
	return false
}

// answer sends a response with the output of write as its body. It returns an
// error of write if nothing has been sent yet, and otherwise aborts the
// response.
func (r *response) answer(status int, contentType string, write func(w *body) error) error {
	b := &body{to: r, status: status}
	r.w.Header().Set("Content-Type", contentType)
	r.writeWarnings()
	err := write(b)
	if err == nil {
		err = b.end()
	}
	if err != nil && r.w.status != 0 {
		panic(http.ErrAbortHandler) // too late to send a Status
	}
	return err
}

// object writes an object that is not stored as the response.
func (r *response) object(status int, obj runtime.Object) error {
	f, err := negotiateForm(r.request, render.Negotiate)
	if err != nil {
		return err
	}
	f.As = render.Unconverted
	return r.answer(status, f.ContentType(), func(w *body) error { return render.Object(w, f, obj) })
}

// fail sends an error as a Status.
func (r *response) fail(err error) {
	if r.w.status != 0 {
		return
	}
	if errors.Is(err, errNoPage) {
		_ = r.text(http.StatusNotFound, err.Error()+"\n") // an error only means that the client is gone
		return
	}
	st := apierr.StatusOf(err)
	r.refused = &st
	if st.Details != nil && st.Details.RetryAfterSeconds > 0 {
		r.w.Header().Set("Retry-After", strconv.Itoa(int(st.Details.RetryAfterSeconds)))
	}
	f, ferr := render.Negotiate(r.request.Header.Get("Accept"))
	if ferr != nil {
		f = render.Form{Media: api.MediaJSON}
	}
	// An error only means that the client is gone.
	_ = r.answer(int(st.Code), f.ContentType(), func(w *body) error { return render.Object(w, f, &st) })
}

// writeWarnings adds the Warning headers, which clients such as kubectl print.
func (r *response) writeWarnings() {
	used := 0
	for i, text := range r.warn {
		if slices.Contains(r.warn[:i], text) {
			continue
		}
		used += len(text)
		if used > maxWarnings {
			return
		}
		text = strings.Join(strings.Fields(text), " ") // a header cannot contain line breaks
		if h, err := utilnet.NewWarningHeader(299, "-", text); err == nil {
			r.w.Header().Add("Warning", h)
		}
	}
}

func (r *response) text(status int, text string) error {
	r.w.Header().Set("X-Content-Type-Options", "nosniff")
	return r.answer(status, "text/plain; charset=utf-8", func(w *body) error {
		_, err := w.Write([]byte(text))
		return err
	})
}

// json writes a value as indented JSON.
func (r *response) json(v any) error {
	b, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		return err
	}
	return r.answer(http.StatusOK, api.MediaJSON, func(w *body) error {
		_, err := w.Write(b)
		return err
	})
}

// tagged writes a document with an ETag, or 304 if the client already has it.
func (r *response) tagged(contentType string, doc []byte, hash string) error {
	tag := `"` + hash + `"`
	r.w.Header().Set("Etag", tag)
	for _, have := range strings.Split(r.request.Header.Get("If-None-Match"), ",") {
		if strings.TrimSpace(have) == tag {
			r.w.WriteHeader(http.StatusNotModified)
			return nil
		}
	}
	return r.answer(http.StatusOK, contentType, func(w *body) error {
		_, err := w.Write(doc)
		return err
	})
}

// document writes a discovery document, or a 404 if ok is false.
func (r *response) document(obj runtime.Object, ok bool) error {
	if !ok {
		return errNoPage
	}
	return r.object(http.StatusOK, obj)
}

// upgraded drops an error that was already sent to the client.
func (r *response) upgraded(err error) error {
	if err == nil || streaming.Answered(err) || r.w.status != 0 {
		return nil
	}
	return err
}

// send writes a part of a long response, which the client must read in time. It
// sets the write deadline only once the timeout has expired. Setting the
// deadline before each part, and clearing it afterwards for idle streams, would
// double the cost of a small part over HTTP/2.
func (r *response) send(write func() error) error {
	late := make(chan struct{})
	limit := time.AfterFunc(r.readWait, func() {
		defer close(late)
		// This aborts the write in progress. If deadlines are not supported, the
		// client may take longer.
		_ = http.NewResponseController(r.w).SetWriteDeadline(time.Now().Add(-time.Second))
	})
	err := write()
	if !limit.Stop() {
		<-late
		return errors.Join(err, errUnread)
	}
	return err
}

var errUnread = errors.New("the client does not read")

// unlimit removes the server's read and write deadlines from the connection for
// the duration of this request.
func (r *response) unlimit() error {
	rc := http.NewResponseController(r.w)
	for _, set := range []func(time.Time) error{rc.SetReadDeadline, rc.SetWriteDeadline} {
		if err := set(time.Time{}); err != nil && !errors.Is(err, http.ErrNotSupported) {
			return err
		}
	}
	return nil
}

// unread allows the response to be sent before the request body, which the
// handler may never read, has arrived. The returned function bounds the time for
// reading the rest of the body. HTTP/2 needs none of this: the stream ends with
// the response.
func (r *response) unread() (after func()) {
	if r.request.ProtoMajor != 1 {
		return func() {}
	}
	rc := http.NewResponseController(r.w)
	_ = rc.EnableFullDuplex()                                            // always supported by HTTP/1
	return func() { _ = rc.SetReadDeadline(time.Now().Add(headerWait)) } // fails only if the connection is closed
}

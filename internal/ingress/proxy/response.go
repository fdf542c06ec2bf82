package proxy

import (
	"errors"
	"net/http"
	"strconv"
	"sync"

	"github.com/wherry-project/wherry/internal/ingress/proxy/server"
)

// response is the answer to a client. It applies the selected filters, and counts what is sent.
type response struct {
	http.ResponseWriter
	server *server.Server
	sel    *selection

	cookies []string // for the client
	status  int
	length  int64 // announced by the endpoint
	sent    int64
	err     error // for the access log
}

// WriteHeader drops informational responses, as nginx and Envoy do by default. ReverseProxy writes them within the transport's read
// loop, so a client that does not read would stall all requests on an HTTP/2 connection. After an informational 101, a proxy in front
// would also begin to tunnel. A real upgrade hijacks the connection instead.
func (w *response) WriteHeader(status int) {
	if status >= http.StatusOK {
		w.ResponseWriter.WriteHeader(status)
	}
}

// Write implements http.ResponseWriter.
func (w *response) Write(p []byte) (int, error) {
	n, err := w.ResponseWriter.Write(p)
	w.sent += int64(n)
	return n, err
}

// Unwrap serves http.ResponseController.
func (w *response) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// begin adds the headers that every response needs, and applies the filters to h.
func (w *response) begin(status int, h http.Header) {
	w.status = status
	w.sel.filterResponse(h)
	if len(w.cookies) > 0 {
		w.Header()["Set-Cookie"] = w.cookies
	}
	if w.server.Draining() && status != http.StatusSwitchingProtocols {
		w.Header().Set("Connection", "close")
	}
}

// refuse answers with a status, and returns false. Only the access log gets the reason.
func (w *response) refuse(status int, reason error) bool {
	w.err = reason
	w.begin(status, w.Header())
	if w.sel.wantsGRPCStatus() {
		w.refuseGRPC(status)
	} else {
		http.Error(w, strconv.Itoa(status)+" "+http.StatusText(status), status)
	}
	return false
}

func (w *response) redirect(status int, location string) bool {
	w.Header().Set("Location", location)
	return w.refuse(status, nil)
}

// dismiss makes the client repeat its request on a new connection.
func (w *response) dismiss(reason string) bool {
	w.Header().Set("Connection", "close")
	return w.refuse(http.StatusMisdirectedRequest, errors.New(reason))
}

// Large buffers save system calls. Streams get small buffers, because they hold them for long.
const (
	smallBuffer = 32 << 10
	largeBuffer = 128 << 10
)

var (
	smallBuffers = sync.Pool{New: func() any { return new([smallBuffer]byte) }}
	largeBuffers = sync.Pool{New: func() any { return new([largeBuffer]byte) }}
)

// Get implements httputil.BufferPool.
func (w *response) Get() []byte {
	if w.length >= largeBuffer {
		return largeBuffers.Get().(*[largeBuffer]byte)[:]
	}
	return smallBuffers.Get().(*[smallBuffer]byte)[:]
}

// Put implements httputil.BufferPool.
func (w *response) Put(b []byte) {
	if len(b) == largeBuffer {
		largeBuffers.Put((*[largeBuffer]byte)(b))
	} else {
		smallBuffers.Put((*[smallBuffer]byte)(b))
	}
}

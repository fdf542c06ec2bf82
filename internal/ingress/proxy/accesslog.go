package proxy

import (
	"cmp"
	"io"
	"net/netip"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	logDelay   = 50 * time.Millisecond
	maxPending = 1 << 20
	maxValue   = 1024
)

// accessLog writes lines in batches. Requests never wait for it: lines are dropped if out does not keep up.
type accessLog struct {
	out     io.Writer
	dropped atomic.Uint64

	writing sync.Mutex
	spare   []byte

	mu        sync.Mutex
	pending   []byte
	lines     uint64 // in pending
	scheduled bool   // a flush will follow
}

func (l *accessLog) add(x *exchange, took time.Duration) {
	if l.out != nil {
		l.addLine(x.appendLine(make([]byte, 0, 512), took))
	}
}

func (l *accessLog) addLine(line []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if len(l.pending) > maxPending {
		l.dropped.Add(1)
		return
	}
	l.pending = append(l.pending, line...)
	l.lines++
	if !l.scheduled {
		l.scheduled = true
		time.AfterFunc(logDelay, l.flush)
	}
}

func (l *accessLog) flush() {
	l.writing.Lock()
	defer l.writing.Unlock()
	l.mu.Lock()
	batch := l.pending
	lines := l.lines
	l.pending = l.spare[:0]
	l.lines = 0
	l.scheduled = false
	l.mu.Unlock()
	l.spare = batch
	if lines > 0 {
		if _, err := l.out.Write(batch); err != nil {
			l.dropped.Add(lines)
		}
	}
}

// appendLine formats the exchange as logfmt. It omits the query and the referrer, which often contain secrets.
func (x *exchange) appendLine(b []byte, took time.Duration) []byte {
	b = appendStart(b, x.req.start, x.req.client)
	b = appendField(b, " method=", x.req.in.Method)
	b = appendField(b, " scheme=", x.req.scheme)
	b = appendField(b, " host=", cmp.Or(x.req.host, x.req.in.Host))
	b = appendField(b, " path=", cmp.Or(x.req.path.Escaped, x.req.in.URL.RawPath, x.req.in.URL.Path))
	b = appendField(b, " protocol=", x.req.in.Proto)
	b = strconv.AppendInt(append(b, " status="...), int64(x.res.status), 10)
	b = strconv.AppendInt(append(b, " bytes="...), x.res.sent, 10)
	b = strconv.AppendInt(append(b, " ms="...), took.Milliseconds(), 10)
	b = appendRoute(b, x.sel.gateway, x.sel.route)
	if x.forwarder.endpoint != nil {
		b = appendField(b, " backend=", x.forwarder.backend.key)
		b = appendField(b, " endpoint=", x.forwarder.endpoint.address)
	}
	b = appendField(b, " agent=", x.req.in.UserAgent())
	if x.res.err != nil {
		b = appendField(b, " error=", x.res.err.Error())
	}
	return append(b, '\n')
}

// appendLine formats the finished stream as logfmt.
func (s *stream) appendLine(b []byte) []byte {
	b = appendStart(b, s.start, s.client)
	b = appendField(b, " host=", s.name)
	b = appendField(b, " port=", s.port.number)
	b = appendField(b, " protocol=", string(s.protocol))
	b = strconv.AppendInt(append(b, " received="...), s.received, 10)
	b = strconv.AppendInt(append(b, " bytes="...), s.sent, 10)
	b = strconv.AppendInt(append(b, " ms="...), time.Since(s.start).Milliseconds(), 10)
	b = appendRoute(b, s.port, s.route)
	b = appendField(b, " backend=", s.backend)
	if s.endpoint != nil {
		b = appendField(b, " endpoint=", s.endpoint.address)
	}
	if s.err != nil {
		b = appendField(b, " error=", s.err.Error())
	}
	return append(b, '\n')
}

func appendStart(b []byte, start time.Time, client netip.Addr) []byte {
	b = start.UTC().AppendFormat(append(b, "time="...), "2006-01-02T15:04:05.000Z")
	return client.AppendTo(append(b, " client="...))
}

// appendRoute accepts a nil port and a nil route.
func appendRoute(b []byte, p *portInfo, r *route) []byte {
	if p != nil {
		b = appendField(b, " gateway=", p.gateway)
	}
	if r == nil {
		return b
	}
	b = appendField(b, " kind=", r.metrics.labels.kind)
	b = appendField(b, " namespace=", r.Source.Namespace)
	if r.metrics.labels.gateway == "" {
		return appendField(b, " ingress=", r.Source.Name)
	}
	return appendField(b, " route=", r.Source.Name)
}

func appendField(b []byte, key, value string) []byte {
	if value == "" {
		return b
	}
	b = append(b, key...)
	value = value[:min(len(value), maxValue)]
	for i := range len(value) {
		if c := value[i]; c <= ' ' || c > '~' || c == '"' || c == '=' || c == '\\' {
			return strconv.AppendQuoteToASCII(b, value)
		}
	}
	return append(b, value...)
}

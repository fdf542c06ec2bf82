package proxy

import (
	"cmp"
	"io"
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
	if l.out == nil {
		return
	}
	line := x.appendLine(make([]byte, 0, 512), took)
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
	b = x.start.UTC().AppendFormat(append(b, "time="...), "2006-01-02T15:04:05.000Z")
	b = x.client.AppendTo(append(b, " client="...))
	b = appendField(b, " method=", x.in.Method)
	b = appendField(b, " scheme=", x.scheme)
	b = appendField(b, " host=", cmp.Or(x.host, x.in.Host))
	b = appendField(b, " path=", cmp.Or(x.path.Escaped, x.in.URL.RawPath, x.in.URL.Path))
	b = appendField(b, " protocol=", x.in.Proto)
	b = strconv.AppendInt(append(b, " status="...), int64(x.status), 10)
	b = strconv.AppendInt(append(b, " bytes="...), x.sent, 10)
	b = strconv.AppendInt(append(b, " ms="...), took.Milliseconds(), 10)
	if x.route != nil {
		b = appendField(b, " namespace=", x.route.Source.Namespace)
		b = appendField(b, " ingress=", x.route.Source.Name)
	}
	if x.endpoint != nil {
		b = appendField(b, " backend=", x.backend.key)
		b = appendField(b, " endpoint=", x.endpoint.address)
	}
	b = appendField(b, " agent=", x.in.UserAgent())
	if x.err != nil {
		b = appendField(b, " error=", x.err.Error())
	}
	return append(b, '\n')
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

package streaming

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/coder/websocket"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// The channels of a WebSocket. The first byte of each message is the channel.
const (
	stdinChannel = iota
	stdoutChannel
	stderrChannel
	errorChannel
	resizeChannel
	closeSignal = 255
)

// The subprotocols in order of preference. A client need not offer a subprotocol.
const (
	v5          = "v5.channel.k8s.io"
	v4          = "v4.channel.k8s.io"
	v4Base64    = "v4.base64.channel.k8s.io"
	v1          = "channel.k8s.io"
	v1Base64    = "base64.channel.k8s.io"
	maxResize   = 1 << 10
	maxInBase64 = 1 << 20
)

func execProtocols() []string { return []string{v5, v4, v4Base64, v1, v1Base64} }

// accept upgrades to WebSocket. Like Kubernetes, it does not check the request's Origin, which
// clients set arbitrarily; a certificate or token authenticates the user.
func accept(w http.ResponseWriter, r *http.Request, protocols []string) (*websocket.Conn, error) {
	if asked := offered(r); len(asked) > 0 && !overlap(asked, protocols) {
		return nil, apierr.BadRequest("unable to upgrade: requested protocol(s) are not supported: %v; supports %v", asked, protocols)
	}
	c, err := websocket.Accept(w, r, &websocket.AcceptOptions{
		Subprotocols: protocols, InsecureSkipVerify: true, CompressionMode: websocket.CompressionDisabled,
	})
	if err != nil {
		return nil, errAnswered{err}
	}
	c.SetReadLimit(-1) // no limit, because messages are read in small parts
	return c, nil
}

// errAnswered wraps an error that occurred after the response had begun.
type errAnswered struct{ error }

// Unwrap returns the wrapped error.
func (e errAnswered) Unwrap() error { return e.error }

// Answered reports whether an error of Exec or PortForward occurred after the response had begun,
// so that no error response can be sent.
func Answered(err error) bool {
	var e errAnswered
	return errors.As(err, &e)
}

func offered(r *http.Request) (out []string) {
	for _, line := range r.Header.Values("Sec-WebSocket-Protocol") {
		for p := range strings.SplitSeq(line, ",") {
			p = strings.TrimSpace(p)
			if p != "" {
				out = append(out, p)
			}
		}
	}
	return out
}

func overlap(a, b []string) bool {
	for _, x := range a {
		for _, y := range b {
			if strings.EqualFold(x, y) {
				return true
			}
		}
	}
	return false
}

func execWebSocket(w http.ResponseWriter, r *http.Request, o Options, run Session) error {
	c, err := accept(w, r, execProtocols())
	if err != nil {
		return err
	}
	defer c.CloseNow()
	ctx, cancel := context.WithCancel(r.Context())
	defer cancel()

	protocol := c.Subprotocol()
	ch := &channels{conn: c, ctx: ctx, halfClose: protocol == v5, base64: protocol == v4Base64 || protocol == v1Base64}
	s := ch.streams(o)
	// An empty message confirms to the client that the connection is established.
	if err := ch.ready(o); err != nil {
		return errAnswered{err}
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer cancel()
		ch.read()
	}()

	exit, err := run(ctx, s)
	status := outcome(exit, err)
	asJSON := protocol == v5 || protocol == v4 || protocol == v4Base64
	if err := writeOutcome(ch.writer(errorChannel), status, asJSON); err == nil {
		c.Close(websocket.StatusNormalClosure, "")
	}
	c.CloseNow()
	ch.closeStdin()
	<-done
	return nil
}

// channels are the streams of one WebSocket.
type channels struct {
	conn              *websocket.Conn
	ctx               context.Context // of the connection, for writes
	halfClose, base64 bool

	stdin  *io.PipeWriter
	unread *io.PipeReader
	buffer []byte // for copying to stdin
	resize sizes
}

func (c *channels) streams(o Options) (s Streams) {
	if o.Stdin {
		c.unread, c.stdin = io.Pipe()
		c.buffer = make([]byte, 32<<10)
		s.Stdin = c.unread
	}
	if o.Stdout {
		s.Stdout = c.writer(stdoutChannel)
	}
	if o.Stderr && !o.TTY {
		s.Stderr = c.writer(stderrChannel)
	}
	if o.TTY {
		c.resize = newSizes()
		s.Resize = c.resize
	}
	return s
}

func (c *channels) ready(o Options) error {
	first := byte(errorChannel)
	switch {
	case o.Stdout:
		first = stdoutChannel
	case o.Stderr:
		first = stderrChannel
	}
	_, err := c.writer(first).Write(nil)
	return err
}

// closeStdin unblocks the reader goroutine if it is waiting for the command to consume input.
func (c *channels) closeStdin() {
	if c.unread != nil {
		c.unread.Close()
	}
}

// read distributes the client's messages until it disconnects.
func (c *channels) read() {
	defer func() {
		if c.stdin != nil {
			c.stdin.Close()
		}
		if c.resize != nil {
			close(c.resize)
		}
	}()
	c.each(c.input)
}

// each passes the client's messages to handle, until the client disconnects or handle fails.
func (c *channels) each(handle func(channel byte, msg io.Reader) error) {
	for {
		_, msg, err := c.conn.Reader(c.ctx)
		if err != nil {
			return
		}
		if err := c.message(msg, handle); err != nil {
			return
		}
		if _, err := io.Copy(io.Discard, msg); err != nil {
			return
		}
	}
}

// message decodes one message and passes it to handle. An error ends the connection.
func (c *channels) message(msg io.Reader, handle func(channel byte, msg io.Reader) error) error {
	var head [1]byte
	if _, err := io.ReadFull(msg, head[:]); err != nil {
		if errors.Is(err, io.EOF) {
			return nil // ignore empty messages
		}
		return err
	}
	channel := head[0]
	if c.halfClose && channel == closeSignal {
		return c.close(msg)
	}
	if c.base64 {
		channel -= '0'
		b, err := io.ReadAll(io.LimitReader(msg, maxInBase64))
		if err != nil {
			return err
		}
		msg = base64.NewDecoder(base64.StdEncoding, strings.NewReader(string(b)))
	}
	return handle(channel, msg)
}

// input handles a message to a command.
func (c *channels) input(channel byte, msg io.Reader) error {
	switch {
	case channel == stdinChannel && c.stdin != nil:
		// The connection continues after the program has closed its input.
		if _, err := io.CopyBuffer(c.stdin, msg, c.buffer); err != nil && !errors.Is(err, io.ErrClosedPipe) {
			return err
		}
	case channel == resizeChannel && c.resize != nil:
		var size api.TerminalSize
		if err := json.NewDecoder(io.LimitReader(msg, maxResize)).Decode(&size); err == nil {
			c.resize.put(size)
		}
	}
	return nil
}

// close handles the message that ends one of the client's streams.
func (c *channels) close(msg io.Reader) error {
	var which [1]byte
	if _, err := io.ReadFull(msg, which[:]); err != nil {
		return err
	}
	if which[0] == stdinChannel && c.stdin != nil {
		return c.stdin.Close()
	}
	return nil
}

func (c *channels) writer(channel byte) *channelWriter { return &channelWriter{c, channel} }

// channelWriter writes messages to one channel.
type channelWriter struct {
	c       *channels
	channel byte
}

// Write implements io.Writer; each call is one message.
func (w *channelWriter) Write(p []byte) (int, error) {
	ctx, cancel := context.WithTimeout(w.c.ctx, writeWait)
	defer cancel()
	kind := websocket.MessageBinary
	msg := make([]byte, 0, len(p)+1)
	if w.c.base64 {
		kind = websocket.MessageText
		msg = base64.StdEncoding.AppendEncode(append(msg, '0'+w.channel), p)
	} else {
		msg = append(append(msg, w.channel), p...)
	}
	if err := w.c.conn.Write(ctx, kind, msg); err != nil {
		return 0, err
	}
	return len(p), nil
}

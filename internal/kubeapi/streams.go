package kubeapi

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/kubeapi/streaming"
)

// streamHandler connects clients to the containers of pods.
type streamHandler struct {
	pods   api.PodStreams // may be nil
	access *access
}

// serve serves a pod's log, exec, attach and portforward.
func (h *streamHandler) serve(c *call) error {
	t := c.path.Target
	verb := c.path.streamVerb()
	allowedPost := c.r.Method == http.MethodPost && verb != "get" // a log can only be read
	switch {
	case t.Namespace == "":
		return errNotServed()
	case c.r.Method != http.MethodGet && !allowedPost:
		return apierr.MethodNotAllowed("pods/"+t.Subresource, c.r.Method)
	}
	if err := h.access.mayStream(c, verb); err != nil {
		return err
	}
	if h.pods == nil {
		return apierr.Unavailable("this server has no connection to nodes, so it cannot serve pods/%s", t.Subresource)
	}
	switch t.Subresource {
	case "log":
		return h.log(c)
	case "portforward":
		ports, err := streaming.Ports(c.r)
		if err != nil {
			return err
		}
		options := &corev1.PodPortForwardOptions{}
		for _, port := range ports {
			options.Ports = append(options.Ports, int32(port))
		}
		if err := h.access.review(c, options); err != nil {
			return err
		}
		if err := h.pods.Ready(c.r.Context(), c.user, t.Namespace, t.Name, nil); err != nil {
			return err
		}
		return c.reply.upgraded(streaming.PortForward(c.reply.w, c.r, func(ctx context.Context, port uint16) (net.Conn, error) {
			return h.pods.Dial(ctx, c.user, t.Namespace, t.Name, port)
		}))
	}
	return h.exec(c)
}

// exec serves exec and attach.
func (h *streamHandler) exec(c *call) error {
	q := c.r.URL.Query()
	o := streaming.Options{Stdin: isTrue(q, "stdin"), Stdout: isTrue(q, "stdout"), Stderr: isTrue(q, "stderr"), TTY: isTrue(q, "tty")}
	if !o.Stdin && !o.Stdout && !o.Stderr {
		return apierr.BadRequest("you must specify at least 1 of stdin, stdout, stderr")
	}
	t := c.path.Target
	command := q["command"]
	if t.Subresource == "attach" {
		command = nil
	} else if len(command) == 0 {
		return apierr.Invalid("PodExecOptions", t.Name, field.ErrorList{field.Required(field.NewPath("command"), "")})
	}
	in := q.Get("container")
	options := runtime.Object(&corev1.PodExecOptions{Stdin: o.Stdin, Stdout: o.Stdout, Stderr: o.Stderr,
		TTY: o.TTY, Container: in, Command: command})
	if t.Subresource == "attach" {
		options = &corev1.PodAttachOptions{Stdin: o.Stdin, Stdout: o.Stdout, Stderr: o.Stderr, TTY: o.TTY, Container: in}
	}
	if err := h.access.review(c, options); err != nil {
		return err
	}
	if err := h.pods.Ready(c.r.Context(), c.user, t.Namespace, t.Name, &in); err != nil {
		return err
	}
	return c.reply.upgraded(streaming.Exec(c.reply.w, c.r, o, func(ctx context.Context, s streaming.Streams) (int, error) {
		code, err := h.pods.Exec(ctx, c.user, api.ExecRequest{
			Namespace: t.Namespace, Pod: t.Name, Container: in, Command: command, TTY: o.TTY,
			Stdin: s.Stdin, Stdout: s.Stdout, Stderr: s.Stderr, Resize: s.Resize,
		})
		if why := authn.Revoked(c.r.Context()); why != nil && err != nil {
			err = why // err would blame the node
		}
		return code, err
	}))
}

// log serves a container's log.
func (h *streamHandler) log(c *call) error {
	t := c.path.Target
	o, err := logOptions(c.r.URL.Query(), t.Name)
	if err != nil {
		return err
	}
	r, err := h.pods.Logs(c.r.Context(), c.user, t.Namespace, t.Name, o)
	if err != nil {
		return err
	}
	defer r.Close()
	if streaming.Requested(c.r) {
		return c.reply.upgraded(streaming.Log(c.reply.w, c.r, r))
	}
	c.reply.w.Header().Set("Content-Type", "text/plain")
	c.reply.w.WriteHeader(http.StatusOK)
	rc := http.NewResponseController(c.reply.w)
	if err := rc.Flush(); err != nil {
		return err
	}
	buf := make([]byte, 32<<10)
	midLine := false
	for {
		n, err := r.Read(buf)
		if n > 0 {
			midLine = buf[n-1] != '\n'
			serr := c.reply.send(func() error {
				if _, err := c.reply.w.Write(buf[:n]); err != nil {
					return err
				}
				return rc.Flush()
			})
			if serr != nil {
				panic(http.ErrAbortHandler) // the client is gone or too slow, and the log is incomplete
			}
		}
		switch {
		case err == nil:
		case errors.Is(err, io.EOF):
			return nil
		case o.Follow: // clients expect a followed log to end at any time, and show an abort as INTERNAL_ERROR
			return c.endFollowedLog(err, midLine)
		default:
			panic(http.ErrAbortHandler) // abort, so that the client does not take this for the end of the log
		}
	}
}

// endFollowedLog ends a log with a line that says why the rest is missing.
func (c *call) endFollowedLog(cause error, midLine bool) error {
	if c.r.Context().Err() != nil {
		cause = cmp.Or(authn.Revoked(c.r.Context()), errors.New("the server ended the request"))
	}
	note := "[wherry: the log is interrupted: " + cause.Error() + "]\n"
	if midLine {
		note = "\n" + note
	}
	_ = c.reply.send(func() error { // fails only if the client has disconnected
		_, err := io.WriteString(c.reply.w, note)
		return err
	})
	return nil
}

// logOptions parses the parameters of a log request.
func logOptions(q url.Values, pod string) (*corev1.PodLogOptions, error) {
	o := &corev1.PodLogOptions{
		Container: q.Get("container"), Follow: isTrue(q, "follow"), Previous: isTrue(q, "previous"), Timestamps: isTrue(q, "timestamps"),
	}
	for name, into := range map[string]**int64{"tailLines": &o.TailLines, "limitBytes": &o.LimitBytes, "sinceSeconds": &o.SinceSeconds} {
		text := q.Get(name)
		if text == "" {
			continue
		}
		n, err := strconv.ParseInt(text, 10, 64)
		if err != nil {
			return nil, apierr.BadRequest("%w", err)
		}
		*into = &n
	}
	if text := q.Get("sinceTime"); text != "" {
		at, err := time.Parse(time.RFC3339, text)
		if err != nil {
			return nil, apierr.BadRequest("%w", err)
		}
		o.SinceTime = &metav1.Time{Time: at}
	}
	var errs field.ErrorList
	if s := q.Get("stream"); s != "" && s != corev1.LogStreamAll {
		errs = append(errs, field.NotSupported(field.NewPath("stream"), s, []string{corev1.LogStreamAll}))
	}
	if len(errs) > 0 {
		return nil, apierr.Invalid("PodLogOptions", pod, errs)
	}
	return o, nil
}

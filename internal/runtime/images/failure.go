package images

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/apierr"
)

// unreachable is the error of a request that got no answer.
type unreachable struct {
	host string
	err  error
}

func (e *unreachable) Unwrap() error { return e.err }

func (e *unreachable) Error() string {
	remedy := "check the image's name and the node's network"
	invalid, _ := errors.AsType[x509.CertificateInvalidError](e.err)
	switch {
	case wraps[x509.UnknownAuthorityError](e.err):
		remedy = "add its CA to the setting registries"
	case invalid.Reason == x509.Expired:
		remedy = "check the node's clock, or renew the certificate"
	case wraps[*tls.CertificateVerificationError](e.err):
		remedy = "correct its certificate, or set skip-verify for it in the setting registries"
	case wraps[tls.RecordHeaderError](e.err):
		remedy = "if it has no TLS, set plain-http for it in the setting registries"
	}
	return fmt.Sprintf("no answer from %s (%v): %s", e.host, e.err, remedy)
}

func wraps[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}

// notConnected reports whether err occurred before there was a connection.
func notConnected(err error) bool {
	op, ok := errors.AsType[*net.OpError](err)
	return ok && op.Op == "dial"
}

// refusal is an answer of a registry or its token service with an error status.
type refusal struct {
	host, what string
	login      string // describes the login that was used; empty if there was none
	status     int
	said       string
	after      time.Duration // from Retry-After
}

// newRefusal reads and closes the answer. Only errors in a registry's format are retained, because the
// author of a pod sees the message, and a redirect may have led to any server.
func newRefusal(resp *http.Response, what, login string) *refusal {
	defer resp.Body.Close()
	e := &refusal{
		host:   resp.Request.URL.Host,
		what:   what,
		login:  login,
		status: resp.StatusCode,
		said:   http.StatusText(resp.StatusCode),
	}
	var body struct {
		Errors []struct{ Code, Message string }
	}
	if json.NewDecoder(io.LimitReader(resp.Body, 64<<10)).Decode(&body) == nil && len(body.Errors) > 0 {
		e.said = fmt.Sprintf("%.300s", strings.Join(strings.Fields(body.Errors[0].Code+": "+body.Errors[0].Message), " "))
	}
	after := resp.Header.Get("Retry-After")
	if seconds, err := strconv.ParseUint(after, 10, 31); err == nil {
		e.after = time.Duration(seconds) * time.Second
	} else if at, err := http.ParseTime(after); err == nil {
		e.after = time.Until(at).Round(time.Second)
	}
	return e
}

func (e *refusal) Error() string {
	who := "without credentials"
	remedy := "see the registry's log"
	if e.login != "" {
		who = "to " + e.login
	}
	switch kind := e.kind(); {
	case kind == apierr.ErrNotFound:
		return fmt.Sprintf("%s does not have %s (%d %s): check the image's name and tag, or import the image with `wherry image import`",
			e.host, e.what, e.status, e.said)
	case kind == apierr.ErrUnauthorized && e.login == "":
		remedy = "check the image's name; if the image is private, name a Secret with credentials for this registry in imagePullSecrets"
	case kind == apierr.ErrUnauthorized:
		remedy = "check the image's name, the password, and that this user may read the repository"
	case kind == apierr.ErrTooManyRequests && e.after > 0:
		remedy = fmt.Sprintf("wait for %v, or use credentials or a mirror", e.after)
	case kind == apierr.ErrTooManyRequests:
		remedy = "wait, or use credentials or a mirror"
	}
	return fmt.Sprintf("%s refused %s %s (%d %s): %s", e.host, e.what, who, e.status, e.said, remedy)
}

func (e *refusal) kind() apierr.Kind {
	switch {
	case e.status == http.StatusNotFound:
		return apierr.ErrNotFound
	case e.status == http.StatusUnauthorized, e.status == http.StatusForbidden:
		return apierr.ErrUnauthorized
	case e.status == http.StatusTooManyRequests:
		return apierr.ErrTooManyRequests
	case e.status == http.StatusRequestTimeout, e.status >= 500 && e.status != http.StatusNotImplemented:
		return apierr.ErrUnavailable
	}
	return apierr.ErrBadRequest
}

// temporary reports whether the same request may succeed later.
func (e *refusal) temporary() bool {
	return e.kind() == apierr.ErrUnavailable || e.kind() == apierr.ErrTooManyRequests
}

// kindOf classifies the error of a pull.
func kindOf(err error) apierr.Kind {
	if said, ok := errors.AsType[*refusal](err); ok {
		return said.kind()
	}
	switch {
	case wraps[*unreachable](err), errors.Is(err, errBroken):
		return apierr.ErrUnavailable
	case errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return apierr.ErrTimeout
	}
	return apierr.ErrInternal
}

// denied reports whether a registry answered that the image does not exist, or not for this login.
func denied(err error) bool {
	return kindOf(err) == apierr.ErrUnauthorized || kindOf(err) == apierr.ErrNotFound
}

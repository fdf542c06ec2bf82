package kube

import (
	"context"
	"errors"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

type transport func(*http.Request) (int, io.ReadCloser)

func (t transport) RoundTrip(r *http.Request) (*http.Response, error) {
	code, body := t(r)
	return &http.Response{StatusCode: code, Status: http.StatusText(code), Body: body}, nil
}

func client(t transport) *Client {
	return New("https://api", &http.Client{Transport: t}, func() (string, error) { return "token", nil })
}

func TestOnlyTheAPIServerSaysNotFound(t *testing.T) {
	for _, c := range []struct {
		code               int
		body               string
		notFound, conflict bool
	}{
		{404, `{"reason":"NotFound"}`, true, false},
		{404, `404 page not found`, false, false},
		{409, `{"reason":"AlreadyExists"}`, false, true},
		{409, `{"reason":"Conflict"}`, false, true},
		{503, `{"reason":"ServiceUnavailable"}`, false, false},
		{200, `{"metadata":`, false, false},
	} {
		api := client(func(*http.Request) (int, io.ReadCloser) { return c.code, io.NopCloser(strings.NewReader(c.body)) })
		_, err := api.Secret(t.Context(), "a")
		if err == nil || errors.Is(err, ErrNotFound) != c.notFound || errors.Is(err, ErrConflict) != c.conflict {
			t.Errorf("%d %s: %v; want ErrNotFound: %v, ErrConflict: %v",
				c.code, c.body, err, c.notFound, c.conflict)
		}
	}
}

func TestSilenceEndsAStream(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const lines, pause = 10, 10 * time.Second
		body, err := client(func(req *http.Request) (int, io.ReadCloser) {
			r, w := io.Pipe()
			context.AfterFunc(req.Context(), func() { w.CloseWithError(context.Cause(req.Context())) })
			go func() {
				for range lines {
					time.Sleep(pause)
					_, _ = w.Write([]byte("\n"))
				}
			}()
			return http.StatusOK, r
		}).Stream(t.Context(), "/")
		if err != nil {
			t.Fatal(err)
		}
		defer body.Close()
		start := time.Now()
		data, err := io.ReadAll(body)
		if len(data) != lines || !errors.Is(err, errSilent) || time.Since(start) != lines*pause+maxSilence {
			t.Errorf("read %d lines in %v: %v", len(data), time.Since(start), err)
		}
	})
}

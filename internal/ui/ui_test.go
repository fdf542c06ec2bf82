package ui

import (
	"bytes"
	"errors"
	"io/fs"
	"maps"
	"net/http/httptest"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// The pages are tested on a cluster: by TestRemedies, and in a browser by TestStatusPage.

func TestAccess(t *testing.T) {
	s, _ := New(t.Context(), "", func() (*Clients, error) { return nil, errors.New("<script>down") })
	ticket := s.Ticket()
	for _, c := range []struct {
		method, address string
		code            int
	}{
		{"GET", "localhost:1" + s.Root + "static/page.js", 200},
		{"GET", "127.0.0.1:1" + s.Root, 502},
		{"POST", "127.0.0.1:1" + s.Root, 405},
		{"GET", "localhost.example.com:1" + s.Root, 403},
		{"GET", "localhost:1/", 403},
		{"GET", "localhost:1" + strings.ToLower(s.Root), 403},
		{"GET", "localhost:1" + ticket, 303},
		{"GET", "localhost:1" + ticket, 403},
	} {
		w := httptest.NewRecorder()
		s.ServeHTTP(w, httptest.NewRequest(c.method, "http://"+c.address, nil))
		if w.Code != c.code || w.Header().Get("Content-Security-Policy") != policy || strings.Contains(w.Body.String(), "<script>") {
			t.Errorf("%+v: %d %v %s", c, w.Code, w.Header(), w.Body)
		}
	}
}

func TestFiles(t *testing.T) {
	var all []byte
	fs.WalkDir(files, ".", func(name string, _ fs.DirEntry, err error) error {
		text, _ := files.ReadFile(name)
		all = append(all, text...)
		return err
	})
	if len(all) > 300_000 || bytes.Count(all, []byte("://")) != 1 { // the namespace of SVG
		t.Errorf("the files have %d bytes and %d URLs", len(all), bytes.Count(all, []byte("://")))
	}
}

func TestAnnotations(t *testing.T) {
	got := annotations(metav1.ObjectMeta{Annotations: map[string]string{
		"json": `{"value":"secret"}`, "yaml": "env:\n- value: secret", "cause": "kubectl set env web KEY=secret", "note": "hello"}})
	if !maps.Equal(got, map[string]string{"cause": "kubectl set env web KEY=…", "note": "hello"}) {
		t.Error(got)
	}
}

func TestDraw(t *testing.T) {
	p := draw("", []float32{0, 2048, -1, 1024}, 2048, formatBytes)
	if p.Line != "M0.0,59.0 60.0,59.0 120.0,1.0M180.0,30.0 240.0,30.0" || p.Now != "1" || p.Peak != "2 KiB" || p.Span != "4m" {
		t.Errorf("%+v", p)
	}
	if p = draw("", make([]float32, 1440), 0, formatBytes); strings.Count(p.Line, " ") != plotWidth || p.Span != "24h" {
		t.Errorf("%+v", p)
	}
}

package postgres

import (
	"io"
	"net"
	"strings"
	"testing"
)

// replay is a server that sends prepared bytes, and then closes the connection.
type replay struct {
	net.Conn
	in io.Reader
}

func (r replay) Read(p []byte) (int, error) { return r.in.Read(p) }
func (replay) Write(p []byte) (int, error)  { return len(p), nil }
func (replay) Close() error                 { return nil }

func TestQuery(t *testing.T) {
	const (
		ready   = "Z\x00\x00\x00\x05I"
		row     = "D\x00\x00\x00\x0c\x00\x01\x00\x00\x00\x0242"
		refusal = "E\x00\x00\x00\x08Mno\x00"
	)
	for _, c := range []struct{ name, answer, want string }{
		{"a row", row + ready, "42"},
		{"an error", refusal + ready, ""},
		{"no acknowledgement", row, ""},
	} {
		t.Run(c.name, func(t *testing.T) {
			answers := []string{c.answer, row + ready}
			client := &Client{Dial: func() (net.Conn, error) {
				conn := replay{in: strings.NewReader(ready + answers[0])}
				answers = answers[1:]
				return conn, nil
			}}
			got, err := client.Query("SELECT 42")
			if got != c.want || (err == nil) != (c.want != "") {
				t.Fatalf("Query = %q, %v, want %q", got, err, c.want)
			}
			if err == nil {
				return
			}
			if got, err := client.Query("SELECT 42"); got != "42" || err != nil {
				t.Errorf("on a new connection, Query = %q, %v, want 42", got, err)
			}
		})
	}
}

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

func TestStreams(t *testing.T) {
	c := up(t, 2)
	c.pod("p", "serve")
	c.is("p", corev1.PodRunning, true)
	for n, m := range c.members { // through each member, including those that are not the leader
		c.eventually(func() error { // a running program may not have written anything yet
			log, err := m.calls.Streams.Logs(t.Context(), testcluster.Admin, "demo", "p", &corev1.PodLogOptions{})
			if err != nil {
				return err
			}
			defer log.Close()
			if b, err := io.ReadAll(log); err != nil || string(b) != "up\n" {
				return fmt.Errorf("member %d: log %q, %w", n, b, err)
			}
			return nil
		})
		var out, errs bytes.Buffer
		code, err := m.calls.Streams.Exec(t.Context(), testcluster.Admin, api.ExecRequest{
			Namespace: "demo", Pod: "p", Command: []string{"echo"}, Stdin: strings.NewReader("hello"), Stdout: &out, Stderr: &errs,
		})
		if err != nil || code != 3 || out.String() != "out hello" || errs.String() != "err" {
			t.Errorf("member %d: exec %d %q %q, %v", n, code, out.String(), errs.String(), err)
		}
		if _, err := m.calls.Streams.Exec(t.Context(), testcluster.Admin,
			api.ExecRequest{Namespace: "demo", Pod: "p", Command: []string{"absent"}, Stdout: &out}); err == nil ||
			!strings.Contains(err.Error(), "executable file not found") {
			t.Errorf("member %d: exec of a missing program: %v", n, err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), 200*time.Millisecond)
		if _, err := m.calls.Streams.Exec(ctx, testcluster.Admin,
			api.ExecRequest{Namespace: "demo", Pod: "p", Command: []string{"hang"}, Stdout: &out}); err == nil {
			t.Errorf("member %d: a command that hangs returned no error", n)
		}
		cancel()
		t.Run("dial", func(t *testing.T) { dials(t, c, m) })
	}
	// A followed log ends with the container.
	log, err := c.members[0].calls.Streams.Logs(t.Context(), testcluster.Admin, "demo", "p", &corev1.PodLogOptions{Follow: true})
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	first := make([]byte, 3)
	if _, err := io.ReadFull(log, first); err != nil || string(first) != "up\n" {
		t.Errorf("log %q, %v", first, err)
	}
	c.remove("p")
	if b, err := io.ReadAll(log); err != nil || string(b) != "down\n" {
		t.Errorf("the followed log continued with %q, %v", b, err)
	}
	if _, err := c.members[0].calls.Streams.Logs(t.Context(), testcluster.Admin, "demo", "none",
		&corev1.PodLogOptions{}); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("log of a missing pod: %v", err)
	}
}

// dials connects to a port of the pod, which is on loopback here, and checks that the client can
// close its sending direction and still receive the answer.
func dials(t *testing.T, c *cluster, m *testMember) {
	testkit.NeedsRoot(t) // to enter the pod's namespace
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	port := uint16(l.Addr().(*net.TCPAddr).Port)
	served := make(chan error, 1)
	go func() {
		conn, err := l.Accept()
		if err == nil {
			var b []byte
			if b, err = io.ReadAll(conn); err == nil { // until the client has sent everything
				_, err = fmt.Fprintf(conn, "you said %d bytes", len(b))
			}
			err = errors.Join(err, conn.Close())
		}
		served <- err
	}()
	conn, err := m.calls.Streams.Dial(t.Context(), testcluster.Admin, "demo", "p", port)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := conn.Write(make([]byte, 100_000)); err != nil {
		t.Error(err)
	}
	if err := conn.(interface{ CloseWrite() error }).CloseWrite(); err != nil {
		t.Error(err)
	}
	if b, err := io.ReadAll(conn); err != nil || string(b) != "you said 100000 bytes" {
		t.Errorf("answered %q, %v", b, err)
	}
	if err := errors.Join(conn.Close(), <-served); err != nil {
		t.Error(err)
	}
	l.Close()
	if _, err := m.calls.Streams.Dial(t.Context(), testcluster.Admin, "demo", "p", port); !errors.Is(err, apierr.ErrUnavailable) ||
		!strings.Contains(err.Error(), "connection refused") {
		t.Errorf("dial a closed port: %v", err)
	}
}

func TestImages(t *testing.T) {
	c := up(t, 1)
	cl := wherryv1.NewImagesClient(c.client(0))
	list, err := cl.ListImages(t.Context(), &wherryv1.ListImagesRequest{})
	if err != nil || len(list.GetImages()) != 1 {
		t.Fatalf("%v, %v", list, err)
	}
	out, err := cl.ExportImage(t.Context(), &wherryv1.ExportImageRequest{Node: "n1", Reference: "example.test/tool:1"})
	if err != nil {
		t.Fatal(err)
	}
	size := 0
	for {
		m, err := out.Recv()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		size += len(m.GetData())
	}
	if size < 1000 {
		t.Errorf("exported %d bytes", size)
	}
	// No registry has this image, so a pull would fail.
	if _, err := cl.PullImage(t.Context(), &wherryv1.PullImageRequest{Reference: "127.0.0.1:1/none", ValidateOnly: true}); err != nil {
		t.Errorf("validate a pull: %v", err)
	}
	_, err = cl.PullImage(t.Context(), &wherryv1.PullImageRequest{Reference: "No Name", ValidateOnly: true})
	if !errors.Is(err, apierr.ErrBadRequest) {
		t.Errorf("validate the pull of an invalid name: %v", err)
	}
	c.pod("p", "serve")
	c.is("p", corev1.PodRunning, true)
	if _, err := cl.RemoveImage(t.Context(),
		&wherryv1.RemoveImageRequest{Reference: "example.test/tool:1"}); !errors.Is(err, apierr.ErrFailedPrecondition) {
		t.Errorf("removed an image in use: %v", err)
	}
	c.remove("p")
	c.gone("p")
	inUse := func(err error) bool { return errors.Is(err, apierr.ErrFailedPrecondition) }
	testkit.Retry(t, within, inUse, func() error { // the image is in use until the pod's files are gone
		_, err := cl.RemoveImage(t.Context(), &wherryv1.RemoveImageRequest{Reference: "example.test/tool:1"})
		return err
	})
	if _, err := cl.RemoveImage(t.Context(),
		&wherryv1.RemoveImageRequest{Reference: "example.test/tool:1"}); !errors.Is(err, apierr.ErrNotFound) {
		t.Errorf("removed twice: %v", err)
	}
	stream, err := cl.ImportImages(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	for range 100 { // not an archive: the node rejects it before all data has arrived
		if err := stream.Send(&wherryv1.ImportImagesRequest{Data: bytes.Repeat([]byte("x"), 10_000)}); err != nil {
			break
		}
	}
	if _, err := stream.CloseAndRecv(); !errors.Is(err, apierr.ErrBadRequest) {
		t.Errorf("import of an invalid archive: %v", err)
	}
}

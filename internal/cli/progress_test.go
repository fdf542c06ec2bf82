package cli

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spf13/cobra"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// screen returns what a terminal shows after the given output.
func screen(output string) string {
	lines := strings.Split(output, "\n")
	for i, line := range lines {
		parts := strings.Split(line, eraseLine)
		lines[i] = parts[len(parts)-1]
	}
	return strings.Join(lines, "\n")
}

func TestStatusLine(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var terminal strings.Builder
		c := &console{line: statusLine{terminal: &terminal, width: func() int { return 24 }}}
		out := c.line.above(&terminal)
		after := func(d time.Duration, want string) {
			t.Helper()
			time.Sleep(d)
			synctest.Wait()
			c.line.mu.Lock()
			defer c.line.mu.Unlock()
			if got := screen(terminal.String()); got != want {
				t.Errorf("the terminal shows %q, want %q", got, want)
			}
		}
		cmd := &cobra.Command{Short: "Back up", RunE: func(*cobra.Command, []string) error {
			after(900*time.Millisecond, "")
			after(time.Second, "[1s] Back up")
			fmt.Fprint(out, "Passphrase: ")
			after(time.Second, "Passphrase: ")
			fmt.Fprintln(out)
			p := c.progress("read")
			if _, err := io.Copy(io.Discard, p.reading(strings.NewReader(strings.Repeat("x", 2e6)))); err != nil {
				return err
			}
			after(time.Second, "Passphrase: \n[1s] read: 2 MB")
			p.Set("a\n\x1bb and more than fits")
			after(time.Second, "Passphrase: \n[2s] read: a \ufffdb and mor")
			p.Done()
			after(time.Second, "Passphrase: \n[5s] Back up")
			return nil
		}}
		c.showProgress(cmd)
		if err := cmd.RunE(cmd, nil); err != nil {
			t.Fatal(err)
		}
		after(time.Minute, "Passphrase: \n")
	})
}

func TestImportShowsProgressWithoutTerminal(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var stderr strings.Builder
		c := &imageCommands{session: &session{console: newConsole(genericiooptions.IOStreams{ErrOut: &stderr})}}
		in, out := io.Pipe()
		go func() {
			time.Sleep(2*printInterval + time.Second)
			out.CloseWithError(io.ErrUnexpectedEOF)
		}()
		if err := c.importFrom(t.Context(), nil, in, "standard input"); err == nil {
			t.Fatal("a broken archive was imported")
		}
		time.Sleep(time.Minute)
		if got, want := stderr.String(), "[5s] reading standard input\n[10s] reading standard input\n"; got != want {
			t.Errorf("standard error is %q, want %q", got, want)
		}
	})
}

// slowServer answers after two seconds.
type slowServer struct{ meanwhile func() }

func (s slowServer) RoundTrip(*http.Request) (*http.Response, error) {
	time.Sleep(2100 * time.Millisecond)
	s.meanwhile()
	return nil, io.EOF
}

func TestSlowRequestIsShown(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var terminal strings.Builder
		c := &console{line: statusLine{terminal: &terminal, width: func() int { return 80 }}}
		shows := func(want string) {
			c.line.mu.Lock()
			defer c.line.mu.Unlock()
			if got := screen(terminal.String()); got != want {
				t.Errorf("the terminal shows %q, want %q", got, want)
			}
		}
		transport := c.showRequests(slowServer{func() { shows("[2s] waiting for c1:6443") }})
		if _, err := transport.RoundTrip(&http.Request{URL: &url.URL{Host: "c1:6443"}}); !errors.Is(err, io.EOF) {
			t.Errorf("the error is %v, want the server's", err)
		}
		shows("")
	})
}

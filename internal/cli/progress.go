package cli

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"golang.org/x/term"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
)

const (
	// progressDelay is how long work may take before the status line appears.
	progressDelay = time.Second
	// redrawInterval is the time between two updates of the status line.
	redrawInterval = 250 * time.Millisecond
	// printInterval is the time between two lines about a transfer, if there is no terminal.
	printInterval = 5 * time.Second
	// eraseLine moves the cursor to the start of its line, and clears the line.
	eraseLine = "\r\x1b[K"
)

// statusLine is the last line of a terminal, which shows the work in progress. The zero value draws nothing.
type statusLine struct {
	terminal io.Writer // nil if standard error is not a terminal
	width    func() int

	mu      sync.Mutex
	work    []*progress // the last entry is shown
	drawn   bool
	midLine bool // other output, such as a prompt, has begun a line
}

// attach makes the line draw on w, if w is a terminal.
func (l *statusLine) attach(w io.Writer) {
	f, ok := w.(*os.File)
	if !ok || !term.IsTerminal(int(f.Fd())) || os.Getenv("TERM") == "dumb" {
		return
	}
	l.terminal = w
	l.width = func() int {
		if columns, _, err := term.GetSize(int(f.Fd())); err == nil && columns > 0 {
			return columns
		}
		return 80
	}
}

// above returns a writer for output that must not be mixed with the status line.
func (l *statusLine) above(w io.Writer) io.Writer { return aboveWriter{l, w} }

type aboveWriter struct {
	line *statusLine
	to   io.Writer
}

// Write implements io.Writer.
func (w aboveWriter) Write(b []byte) (int, error) {
	w.line.mu.Lock()
	defer w.line.mu.Unlock()
	w.line.eraseLocked()
	if len(b) > 0 {
		w.line.midLine = b[len(b)-1] != '\n'
	}
	return w.to.Write(b)
}

func (l *statusLine) eraseLocked() {
	if l.drawn {
		fmt.Fprint(l.terminal, eraseLine)
		l.drawn = false
	}
}

// progress is one piece of work. Its methods are safe for concurrent use.
type progress struct {
	line   *statusLine
	label  string
	detail string
	began  time.Time
	timer  *time.Timer
}

// progress shows work on the status line until Done is called. Work that begins later hides earlier work.
func (c *console) progress(label string) *progress { return c.line.begin(label) }

func (l *statusLine) begin(label string) *progress {
	l.mu.Lock()
	defer l.mu.Unlock()
	p := &progress{line: l, label: label, began: time.Now()}
	if l.terminal != nil {
		l.work = append(l.work, p)
		p.timer = time.AfterFunc(progressDelay, p.draw)
	}
	return p
}

// echoed notes that the terminal has ended the line of a question, by echoing the answer.
func (l *statusLine) echoed() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.midLine = false
}

// transfer is progress for work that can take minutes. Without a terminal, it prints a line now and then.
func (c *console) transfer(label string) *progress {
	p := c.progress(label)
	c.line.mu.Lock()
	defer c.line.mu.Unlock()
	if c.line.terminal == nil {
		c.line.work = append(c.line.work, p)
		p.timer = time.AfterFunc(printInterval, func() { p.print(c.raw.ErrOut) })
	}
	return p
}

func (p *progress) print(w io.Writer) {
	p.line.mu.Lock()
	defer p.line.mu.Unlock()
	if slices.Contains(p.line.work, p) {
		p.timer.Reset(printInterval)
		fmt.Fprintln(w, p.textLocked())
	}
}

func (p *progress) textLocked() string {
	text := p.label
	if p.detail != "" {
		text += ": " + p.detail
	}
	text = strings.Join(strings.Fields(printable(text)), " ")
	return fmt.Sprintf("[%v] %s", time.Since(p.began).Truncate(time.Second), text)
}

// Set replaces the text that follows the label, such as "12 MB of 80 MB".
func (p *progress) Set(detail string) {
	p.line.mu.Lock()
	defer p.line.mu.Unlock()
	p.detail = detail
}

// Done removes the work from the status line. It may be called more than once.
func (p *progress) Done() {
	l := p.line
	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.Index(l.work, p); i >= 0 {
		l.work = slices.Delete(l.work, i, i+1)
		p.timer.Stop()
		l.eraseLocked()
	}
}

func (p *progress) draw() {
	l := p.line
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.Index(l.work, p)
	if i < 0 {
		return
	}
	p.timer.Reset(redrawInterval)
	if i < len(l.work)-1 || l.midLine {
		return
	}
	line := []rune(p.textLocked())
	line = line[:min(len(line), l.width()-1)] // a wrapped line could not be erased
	fmt.Fprint(l.terminal, eraseLine+string(line))
	l.drawn = true
}

// reading returns a reader that shows how much has been read from r.
func (p *progress) reading(r io.Reader) io.Reader { return &progressReader{Reader: r, progress: p} }

type progressReader struct {
	io.Reader
	progress *progress
	bytes    int64
}

// Read implements io.Reader.
func (r *progressReader) Read(b []byte) (int, error) {
	n, err := r.Reader.Read(b)
	r.bytes += int64(n)
	r.progress.Set(fmt.Sprintf("%d MB", r.bytes/1e6))
	return n, err
}

// ownsTerminal is the annotation of a command that hands the terminal to another program.
const ownsTerminal = "owns-terminal"

// showProgress makes every command below group show its summary on the status line, since each can be delayed
// by the cluster or the network.
func (c *console) showProgress(group *cobra.Command) {
	for _, sub := range group.Commands() {
		c.showProgress(sub)
	}
	runE := group.RunE
	if runE == nil || group.DisableFlagParsing || group.Annotations[ownsTerminal] != "" {
		return
	}
	group.RunE = func(cmd *cobra.Command, args []string) error {
		defer c.progress(cmd.Short).Done()
		return runE(cmd, args)
	}
}

// waiting lists kubectl's commands that wait, or copy, without any output.
var waiting = []string{"wherry cp", "wherry delete", "wherry drain", "wherry wait"}

// showWaiting is showProgress for one of kubectl's commands, which exit the process after an error.
func (c *console) showWaiting(cmd *cobra.Command) {
	run := cmd.Run
	cmd.Run = func(cmd *cobra.Command, args []string) {
		p := c.progress(cmd.CommandPath())
		defer p.Done()
		cmdutil.BehaviorOnFatal(func(message string, code int) {
			p.Done()
			fatal(message, code)
		})
		run(cmd, args)
	}
}

// showRequests shows each request on the status line until its response begins.
func (c *console) showRequests(next http.RoundTripper) http.RoundTripper {
	return shownTransport{c, next}
}

type shownTransport struct {
	c    *console
	next http.RoundTripper
}

// RoundTrip implements http.RoundTripper.
func (t shownTransport) RoundTrip(r *http.Request) (*http.Response, error) {
	defer t.c.progress("waiting for " + r.URL.Host).Done()
	return t.next.RoundTrip(r)
}

// WrappedRoundTripper lets client-go find the TLS configuration and the dialer.
func (t shownTransport) WrappedRoundTripper() http.RoundTripper { return t.next }

package main

import (
	"encoding/json"
	"errors"
	"os"
	"strconv"
	"sync"
	"syscall"
	"time"
	"unsafe"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

func itoa(n int) string { return strconv.Itoa(n) }

const chunk = 8 << 10

// pump copies a program's output to the log and to the attached clients until it ends.
func (c *container) pump(f *os.File, stream shim.Stream) {
	c.pumps.Add(1)
	out := shim.NewOutput(f)
	c.sources = append(c.sources, out)
	go func() {
		defer c.pumps.Done()
		lines := shim.NewLines(stream)
		buf := make([]byte, chunk)
		for {
			n, err := out.Read(buf)
			if n > 0 {
				if c.log != nil {
					c.writeLog(lines.Append(buf[:n], time.Now()))
				}
				c.out.send(stream, buf[:n])
				if c.owner != nil {
					c.owner.send(stream, buf[:n])
				}
			}
			if err != nil { // EOF, or EIO of a terminal
				break
			}
		}
		if c.log != nil {
			if rest := lines.Flush(time.Now()); len(rest) > 0 {
				c.writeLog(rest)
			}
		}
		f.Close()
	}()
}

func (c *container) writeLog(lines []byte) {
	// A log that cannot be written must not block the program; the log itself records what was lost.
	_, _ = c.log.Write(lines)
	if c.journal != nil {
		c.journal.Send(lines)
	}
}

func (c *container) closeLog() {
	if c.log != nil {
		c.log.Close()
	}
	if c.journal != nil {
		c.journal.Close()
	}
}

// drain waits until the ended program's complete output is in the log.
func (c *container) drain() {
	for _, out := range c.sources {
		out.End()
	}
	c.pumps.Wait()
	c.stdinMu.Lock()
	if c.stdin != nil && c.stdin != c.console {
		c.stdin.Close()
	}
	c.stdin = nil
	c.stdinMu.Unlock()
	c.closeLog()
}

// fanout distributes a program's output to the attached clients.
type fanout struct {
	mu sync.Mutex
	to map[*attached]struct{}
}

// attached is a client that follows a program's output. A client that is too slow is
// disconnected, so that it does not block the program and its log.
type attached struct {
	frames chan frame
	late   chan struct{} // closed when the client was disconnected as too slow
}

type frame struct {
	kind shim.FrameKind
	data []byte
}

func frameOf(stream shim.Stream) shim.FrameKind {
	if stream == shim.Stderr {
		return shim.FrameStderr
	}
	return shim.FrameStdout
}

const attachQueue = 64

func (o *fanout) join() *attached {
	a := &attached{frames: make(chan frame, attachQueue), late: make(chan struct{})}
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.to == nil {
		o.to = map[*attached]struct{}{}
	}
	o.to[a] = struct{}{}
	return a
}

func (o *fanout) leave(a *attached) {
	o.mu.Lock()
	delete(o.to, a)
	o.mu.Unlock()
}

func (o *fanout) send(stream shim.Stream, data []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if len(o.to) == 0 {
		return
	}
	f := frame{frameOf(stream), append([]byte(nil), data...)}
	for a := range o.to {
		select {
		case a.frames <- f:
		default:
			delete(o.to, a)
			close(a.late)
		}
	}
}

// answerWait is how long a client stays attached after the end of its data, so that `echo ls | kubectl attach -i` shows the answer.
const answerWait = 2 * time.Second

// attach connects a connection to a container's streams until either ends.
func (s *server) attach(f *os.File, conn *shim.Conn, req *shim.Request) {
	c, err := s.container(req.Container)
	if err == nil {
		select {
		case <-c.done:
			err = shim.Errorf(shim.KindNotRunning, "container %q is not running", c.id)
		default:
		}
	}
	if err != nil {
		_ = answer(conn, shim.Response{}, err)
		return
	}
	if c.owner != nil && c.owner.claim(f, conn) {
		for connected := true; connected; { // the owner stays after the end of its input
			connected = c.input(f, conn)
		}
		return
	}
	a := c.out.join() // before the answer, so that the client misses nothing that follows it
	defer c.out.leave(a)
	if answer(conn, shim.Response{}, nil) != nil {
		return
	}
	tooSlow := shim.Errorf(shim.KindInternal, "attach was too slow for the container's output")
	left := make(chan struct{})
	go func() {
		defer close(left)
		if c.input(f, conn) {
			time.Sleep(answerWait)
		}
	}()
	finish := func(exit *shim.Exit) {
		for range len(a.frames) {
			f := <-a.frames
			_ = conn.Write(f.kind, f.data)
		}
		select {
		case <-a.late:
			_ = conn.WriteJSON(shim.FrameError, tooSlow)
		default:
			_ = conn.WriteJSON(shim.FrameExit, exit)
		}
	}
	for {
		select {
		case f := <-a.frames:
			if conn.Write(f.kind, f.data) != nil {
				return
			}
		case <-a.late:
			_ = conn.WriteJSON(shim.FrameError, tooSlow)
			return
		case <-c.done: // closed after the last output was queued
			finish(c.exit)
			return
		case <-left:
			finish(&shim.Exit{})
			return
		}
	}
}

// input forwards data from a connection to a container's input. It returns false when the client disconnects, and true at the
// end of the client's data if the input stays open for other clients.
func (c *container) input(f *os.File, conn *shim.Conn) bool {
	if c.once {
		defer c.closeStdin()
	}
	for {
		kind, data, err := conn.Read()
		if err != nil {
			return false
		}
		switch kind {
		case shim.FrameStdin:
			c.stdinMu.Lock()
			in := c.stdin
			c.stdinMu.Unlock()
			switch {
			case in == nil:
			case len(data) == 0 && c.once:
				c.closeStdin()
			case len(data) == 0:
				return true
			case !write(in, data, f):
				return false
			}
		case shim.FrameResize:
			resize(c.console, data)
		}
	}
}

// write writes data to a program's input, however long that takes. It returns false if the client
// at from disconnects meanwhile. Errors because the program has closed its input are ignored.
func write(in *os.File, data []byte, from *os.File) bool {
	for {
		_ = in.SetWriteDeadline(time.Now().Add(time.Second))
		n, err := in.Write(data)
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return true
		}
		data = data[n:]
		if hungUp(from) {
			return false
		}
	}
}

// hungUp reports whether the peer has closed a connection or a pipe, even if there is still unread data.
func hungUp(conn *os.File) bool {
	raw, err := conn.SyscallConn()
	if err != nil {
		return true
	}
	up := false
	_ = raw.Control(func(fd uintptr) {
		p := struct {
			fd              int32
			events, revents int16
		}{fd: int32(fd), events: pollRdHup}
		var now syscall.Timespec
		n, _, _ := syscall.Syscall6(syscall.SYS_PPOLL, uintptr(unsafe.Pointer(&p)), 1, uintptr(unsafe.Pointer(&now)), 0, 0, 0)
		up = n == 1
	})
	return up
}

const pollRdHup = 0x2000

func (c *container) closeStdin() {
	c.stdinMu.Lock()
	defer c.stdinMu.Unlock()
	if c.stdin == nil {
		return
	}
	endInput(c.stdin, c.stdin == c.console)
	c.stdin = nil
}

// endInput closes a program's input; for a terminal it writes the end-of-file character.
func endInput(f *os.File, terminal bool) {
	if terminal {
		_, _ = f.Write([]byte{4})
		return
	}
	f.Close()
}

func resize(console *os.File, size []byte) {
	var sz shim.Size
	if console == nil || json.Unmarshal(size, &sz) != nil {
		return
	}
	raw, err := console.SyscallConn()
	if err != nil {
		return
	}
	w := [4]uint16{sz.Height, sz.Width}
	_ = raw.Control(func(fd uintptr) {
		_, _, _ = syscall.Syscall(syscall.SYS_IOCTL, fd, syscall.TIOCSWINSZ, uintptr(unsafe.Pointer(&w)))
	})
}

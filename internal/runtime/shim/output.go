package shim

import (
	"errors"
	"io"
	"os"
	"sync/atomic"
	"syscall"
	"time"
)

const (
	// After a program has ended, a background process may hold its output open. The output then
	// ends when it has been silent for quietTime, or after lingerTime.
	quietTime  = 250 * time.Millisecond
	lingerTime = 5 * time.Second
	// minCapacity is more than a terminal buffers.
	minCapacity = 1 << 20
)

// Output reads a program's pipe or terminal. It returns every byte that the program wrote, however
// slowly this process runs: time limits only bound the wait for background processes, and only the
// kernel says that nothing is buffered.
type Output struct {
	f             *os.File
	quiet, linger time.Duration
	ended         atomic.Pointer[time.Time] // when the program ended

	overdue   int  // bytes read after linger
	abandoned bool // a background process still had the output open after linger
}

// NewOutput returns the Output that reads f.
func NewOutput(f *os.File) *Output { return &Output{f: f, quiet: quietTime, linger: lingerTime} }

// End tells Read, which may be waiting, that the program has ended.
func (o *Output) End() {
	now := time.Now()
	o.ended.Store(&now)
	_ = o.f.SetReadDeadline(now.Add(o.quiet)) // fails only if the output is closed
}

// Abandoned reports whether a background process still had the output open when Read returned io.EOF.
func (o *Output) Abandoned() bool { return o.abandoned }

// AbandonedNote is the last error output of an exec whose output was abandoned.
const AbandonedNote = "[wherry: the command has ended; further output of its background processes is not shown]\n"

// Read implements io.Reader.
func (o *Output) Read(p []byte) (n int, err error) {
	ended := o.ended.Load()
	if ended != nil && time.Since(*ended) > o.linger {
		// The program's own bytes come first, and cannot be more than the buffer holds.
		err = syscall.EAGAIN
		if o.overdue <= o.capacity() {
			n, err = o.readBuffered(p)
		}
		o.overdue += n
		o.abandoned = err == syscall.EAGAIN
	} else {
		if ended != nil {
			_ = o.f.SetReadDeadline(time.Now().Add(o.quiet))
		}
		// After its deadline, a Read fails without asking the kernel.
		if n, err = o.f.Read(p); errors.Is(err, os.ErrDeadlineExceeded) {
			n, err = o.readBuffered(p)
		}
	}
	if err == syscall.EAGAIN {
		err = io.EOF
	}
	return n, err
}

// readBuffered reads without waiting. It returns EAGAIN if nothing is buffered.
func (o *Output) readBuffered(p []byte) (n int, err error) {
	if cerr := o.control(func(fd uintptr) {
		for err = syscall.EINTR; err == syscall.EINTR; {
			n, err = syscall.Read(int(fd), p)
		}
	}); cerr != nil {
		return 0, cerr
	}
	if n == 0 && err == nil {
		err = io.EOF
	}
	return max(n, 0), err
}

// capacity returns an upper bound of the bytes that the kernel buffers. A program can enlarge its pipe.
func (o *Output) capacity() int {
	size := minCapacity
	_ = o.control(func(fd uintptr) { // if the output is closed, the next read fails
		if n, _, errno := syscall.Syscall(syscall.SYS_FCNTL, fd, syscall.F_GETPIPE_SZ, 0); errno == 0 {
			size = max(size, int(n))
		}
	})
	return size
}

func (o *Output) control(f func(fd uintptr)) error {
	raw, err := o.f.SyscallConn()
	if err != nil {
		return err
	}
	return raw.Control(f)
}

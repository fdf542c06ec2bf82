package shim

import (
	"bytes"
	"errors"
	"os"
	"strings"
	"sync"
	"syscall"
)

// JournalSocket is where systemd's journal receives entries.
const JournalSocket = "/run/systemd/journal/socket"

// Journal copies log lines to systemd's journal. It is safe for concurrent use.
type Journal struct {
	fd     int
	to     *syscall.SockaddrUnix
	fields string

	mu    sync.Mutex
	entry []byte
	// failing means that the last entry was lost.
	failing bool
}

// OpenJournal returns a Journal whose entries have the given fields, as NAME=value without line breaks. The journal need not run.
func OpenJournal(socket string, fields []string) (*Journal, error) {
	fd, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_DGRAM|syscall.SOCK_CLOEXEC, 0)
	if err != nil {
		return nil, os.NewSyscallError("create a socket for the journal", err)
	}
	j := &Journal{fd: fd, to: &syscall.SockaddrUnix{Name: socket}, fields: strings.Join(fields, "\n")}
	if err := syscall.SetsockoptTimeval(fd, syscall.SOL_SOCKET, syscall.SO_SNDTIMEO, &syscall.Timeval{Sec: 1}); err != nil {
		return nil, errors.Join(os.NewSyscallError("limit the wait for the journal", err), j.Close())
	}
	return j, nil
}

// Send makes an entry of each line of a log. It waits a second for a busy journal, and then drops entries until the journal accepts
// them: the log file has all lines, and the program must not hang.
func (j *Journal) Send(lines []byte) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for text := range bytes.Lines(lines) {
		line, err := ParseLine(text)
		if err != nil {
			continue
		}
		j.entry = append(j.entry[:0], j.fields...)
		j.entry = append(j.entry, "\nPRIORITY=6\nCONTAINER_STREAM="...)
		j.entry = append(j.entry, line.Stream...)
		j.entry = append(j.entry, "\nMESSAGE="...)
		j.entry = append(j.entry, bytes.TrimSuffix(line.Text, []byte{'\r'})...) // of a terminal
		j.entry = append(j.entry, '\n')
		j.failing = j.sendLocked() != nil
	}
}

func (j *Journal) sendLocked() error {
	flags := 0
	if j.failing {
		flags = syscall.MSG_DONTWAIT
	}
	for {
		if err := syscall.Sendto(j.fd, j.entry, flags, j.to); !errors.Is(err, syscall.EINTR) {
			return err
		}
	}
}

// Close closes the socket. Later lines are dropped.
func (j *Journal) Close() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	err := syscall.Close(j.fd)
	j.fd = -1
	return err
}

package shim

import (
	"net"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

func TestJournal(t *testing.T) {
	socket := filepath.Join(t.TempDir(), "socket")
	j, err := OpenJournal(socket, []string{"A=1", "B=2"})
	if err != nil {
		t.Fatal(err)
	}
	defer j.Close()
	write := func(output string) { j.Send(NewLines(Stderr).Append([]byte(output), time.Now())) }
	write("before the journal runs\n")
	journal, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: socket})
	if err != nil {
		t.Fatal(err)
	}
	defer journal.Close()
	write("first\r\nA=forged\n")
	write(strings.Repeat("must not block, although nothing reads\n", 10000))
	if err := journal.SetReadDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	for _, message := range []string{"first", "A=forged"} {
		entry := make([]byte, 1000)
		n, err := journal.Read(entry)
		if want := "A=1\nB=2\nPRIORITY=6\nCONTAINER_STREAM=stderr\nMESSAGE=" + message + "\n"; err != nil || string(entry[:n]) != want {
			t.Errorf("got %q, %v; want %q", entry[:n], err, want)
		}
	}
}

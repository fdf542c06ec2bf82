package filecopy

import (
	"bytes"
	"io"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestSwappedDestinationLeadsNowhere checks a destination within a bind mount, where the container keeps exchanging a directory
// and a link.
func TestSwappedDestinationLeadsNowhere(t *testing.T) {
	for _, c := range []struct{ source, to string }{{"src/.", "dst"}, {"src/file", "dst"}, {"src", "dst/new"}} {
		t.Run(c.source, func(t *testing.T) {
			enterTree(t)
			source := Source{Path: c.source}
			var archive bytes.Buffer
			must(t, os.Mkdir("host", 0o755), os.Symlink("host", "link"), source.Pack(&archive, io.Discard))
			var done atomic.Bool
			var swapping sync.WaitGroup
			swapping.Go(func() {
				for !done.Load() {
					_ = unix.Renameat2(unix.AT_FDCWD, "dst", unix.AT_FDCWD, "link", unix.RENAME_EXCHANGE) // both exist
				}
			})
			for end := time.Now().Add(500 * time.Millisecond); time.Now().Before(end); {
				// Many copies are refused.
				_ = Destination{Path: c.to, Name: source.Name()}.Unpack(bytes.NewReader(archive.Bytes()), io.Discard)
			}
			done.Store(true)
			swapping.Wait()
			wantFiles(t, "host", "")
		})
	}
}

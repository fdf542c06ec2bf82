package sandbox

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// serveGate calls Gate when the FIFO has a reader, and closes the FIFO. It polls, because a blocking open
// could not be cancelled.
func (c Command) serveGate(ctx context.Context, fifo *os.File, abort func(error)) {
	defer fifo.Close()
	if c.Gate == nil {
		return
	}
	for wake.Sleep(ctx, 10*time.Millisecond) {
		w, err := os.OpenFile(fmt.Sprint("/proc/self/fd/", fifo.Fd()), os.O_WRONLY|unix.O_NONBLOCK, 0)
		if errors.Is(err, unix.ENXIO) { // no reader yet
			continue
		} else if err != nil {
			abort(err)
			return
		}
		abort(c.Gate(ctx)) // before the program can go on
		abort(w.Close())
		return
	}
}

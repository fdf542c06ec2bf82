package images

import (
	"context"
	"io"
	"sync"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// tail calls read, in the background, with the content of p while it arrives. Nothing of this content is
// verified, and a transfer that starts again may even change it. read is not called if the transfer ends
// before a turn is free. The returned function must be called when the transfer has ended. It waits for
// read, which it cancels unless p is complete.
func (f *fetcher) tail(
	ctx context.Context, p *part, read func(context.Context, io.Reader),
) (end func(complete bool)) {
	ctx, cancel := context.WithCancel(ctx)
	arriving, arrived := context.WithCancel(ctx)
	var offset int64
	content := readerFunc(func(b []byte) (int, error) {
		for {
			last := arriving.Err() != nil
			n, err := p.file.ReadAt(b, offset)
			offset += int64(n)
			if n > 0 {
				return n, nil
			} else if err != io.EOF || last {
				return 0, err
			}
			wake.Wait(arriving, p.grown, nil)
		}
	})
	var reader sync.WaitGroup
	reader.Go(func() {
		if read == nil || f.tailing.Acquire(arriving, 1) != nil {
			return
		}
		defer f.tailing.Release(1)
		_ = f.inTurn(ctx, func() error { read(ctx, content); return nil }) // fails only if ctx ends
	})
	return func(complete bool) {
		defer cancel()
		if !complete {
			cancel()
		}
		arrived()
		reader.Wait()
	}
}

// The buffer of readAhead.
const (
	aheadChunk  = 256 << 10
	aheadChunks = 4
)

// readAhead reads r in a goroutine of g, so that the work of r and of its reader can use two processors.
// The goroutine ends with r or with ctx.
func readAhead(ctx context.Context, g *sync.WaitGroup, r io.Reader) io.Reader {
	full := make(chan []byte, aheadChunks)
	free := make(chan []byte, aheadChunks)
	for range aheadChunks {
		free <- nil // most layers need only one
	}
	var err error // set before full is closed
	g.Go(func() {
		defer close(full)
		for err == nil {
			var chunk []byte
			select {
			case chunk = <-free:
			case <-ctx.Done():
				err = ctx.Err()
				return
			}
			if chunk == nil {
				chunk = make([]byte, 0, aheadChunk)
			}
			for len(chunk) < aheadChunk && err == nil {
				var n int
				n, err = r.Read(chunk[len(chunk):aheadChunk]) // io.ReadFull would hide how r has ended
				chunk = chunk[:len(chunk)+n]
			}
			full <- chunk
		}
	})
	var chunk, rest []byte
	return readerFunc(func(p []byte) (int, error) {
		for len(rest) == 0 {
			if chunk != nil {
				free <- chunk[:0]
			}
			chunk = <-full
			if chunk == nil {
				return 0, err
			}
			rest = chunk
		}
		n := copy(p, rest)
		rest = rest[n:]
		return n, nil
	})
}

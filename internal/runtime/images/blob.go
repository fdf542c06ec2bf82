package images

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"os"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// errDamaged is wrapped by errors about content that does not match its digest.
var errDamaged = errors.New("content does not match its digest")

func isDamage(err error) bool { return errors.Is(err, errDamaged) }

// errBroken is wrapped by errors about a transfer that ended early.
var errBroken = errors.New("the transfer broke off")

const (
	// minProgress is the number of bytes that count as progress. An attempt ends if it makes none for
	// Config.Stall, and a transfer ends after fruitlessTries attempts in a row that made none.
	minProgress    = 16 << 10
	fruitlessTries = 4

	// partSuffix follows the path of a blob that is incomplete. The file outlasts a failed pull and a
	// restart.
	partSuffix = ".part"
)

// resumer is a source that can continue a transfer.
type resumer interface {
	// blobFrom returns the content of a blob from start, which is either offset or 0.
	blobFrom(ctx context.Context, d descriptor, offset int64) (body io.ReadCloser, start int64, err error)
}

// fetcher transfers blobs to the disk, and limits the work that all images cause at once.
type fetcher struct {
	cfg     *Config
	disk    *disk
	work    *semaphore.Weighted // see inTurn
	tailing *semaphore.Weighted // limits the turns of work that wait for a transfer
}

func newFetcher(cfg *Config, d *disk) *fetcher {
	return &fetcher{
		cfg:     cfg,
		disk:    d,
		work:    semaphore.NewWeighted(int64(cfg.Parallel)),
		tailing: semaphore.NewWeighted(int64(cfg.Parallel - 1)),
	}
}

// inTurn runs work that takes processor time or much disk space, of which the store allows Config.Parallel
// at once. One turn is never given to work that waits for a registry: one slow registry would hold up all
// other images.
func (f *fetcher) inTurn(ctx context.Context, work func() error) error {
	if err := f.work.Acquire(ctx, 1); err != nil {
		return err
	}
	defer f.work.Release(1)
	return work()
}

// fetch makes the blob d present and reports whether it had to be transferred. A blob gets its final name
// only after its size and digest have been verified. It is not synced, because it is only needed until it
// is unpacked, and every reader verifies it. For read, which may be nil, see tail.
func (f *fetcher) fetch(
	ctx context.Context, src source, d descriptor, read func(context.Context, io.Reader),
) (fresh bool, err error) {
	// The prefix separates this lock from the lock of an uncompressed first layer, whose chain ID is the
	// same digest.
	unlock, err := f.disk.locks.Lock(ctx, "blob "+d.Digest)
	if err != nil {
		return false, err
	}
	defer unlock()
	path := f.disk.blobPath(d.Digest)
	if fi, err := os.Stat(path); err == nil && fi.Size() == d.Size && f.disk.intact(d.Digest) {
		return false, nil
	}
	p, err := openPart(path+partSuffix, d)
	if err != nil {
		return true, err
	}
	defer p.file.Close()
	end := f.tail(ctx, p, read)
	err = f.fill(ctx, src, p)
	end(err == nil)
	if err == nil {
		return true, os.Rename(p.file.Name(), path)
	}
	if p.size == 0 || isDamage(err) || p.failed != nil { // a full disk needs the space
		err = errors.Join(err, os.Remove(p.file.Name()))
	}
	return true, err
}

// fill completes p. It goes on as long as the attempts get further, so the blob's size limits their number.
func (f *fetcher) fill(ctx context.Context, src source, p *part) error {
	delay := backoff.Backoff{First: 200 * time.Millisecond, Last: 2 * time.Second}
	furthest := p.size
	fruitless := 0
	restarted := false
	for {
		err := f.transfer(ctx, src, p)
		switch {
		case isDamage(err) && p.resumed && !restarted: // the older bytes may be from a power failure or a bad source
			furthest = 0
			fruitless = 0
			restarted = true
			if err := p.reset(); err != nil {
				return err
			}
			continue
		case err == nil, isDamage(err), p.failed != nil, ctx.Err() != nil, !src.retryable(err):
			return err
		case p.size >= furthest+minProgress:
			furthest = p.size
			fruitless = 0
			delay.Reset()
		default:
			fruitless++
		}
		if fruitless == fruitlessTries || delay.Wait(ctx) != nil {
			return err
		}
	}
}

// transfer makes one attempt to get the rest of p from its source.
func (f *fetcher) transfer(ctx context.Context, src source, p *part) error {
	p.resumed = p.size > 0
	if p.resumed && p.size >= p.want.Size {
		return p.verify()
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(f.cfg.Stall, func() { cancel(fmt.Errorf("less than %d KiB in %v", minProgress>>10, f.cfg.Stall)) })
	defer stall.Stop()
	var body io.ReadCloser
	var start int64
	var err error
	remote, resumes := src.(resumer)
	if resumes {
		body, start, err = remote.blobFrom(ctx, p.want, p.size)
	} else {
		body, err = src.blob(ctx, p.want)
	}
	if err != nil {
		return withCause(ctx, err)
	}
	defer body.Close()
	if start != p.size {
		if err := p.reset(); err != nil {
			return err
		}
	}
	recent := 0
	_, err = io.Copy(p, io.LimitReader(readerFunc(func(b []byte) (int, error) {
		n, err := body.Read(b)
		recent += n
		if recent >= minProgress {
			recent = 0
			stall.Reset(f.cfg.Stall)
		}
		return n, err
	}), p.want.Size-p.size+1))
	// An answer without a length ends like this when the line is cut.
	if err == nil && resumes && p.size < p.want.Size {
		err = io.ErrUnexpectedEOF
	}
	switch {
	case p.failed != nil:
		return p.failed
	case err != nil:
		return fmt.Errorf("%w after %d of %d bytes: %w", errBroken, p.size, p.want.Size, withCause(ctx, err))
	}
	return p.verify()
}

// part is a blob that is being transferred.
type part struct {
	want    descriptor
	file    *os.File
	size    int64
	hash    hash.Hash // of the file's content
	resumed bool      // the content is from more than one attempt
	failed  error     // of a write
	grown   wake.Signal
}

// openPart opens or creates the file of an incomplete blob.
func openPart(path string, d descriptor) (*part, error) {
	f, err := os.OpenFile(path, os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600)
	if err != nil {
		return nil, err
	}
	p := &part{want: d, file: f, hash: sha256.New(), grown: wake.New()}
	p.size, err = io.Copy(p.hash, f)
	if err != nil {
		return nil, errors.Join(err, f.Close(), os.Remove(path))
	}
	return p, nil
}

func (p *part) Write(b []byte) (n int, _ error) {
	n, p.failed = p.file.Write(b)
	p.hash.Write(b[:n])
	p.size += int64(n)
	p.grown.Send()
	return n, p.failed
}

func (p *part) reset() error {
	p.hash.Reset()
	p.size = 0
	p.resumed = false
	p.failed = p.file.Truncate(0)
	return p.failed
}

func (p *part) verify() error { return verify(p.want, p.size, p.hash) }

// withCause adds the cause of ctx's cancellation to err, if there is one.
func withCause(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); err != nil && cause != nil && !errors.Is(err, cause) {
		return fmt.Errorf("%w: %w", cause, err)
	}
	return err
}

// verify compares the size and the hash of some content with d.
func verify(d descriptor, n int64, h hash.Hash) error {
	if n != d.Size {
		return fmt.Errorf("%w: %s has %d bytes, got %s", errDamaged, d.Digest, d.Size, atLeast(n, d.Size))
	}
	if got := "sha256:" + hex.EncodeToString(h.Sum(nil)); got != d.Digest {
		return fmt.Errorf("%w: wanted %s, got %s", errDamaged, d.Digest, got)
	}
	return nil
}

func atLeast(n, limit int64) string {
	if n > limit {
		return "more"
	}
	return fmt.Sprint(n)
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

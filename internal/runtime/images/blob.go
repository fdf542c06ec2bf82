package images

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// errDamaged is wrapped by errors about content that does not match its digest.
var errDamaged = errors.New("content does not match its digest")

func isDamage(err error) bool { return errors.Is(err, errDamaged) }

// tries is the maximum number of attempts to transfer a blob.
const tries = 3

// fetch makes the blob d present and reports whether it had to be transferred. A blob gets its
// final name only after its size and digest have been verified and it is on disk.
func (s *Store) fetch(ctx context.Context, src source, d descriptor) (fresh bool, err error) {
	// The prefix separates this lock from the lock of an uncompressed first layer, whose chain ID is the same digest.
	unlock, err := s.locks.lock(ctx, "blob "+d.Digest)
	if err != nil {
		return false, err
	}
	defer unlock()
	path := s.blobPath(d.Digest)
	if fi, err := os.Stat(path); err == nil && fi.Size() == d.Size {
		return false, nil
	}
	for try := 1; ; try++ {
		err := s.transfer(ctx, src, d, path)
		if err == nil || ctx.Err() != nil || isDamage(err) || !src.retryable(err) || try == tries {
			return true, err
		}
		if !wake.Sleep(ctx, time.Duration(try)*300*time.Millisecond) {
			return true, err
		}
	}
}

// transfer makes one attempt to copy the blob from its source to path.
func (s *Store) transfer(ctx context.Context, src source, d descriptor, path string) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stall := time.AfterFunc(s.cfg.Stall, func() { cancel(fmt.Errorf("no data for %v", s.cfg.Stall)) })
	defer stall.Stop()
	body, err := src.blob(ctx, d)
	if err != nil {
		return withCause(ctx, err)
	}
	defer body.Close()
	moving := readerFunc(func(p []byte) (int, error) { stall.Reset(s.cfg.Stall); return body.Read(p) })
	return atomicfile.Options{TempDir: s.path("tmp")}.Stream(path, 0o600, func(w io.Writer) error {
		return withCause(ctx, copyVerified(w, moving, d))
	})
}

// withCause adds the cause of ctx's cancellation to err, if there is one.
func withCause(ctx context.Context, err error) error {
	if cause := context.Cause(ctx); err != nil && cause != nil && !errors.Is(err, cause) {
		return fmt.Errorf("%w: %w", cause, err)
	}
	return err
}

// copyVerified copies the content of d and verifies its size and digest.
func copyVerified(w io.Writer, r io.Reader, d descriptor) error {
	h := sha256.New()
	n, err := io.Copy(io.MultiWriter(w, h), io.LimitReader(r, d.Size+1))
	if err != nil {
		return fmt.Errorf("after %d of %d bytes: %w", n, d.Size, err)
	}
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

// storeDocument stores a small document as a blob.
func (s *Store) storeDocument(doc []byte) error {
	path := s.blobPath(digestOf(doc))
	if fi, err := os.Stat(path); err == nil && fi.Size() == int64(len(doc)) {
		return nil
	}
	return atomicfile.Options{TempDir: s.path("tmp")}.Write(path, doc, 0o600)
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

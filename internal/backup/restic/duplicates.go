package restic

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"slices"
	"sync"

	"github.com/wherry-project/wherry/internal/backup/sandbox"
)

// maxBlobs limits the memory of hasDuplicates. A larger index counts as having duplicates.
const maxBlobs = 1 << 22

var errUnverified = errors.New("no data were removed, because the repository has duplicates and fails its check")

// checkDuplicates returns an error unless restic may remove either copy of a blob. restic does not read the copy
// that it keeps, so a node that may only add files could otherwise have any backup destroyed.
func (r Repository) checkDuplicates(ctx context.Context) error {
	found, err := r.hasDuplicates(ctx)
	if err != nil || !found {
		return err
	}
	snapshots, err := r.Snapshots(ctx)
	if err != nil || len(snapshots) == 0 {
		return err
	}
	if err := r.Check(ctx); err != nil {
		return fmt.Errorf("%w: %w", errUnverified, err)
	}
	return nil
}

// hasDuplicates reports whether the index may list a blob twice, as it also does after an interrupted prune.
func (r Repository) hasDuplicates(ctx context.Context) (bool, error) {
	from, to := io.Pipe()
	var running sync.WaitGroup
	defer running.Wait()
	defer from.Close()
	running.Go(func() {
		to.CloseWithError(r.run(ctx, sandbox.Command{Args: []string{"list", "blobs", "--no-lock", "--quiet"}, Stdout: to}))
	})
	seed := maphash.MakeSeed()
	var hashes []uint64
	lines := bufio.NewScanner(from)
	for lines.Scan() {
		if len(hashes) == maxBlobs {
			return true, nil
		}
		hashes = append(hashes, maphash.Bytes(seed, lines.Bytes()))
	}
	slices.Sort(hashes)
	return len(slices.Compact(hashes)) < len(hashes), lines.Err()
}

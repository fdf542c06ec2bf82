package restic

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/backup/sandbox"
)

// IDLength is the number of digits by which restic names a snapshot.
const IDLength = 8

// IsSnapshotID reports whether text is the ID of a snapshot, and so cannot be an option or a name such as
// "latest".
func IsSnapshotID(text string) bool {
	return len(text) == IDLength && strings.Trim(text, "0123456789abcdef") == ""
}

// ID returns the unique ID of the repository.
func (r Repository) ID(ctx context.Context) (string, error) {
	var config struct{ ID string }
	err := r.query(ctx, &config, "", "cat", "config", "--no-lock", "--quiet")
	return config.ID, err
}

// CurrentKey returns the ID of the key that the password opens.
func (r Repository) CurrentKey(ctx context.Context) (string, error) {
	var keys []struct {
		ID      string
		Current bool
	}
	if err := r.query(ctx, &keys, "", "key", "list", "--json"); err != nil {
		return "", err
	}
	for _, k := range keys {
		if k.Current {
			return k.ID, nil
		}
	}
	return "", errors.New("restic lists no current key")
}

// Snapshot is one backup in a repository.
type Snapshot struct {
	ID   string `json:"short_id"`
	Time time.Time
	Tags []string
	// Parent is the full ID of the snapshot with which this snapshot was compared.
	Parent string
}

// ParentID returns Parent in the short form of ID.
func (s Snapshot) ParentID() string { return s.Parent[:min(len(s.Parent), IDLength)] }

// Snapshots lists the backups, the oldest first.
func (r Repository) Snapshots(ctx context.Context) ([]Snapshot, error) {
	var list []Snapshot
	if err := r.query(ctx, &list, "", "snapshots", "--json", "--no-lock"); err != nil {
		return nil, err
	}
	slices.SortStableFunc(list, func(a, b Snapshot) int { return a.Time.Compare(b.Time) })
	return list, nil
}

// Sizes returns the size of a file in each snapshot that has it, by the snapshot's ID.
func (r Repository) Sizes(ctx context.Context, file string) (map[string]int64, error) {
	var found []struct {
		Snapshot string
		Matches  []struct{ Size int64 }
	}
	if err := r.query(ctx, &found, "", "find", "--json", "--no-lock", "--quiet", file); err != nil {
		return nil, err
	}
	sizes := map[string]int64{}
	for _, f := range found {
		if len(f.Snapshot) >= IDLength && len(f.Matches) > 0 {
			sizes[f.Snapshot[:IDLength]] = f.Matches[0].Size
		}
	}
	return sizes, nil
}

// Unlock removes stale locks, or all locks.
func (r Repository) Unlock(ctx context.Context, all bool) error {
	return r.query(ctx, nil, "", "unlock", fmt.Sprint("--remove-all=", all))
}

// Source is what a backup reads: the files in Volume, or Stream as one file with the name File.
type Source struct {
	Volume sandbox.Volume
	Stream io.Reader
	File   string
	Tag    string
	// Parent is the snapshot whose files are not read again if they seem unchanged. The default is the newest
	// snapshot.
	Parent string
	// Ready, if not nil, is called when restic has opened the repository. No file is read before it returns.
	Ready func(context.Context) error
}

func (s Source) args() []string {
	args := []string{"backup", "--json", "--quiet", "--tag=" + s.Tag, "--parent=" + s.Parent}
	if s.Stream != nil {
		args = append(args, "--stdin", "--stdin-filename="+s.File)
	} else {
		args = append(args, sandbox.Data)
	}
	if s.Ready != nil {
		args = append(args, "--exclude-file="+sandbox.GateFile)
	}
	return args
}

// Summary describes a new snapshot.
type Summary struct {
	ID string `json:"snapshot_id"`
	// Bytes is the size of all files.
	Bytes int64 `json:"total_bytes_processed"`
	// Added is the size of the data that the repository lacked, before compression.
	Added int64 `json:"data_added"`
}

// Backup creates a snapshot. With ErrIncomplete it returns the snapshot too.
func (r Repository) Backup(ctx context.Context, s Source) (Summary, error) {
	var out output
	c := sandbox.Command{Args: s.args(), Volume: s.Volume, Stdin: s.Stream, Gate: s.Ready, Stdout: &out}
	err := r.runWithLock(ctx, c)
	if errors.Is(err, ErrFull) {
		return Summary{}, fmt.Errorf("write to the repository: %w", err)
	} else if err != nil && !errors.Is(err, ErrIncomplete) {
		return Summary{}, err
	}
	summary, ok := findSummary(out.text)
	if !ok {
		return Summary{}, errors.New("restic has not named its snapshot")
	}
	return summary, err
}

func findSummary(output []byte) (Summary, bool) {
	for line := range bytes.Lines(output) {
		var s Summary
		if err := json.Unmarshal(line, &s); err == nil && len(s.ID) >= IDLength {
			s.ID = s.ID[:IDLength]
			return s, true
		}
	}
	return Summary{}, false
}

// Restore writes the files of a snapshot to a volume, and compares them with the snapshot's checksums. Like
// all commands that only read, it takes no lock, so that it works on a full or read-only repository.
func (r Repository) Restore(ctx context.Context, snapshot string, to sandbox.Volume) error {
	v, err := version(ctx)
	if err != nil {
		return err
	}
	// Another node may have made the snapshot, with files for the rest of the sandbox.
	args := []string{"restore", snapshot, "--target=/", "--include=" + sandbox.Data, "--verify", "--no-lock", "--quiet"}
	if v >= 15 {
		args = append(args, "--sparse")
	}
	return r.run(ctx, sandbox.Command{Args: args, Volume: to, Writable: true})
}

// Dump passes a file of a snapshot to read, or a directory as a tar archive.
func (r Repository) Dump(ctx context.Context, snapshot, file string, read func(io.Reader) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	from, to := io.Pipe()
	var running sync.WaitGroup
	running.Go(func() {
		args := []string{"dump", snapshot, file, "--no-lock", "--quiet"}
		err := r.run(ctx, sandbox.Command{Args: args, Stdout: to})
		if err != nil {
			cancel(err)
		}
		to.CloseWithError(err)
	})
	err := read(from)
	if err == nil {
		_, err = io.Copy(io.Discard, from)
	}
	cancel(err)
	from.Close()
	running.Wait()
	if err != nil {
		return context.Cause(ctx) // the first failure explains the second
	}
	return nil
}

// Check reads all data of all snapshots, and compares them with their checksums.
func (r Repository) Check(ctx context.Context) error {
	args := []string{"check", "--read-data", "--no-lock", "--quiet", "--cache-dir=" + sandbox.Cache}
	return r.run(ctx, sandbox.Command{Args: args})
}

// Forget removes snapshots. Their data stay until Prune.
func (r Repository) Forget(ctx context.Context, snapshots []string) error {
	if len(snapshots) == 0 {
		return nil
	}
	args := append([]string{"forget", "--quiet"}, snapshots...)
	if err := r.runWithLock(ctx, sandbox.Command{Args: args}); err != nil {
		return err
	}
	left, err := r.Snapshots(ctx) // some versions ignore a refusal
	if err != nil {
		return err
	}
	if slices.ContainsFunc(left, func(s Snapshot) bool { return slices.Contains(snapshots, s.ID) }) {
		return errors.New("the server refuses to delete backups; it may be append-only")
	}
	return nil
}

// Prune removes the data that no snapshot needs. On a full repository it removes what it can without writing
// data.
func (r Repository) Prune(ctx context.Context) error {
	if err := r.checkDuplicates(ctx); err != nil {
		return err
	}
	err := r.runWithLock(ctx, sandbox.Command{Args: []string{"prune", "--quiet"}})
	if !errors.Is(err, ErrFull) {
		return err
	}
	// The lock of the failed run was exclusive, so there is no other lock.
	if unlockErr := r.Unlock(ctx, true); unlockErr != nil {
		return err
	}
	return r.run(ctx, sandbox.Command{Args: []string{"prune", "--quiet", "--max-repack-size=0"}})
}

package restic

import (
	"bytes"
	"cmp"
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

const (
	// IDLength is the number of digits by which restic names a snapshot.
	IDLength = 8
	// queryTimeout limits the commands that transfer little.
	queryTimeout = 5 * time.Minute
	// maxOutput limits the output that is read into memory, in bytes.
	maxOutput = 16 << 20
)

// output is a buffer of limited size.
type output struct{ text []byte }

// Write implements io.Writer.
func (o *output) Write(p []byte) (int, error) {
	if len(o.text) > maxOutput {
		return 0, errors.New("restic prints too much")
	}
	o.text = append(o.text, p...)
	return len(p), nil
}

// query runs a short command, and decodes its output unless into is nil.
func (r Repository) query(ctx context.Context, into any, stdin string, args ...string) error {
	ctx, cancel := context.WithTimeoutCause(ctx, queryTimeout, fmt.Errorf("%s does not answer within %v", r.Location.Address, queryTimeout))
	defer cancel()
	var out output
	r.Background = nil
	if err := r.run(ctx, sandbox.Command{Args: args, Stdin: strings.NewReader(stdin), Stdout: &out}); err != nil || into == nil {
		return err
	}
	return json.Unmarshal(out.text, into)
}

// CheckVersion returns an error unless this machine can run a suitable restic.
func CheckVersion(ctx context.Context) error {
	_, err := version(ctx)
	return err
}

// version returns 14 for restic 0.14.
func version(ctx context.Context) (int, error) {
	var out output
	if err := sandbox.Run(ctx, sandbox.Command{Program: "restic", Args: []string{"version"}, Stdout: &out}); err != nil {
		return 0, err
	}
	var major, minor int
	if _, err := fmt.Sscanf(string(out.text), "restic %d.%d", &major, &minor); err != nil || major == 0 && minor < 14 {
		return 0, fmt.Errorf("backups need restic 0.14 or later, not %q", bytes.TrimSpace(out.text))
	}
	return 1000*major + minor, nil
}

// ID returns the unique ID of the repository.
func (r Repository) ID(ctx context.Context) (string, error) {
	var config struct{ ID string }
	err := r.query(ctx, &config, "", "cat", "config", "--no-lock", "--quiet")
	return config.ID, err
}

// Init creates the repository.
func (r Repository) Init(ctx context.Context) error {
	return r.query(ctx, nil, "", "init", "--repository-version=2")
}

// AddKey lets another password open the repository.
func (r Repository) AddKey(ctx context.Context, password string) error {
	return r.query(ctx, nil, password+"\n", "key", "add")
}

// CurrentKey returns the ID of the key that the password opens.
func (r Repository) CurrentKey(ctx context.Context) (string, error) {
	var keys []struct {
		ID      string
		Current bool
	}
	err := r.query(ctx, &keys, "", "key", "list", "--json")
	for _, k := range keys {
		if k.Current {
			return k.ID, nil
		}
	}
	return "", cmp.Or(err, errors.New("restic lists no current key"))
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
func (r Repository) Snapshots(ctx context.Context) (list []Snapshot, err error) {
	err = r.query(ctx, &list, "", "snapshots", "--json", "--no-lock")
	slices.SortStableFunc(list, func(a, b Snapshot) int { return a.Time.Compare(b.Time) })
	return list, err
}

// Unlock removes stale locks, or all locks.
func (r Repository) Unlock(ctx context.Context, all bool) error {
	return r.query(ctx, nil, "", "unlock", fmt.Sprint("--remove-all=", all))
}

// locked runs a command that takes a lock, after it has removed stale locks if necessary.
func (r Repository) locked(ctx context.Context, c sandbox.Command) error {
	err := r.run(ctx, c)
	if errors.Is(err, ErrLocked) && r.Unlock(ctx, false) == nil && c.Stdin == nil {
		err = r.run(ctx, c)
	}
	return err
}

// Source is what a backup reads: the files on Device, or Stream as one file with the name File.
type Source struct {
	Device string
	Stream io.Reader
	File   string
	Tag    string
	// Parent is the snapshot whose files are not read again if they seem unchanged. The default is the newest snapshot.
	Parent string
	// Ready, if not nil, is called when restic has opened the repository. No file is read before Ready returns.
	Ready func(context.Context) error
}

// Summary describes a new snapshot.
type Summary struct {
	ID string `json:"snapshot_id"`
	// Bytes is the size of all files, and Added the size of the data that the repository lacked, before compression.
	Bytes int64 `json:"total_bytes_processed"`
	Added int64 `json:"data_added"`
}

// Backup creates a snapshot.
func (r Repository) Backup(ctx context.Context, s Source) (sum Summary, err error) {
	var out output
	c := sandbox.Command{Args: []string{"backup", "--json", "--quiet", "--tag=" + s.Tag, "--parent=" + s.Parent},
		Device: s.Device, Stdin: s.Stream, Gate: s.Ready, Stdout: &out}
	if s.Stream != nil {
		c.Args = append(c.Args, "--stdin", "--stdin-filename="+s.File)
	} else {
		c.Args = append(c.Args, sandbox.Data)
	}
	if s.Ready != nil {
		c.Args = append(c.Args, "--exclude-file="+sandbox.GateFile)
	}
	if err = r.locked(ctx, c); errors.Is(err, ErrFull) {
		return sum, fmt.Errorf("write to the repository: %w", err)
	} else if err != nil && !errors.Is(err, ErrIncomplete) {
		return sum, err
	}
	for line := range bytes.Lines(out.text) {
		if json.Unmarshal(line, &sum) == nil && len(sum.ID) >= IDLength {
			sum.ID = sum.ID[:IDLength]
			return sum, err
		}
	}
	return Summary{}, errors.New("restic has not named its snapshot")
}

// Restore writes the files of a snapshot to a device, and compares them with the snapshot's checksums. Like all commands
// that only read, it takes no lock, so that it works on a full or read-only repository.
func (r Repository) Restore(ctx context.Context, snapshot, device string) error {
	args := []string{"restore", snapshot, "--target=/", "--verify", "--no-lock", "--quiet"}
	if v, err := version(ctx); err != nil {
		return err
	} else if v >= 15 {
		args = append(args, "--sparse")
	}
	return r.run(ctx, sandbox.Command{Args: args, Device: device, Writable: true})
}

// Dump passes a file of a snapshot to read, or a directory as a tar archive.
func (r Repository) Dump(ctx context.Context, snapshot, file string, read func(io.Reader) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	from, to := io.Pipe()
	var running sync.WaitGroup
	running.Go(func() {
		err := r.run(ctx, sandbox.Command{Args: []string{"dump", snapshot, file, "--no-lock", "--quiet"}, Stdout: to})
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
	return r.run(ctx, sandbox.Command{Args: []string{"check", "--read-data", "--no-lock", "--quiet", "--cache-dir=" + sandbox.Cache}})
}

// Forget removes snapshots. Their data stay until Prune.
func (r Repository) Forget(ctx context.Context, snapshots []string) error {
	if len(snapshots) == 0 {
		return nil
	}
	if err := r.locked(ctx, sandbox.Command{Args: append([]string{"forget", "--quiet"}, snapshots...)}); err != nil {
		return err
	}
	left, err := r.Snapshots(ctx) // some versions ignore a refusal
	if slices.ContainsFunc(left, func(s Snapshot) bool { return slices.Contains(snapshots, s.ID) }) {
		return errors.New("the server refuses to delete backups; it may be append-only")
	}
	return err
}

// Prune removes the data that no snapshot needs. On a full repository it removes what it can without writing data.
func (r Repository) Prune(ctx context.Context) error {
	err := r.locked(ctx, sandbox.Command{Args: []string{"prune", "--quiet"}})
	if errors.Is(err, ErrFull) && r.Unlock(ctx, true) == nil { // the lock was exclusive, so there is no other lock
		err = r.run(ctx, sandbox.Command{Args: []string{"prune", "--quiet", "--max-repack-size=0"}})
	}
	return err
}

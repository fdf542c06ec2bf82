package restore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
)

// Drill performs a trial restore of a backup below dataDir, compares the result with the backup, and writes a
// summary to out. If ctx ends, it stops after the current step. It always removes its files, because they
// contain the cluster's keys.
func Drill(ctx context.Context, b *statefile.Backup, n member.New, dataDir string, out io.Writer) (err error) {
	if err := ctx.Err(); err != nil {
		return err
	}
	before := b.State.Snapshot().Raw()
	trial, err := openDrillDir(dataDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, trial.remove()) }()
	dir := member.Dir(trial.dir)
	r, err := n.Restore(b, dir, true)
	if err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	codec := api.NewCodec(kinds.Table(), 0)
	o, err := raftstore.OpenOffline(r.RaftIn(dir), r.ID, r.Settings.ClusterID, codec, slog.New(slog.DiscardHandler))
	if err != nil {
		return fmt.Errorf("open the restored state: %w", err)
	}
	defer func() { err = errors.Join(err, o.Close()) }()
	if err := ctx.Err(); err != nil {
		return err
	}
	marked, err := cluster.UnverifiedVolumes(before, r.Revision)
	if err != nil {
		return err
	}
	opened, err := check(before, marked, o.State(), r.Keys)
	if err != nil {
		return fmt.Errorf("check the restored state: %w", err)
	}
	_, err = fmt.Fprintf(out,
		"good: %d objects at revision %d of cluster %s, created %s; all %d encrypted ones can be decrypted\n",
		b.Objects, b.Revision, b.Cluster, b.Created.Format(time.RFC3339), opened)
	return err
}

// check opens the restored state with only the member's identity, as the daemon does, and compares it with
// the backup. It returns the number of decrypted records.
func check(before *store.Snapshot, marked []store.Change, restored *store.Mem, keys *pki.KeyPair) (opened int, err error) {
	own, err := keys.Agree()
	if err != nil {
		return 0, err
	}
	keyring := cluster.NewKeyring(own, keys.Self().Key)
	keyring.Use(reader{restored})
	restored.Use(keyring)
	opened, err = compare(before, marked, restored.Snapshot())
	if err != nil {
		return 0, err
	}
	_, err = cluster.Authority(restored.Snapshot())
	return opened, err
}

// reader is a store.Reader for a state that is not shared.
type reader struct{ mem *store.Mem }

// Snapshot implements store.Reader.
func (r reader) Snapshot(context.Context, store.At) (*store.Snapshot, error) {
	return r.mem.Snapshot(), nil
}

// compare compares the restored state with the backup and decrypts all sealed
// records. The identities of the members are expected to differ, and the volumes to have the marks of a restore.
func compare(before *store.Snapshot, marked []store.Change, after *store.Snapshot) (opened int, err error) {
	raw := after.Raw()
	changed := map[api.Key]*api.Record{}
	for _, c := range marked {
		changed[c.Key] = c.Record
	}
	for resource := range before.Resources() {
		if resource == "identities.internal.wherry" || resource == "datakeys.internal.wherry" {
			continue
		}
		if want := before.Count(resource, ""); raw.Count(resource, "") != want {
			return 0, fmt.Errorf("found %d %s, expected %d", raw.Count(resource, ""), resource, want)
		}
		for was := range before.Scan(resource, "", api.Key{}) {
			is, ok := raw.Get(was.Key)
			want := cmp.Or(changed[was.Key], was)
			rewritten := ok && want == was && is.Revision != was.Revision
			if !ok || rewritten || is.UID != was.UID || !bytes.Equal(is.Full(), want.Full()) {
				return 0, fmt.Errorf("%s differs from the backup", was.Key)
			}
			if !seal.Is(is.Bytes) {
				continue
			}
			if open, _ := after.Get(is.Key); seal.Is(open.Bytes) {
				return 0, fmt.Errorf("%s cannot be decrypted", is.Key)
			}
			opened++
		}
	}
	return opened, nil
}

// DrillStopTimeout is how long the process of a drill may take to clean up when it is stopped.
const DrillStopTimeout = 10 * time.Second

// DrillInSubprocess runs this program with args, which must make it drill the state on its standard input,
// and returns the summary. The separate process frees the drill's memory afterwards. When ctx ends, the
// process is asked to stop rather than killed, so that it can clean up.
func DrillInSubprocess(ctx context.Context, state io.Reader, args ...string) (string, error) {
	const exe = "/proc/self/exe" // also after an upgrade has replaced the file
	var out, problem bytes.Buffer
	cmd := exec.CommandContext(ctx, exe, args...)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = DrillStopTimeout
	cmd.Stdin = state
	cmd.Stdout = &out
	cmd.Stderr = &problem
	if err := cmd.Run(); err != nil {
		text := strings.TrimPrefix(strings.TrimSpace(problem.String()), "controld: ")
		return "", fmt.Errorf("%w: %s", err, text)
	}
	return strings.TrimSpace(out.String()), nil
}

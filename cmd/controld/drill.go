package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/netip"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
)

func drillCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "drill FILE", Short: "Check that a backup can be restored", Args: cobra.ExactArgs(1),
		Long: "Check that a backup can be restored: do everything that `controld restore` does, but in a temporary directory below the " +
			"data directory, compare the result with the backup, and delete it. Nothing else is changed, and controld may be running. " +
			"With the FILE -, the command reads the output of `restic dump latest state.gz` from standard input.",
	}
	file := cmd.Flags().String("passphrase-file", "", "file with the backup's passphrase, or - for standard input; default: prompt for it")
	withConfig(cmd, func(ctx context.Context, cfg config, args []string) error {
		b, err := readBackup(args[0], *file)
		if err != nil {
			return err
		}
		return drill(ctx, cfg, b, os.Stdout)
	})
	return cmd
}

// readBackup reads a backup file, or the state from a repository on standard input.
func readBackup(file, passphraseFile string) (*statefile.Backup, error) {
	codec := api.NewCodec(kinds.Table(), 0)
	if file == "-" {
		return statefile.ReadStream(os.Stdin, codec)
	}
	if _, err := statefile.Peek(file); err != nil {
		return nil, err
	}
	passphrase, err := statefile.Passphrase(passphraseFile, os.Stdin, os.Stderr, false)
	if err != nil {
		return nil, err
	}
	return statefile.ReadFile(file, passphrase, codec)
}

// drill performs a trial restore of a backup. If ctx ends, it stops after the
// current step. It always removes its files, because they contain the cluster's
// keys.
func drill(ctx context.Context, cfg config, b *statefile.Backup, out io.Writer) (err error) {
	codec := api.NewCodec(kinds.Table(), 0)
	if err := ctx.Err(); err != nil {
		return err
	}
	before := b.State.Snapshot().Raw()
	trial, err := openDrillDir(cfg.DataDir)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, trial.remove()) }()
	dir := filepath.Join(trial.dir, "member")
	r, err := cfg.member(netip.MustParseAddr("192.0.2.1")).Restore(b, dir, true) // a documentation address, which is not in use
	if err != nil {
		return err
	}
	if err := ctx.Err(); err != nil {
		return err
	}
	o, err := raftstore.OpenOffline(r.RaftIn(dir), r.ID, r.Settings.ClusterID, codec, slog.New(slog.DiscardHandler))
	if err != nil {
		return fmt.Errorf("open the restored state: %w", err)
	}
	defer func() { err = errors.Join(err, o.Close()) }()
	if err := ctx.Err(); err != nil {
		return err
	}
	own, err := r.Keys.Agree()
	if err != nil {
		return err
	}
	// Read the keys from the restored state, as a real restore does.
	keyring := cluster.NewKeyring(own, r.Keys.Self().Key)
	keyring.Use(reader{o.State()})
	o.State().Use(keyring)
	opened, err := same(before, o.State().Snapshot())
	if err != nil {
		return fmt.Errorf("check the restored state: %w", err)
	}
	if _, err := cluster.Authority(o.State().Snapshot()); err != nil {
		return fmt.Errorf("check the restored state: %w", err)
	}
	_, err = fmt.Fprintf(out, "good: %d objects at revision %d of cluster %s, created %s; all %d encrypted ones can be decrypted\n",
		b.Objects, b.Revision, b.Cluster, b.Created.Format(time.RFC3339), opened)
	return err
}

// reader is a store.Reader for a state that is not shared.
type reader struct{ mem *store.Mem }

// Snapshot implements store.Reader.
func (r reader) Snapshot(context.Context, store.At) (*store.Snapshot, error) {
	return r.mem.Snapshot(), nil
}

// same compares the restored state with the backup and decrypts all sealed
// records. The identities of the members are expected to differ.
func same(before, after *store.Snapshot) (opened int, err error) {
	raw := after.Raw()
	for resource := range before.Resources() {
		if resource == "identities.internal.wherry" || resource == "datakeys.internal.wherry" {
			continue
		}
		if a, b := before.Count(resource, ""), raw.Count(resource, ""); a != b {
			return 0, fmt.Errorf("found %d %s, expected %d", b, resource, a)
		}
		for was := range before.Scan(resource, "", api.Key{}) {
			is, ok := raw.Get(was.Key)
			if !ok || is.Revision != was.Revision || is.UID != was.UID || !bytes.Equal(is.Full(), was.Full()) {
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

// self returns this member's identity as a user.
func (d *controld) self() api.User {
	r := pki.MemberRequest(d.member.Name, nil, nil)
	return api.User{Name: r.User, Groups: r.Groups}
}

// drillStopTimeout is how long a drill may take to clean up when it is stopped.
const drillStopTimeout = 10 * time.Second

// drillInSubprocess runs a restore drill in a separate process, so that its memory is
// freed afterwards. When ctx ends, the process is asked to stop rather than
// killed, so that it can clean up.
func (d *controld) drillInSubprocess(ctx context.Context, state io.Reader) (string, error) {
	const exe = "/proc/self/exe" // also after an upgrade has replaced the file
	cmd := exec.CommandContext(ctx, exe, "drill", "-", "--config", d.cfg.file, "--name", d.cfg.Name, "--data-dir", d.cfg.DataDir)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = drillStopTimeout
	var out, problem bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = state, &out, &problem
	if err := cmd.Run(); err != nil {
		text := strings.TrimPrefix(strings.TrimSpace(problem.String()), "controld: ")
		return "", fmt.Errorf("%w: %s", err, text)
	}
	return strings.TrimSpace(out.String()), nil
}

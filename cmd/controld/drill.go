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
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/base/seal"
	"github.com/wherry-project/wherry/internal/cluster"
	"github.com/wherry-project/wherry/internal/cluster/backup"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/raftstore"
	"github.com/wherry-project/wherry/internal/store"
)

func drillCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "drill FILE", Short: "Check that a backup can be restored", Args: cobra.ExactArgs(1),
		Long: "Check that a backup can be restored: do everything that `controld restore` does, but in a temporary directory below the " +
			"data directory, compare the result with the backup, and delete it. Nothing else is changed, and controld may be running.",
	}
	file := cmd.Flags().String("passphrase-file", "", "file with the backup's passphrase, or - for standard input; default: prompt for it")
	withConfig(cmd, func(ctx context.Context, cfg config, args []string) error {
		passphrase, err := backup.Passphrase(*file, os.Stdin, os.Stderr, false)
		if err != nil {
			return err
		}
		return drill(ctx, cfg, args[0], passphrase, os.Stdout)
	})
	return cmd
}

// drill performs a trial restore of a backup. If ctx ends, it stops after the
// current step. It always removes its files, because they contain the cluster's
// keys.
func drill(ctx context.Context, cfg config, file string, passphrase []byte, out io.Writer) (err error) {
	codec := api.NewCodec(kinds.Table(), 0)
	b, err := backup.ReadFile(file, passphrase, codec)
	if err != nil {
		return err
	}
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
		return fmt.Errorf("backup %s: %w", file, err)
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
		return fmt.Errorf("backup %s: check the restored state: %w", file, err)
	}
	if _, err := cluster.Authority(o.State().Snapshot()); err != nil {
		return fmt.Errorf("backup %s: check the restored state: %w", file, err)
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

// backupPart returns scheduleBackups as a part, with extra time for a drill to
// stop.
func (d *controld) backupPart(e cluster.Recorder) daemon.Part {
	p := daemon.Ready("backups", d.scheduleBackups(e))
	p.Grace = daemon.Grace + drillStopTimeout
	return p
}

// scheduleBackups returns the function that writes the scheduled backups. It
// runs on the leader.
func (d *controld) scheduleBackups(events cluster.Recorder) func(context.Context) error {
	s := backup.Schedule{
		Dir: d.cfg.BackupDir, Every: d.cfg.BackupEvery.std(), Keep: d.cfg.BackupKeep, Host: d.member.Name,
		Passphrase: func() ([]byte, error) {
			b, err := backup.Passphrase(d.cfg.BackupPassphraseFile, os.Stdin, io.Discard, false)
			if err != nil {
				err = fmt.Errorf("backup-passphrase-file: %w", err)
			}
			return b, err
		},
		Source: d.cluster.Source, Drill: d.drillInSubprocess,
		StatusStore: &cluster.Report{Store: d.raft, APIWriter: d.api.As(d.self()), Events: events},
		Metrics:     d.backups, Now: time.Now, Log: d.log,
	}
	return s.Run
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
func (d *controld) drillInSubprocess(ctx context.Context, file string) (string, error) {
	exe, err := os.Executable()
	if err != nil {
		return "", err
	}
	cmd := exec.CommandContext(ctx, exe, "drill", file, "--passphrase-file", d.cfg.BackupPassphraseFile, "--config", d.cfg.file,
		"--name", d.cfg.Name, "--data-dir", d.cfg.DataDir)
	cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
	cmd.WaitDelay = drillStopTimeout
	var out, problem bytes.Buffer
	cmd.Stdout, cmd.Stderr = &out, &problem
	if err := cmd.Run(); err != nil {
		text := strings.TrimPrefix(strings.TrimSpace(problem.String()), "controld: ")
		return "", fmt.Errorf("%w: %s", err, text)
	}
	return strings.TrimSpace(out.String()), nil
}

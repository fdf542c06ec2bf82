package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/cluster/member"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
)

func leaveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "leave", Short: "Set this member's data aside, so that the machine can join again", Args: cobra.NoArgs,
		Long: "Move this member's data to a directory beside them, so that `controld join`, `controld init` or `controld restore` can " +
			"start afresh. Nothing is removed, since the data may be the last copy of the cluster's state. Stop controld first. " +
			"`wherry cluster members remove` removes the member from its cluster.",
	}
	withConfig(cmd, func(_ context.Context, cfg config, _ []string) error { return leave(cfg.DataDir, os.Stdout) })
	return cmd
}

// leave sets a stopped member's data aside, whether or not they are readable.
func leave(dataDir string, out io.Writer) error {
	dir := member.Dir(dataDir)
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		_, err = fmt.Fprintf(out, "%s contains no member's data\n", dataDir)
		return err
	} else if err != nil {
		return err
	}
	for _, e := range entries {
		if ok, _ := filepath.Match("raft*", e.Name()); !ok || !e.IsDir() {
			continue
		}
		lock, err := raftlog.Disk{}.Lock(filepath.Join(dir, e.Name()))
		if errors.Is(err, raftlog.ErrLocked) {
			return errors.New("controld is running: stop it first (systemctl stop controld); nothing was changed")
		} else if err != nil {
			return err
		}
		defer lock.Close()
	}
	former, err := os.MkdirTemp(dataDir, "former-")
	if err != nil {
		return err
	}
	if err := os.Rename(dir, member.Dir(former)); err != nil {
		return err
	}
	if err := errors.Join(atomicfile.Sync(former), atomicfile.Sync(dataDir)); err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, "the member's data, with the cluster's keys and Secrets, are now in %s\nnext: controld join\n", former)
	return err
}

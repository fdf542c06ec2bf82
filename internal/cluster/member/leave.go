package member

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/raftstore/raftlog"
)

// RejoinLine names the command with which a member joins again under its name, as in docs/guides/replace-machine.md.
const RejoinLine = "the line that `wherry cluster token create --role control --replace NAME --print-join-command` " +
	"prints on a working member"

// Leave sets a stopped member's data aside, whether or not they are readable.
func Leave(dataDir string, out io.Writer) error {
	dir := Dir(dataDir)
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
	if err := os.Rename(dir, Dir(former)); err != nil {
		return err
	}
	if err := errors.Join(atomicfile.Sync(former), atomicfile.Sync(dataDir)); err != nil {
		return err
	}
	_, err = fmt.Fprintf(out, "the member's data, with the cluster's keys and Secrets, are now in %s\n"+
		"to join again, run %s\n", former, RejoinLine)
	return err
}

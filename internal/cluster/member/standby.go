package member

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// The files of a standby and its voter. They are apart from member.json, which has another writer.
func contactFile(dataDir string) string { return filepath.Join(Dir(dataDir), "last-contact") }
func pauseFile(dataDir string) string   { return filepath.Join(Dir(dataDir), "takeover.lock") }
func deposedFile(dataDir string) string { return filepath.Join(Dir(dataDir), "deposed") }

// SaveContact records that a standby has every write that was acknowledged before a time.
func SaveContact(dataDir string, at time.Time) error {
	return atomicfile.Write(contactFile(dataDir), []byte(at.UTC().Format(time.RFC3339)), 0o600)
}

// LastContact returns the time that SaveContact has recorded.
func LastContact(dataDir string) (time.Time, error) {
	text, err := os.ReadFile(contactFile(dataDir))
	if err != nil {
		return time.Time{}, err
	}
	return time.Parse(time.RFC3339, string(text))
}

// pause asks a running standby to close its data, until the result is closed or this process ends. So a takeover that is
// killed leaves no request behind.
func pause(dataDir string) (io.Closer, error) {
	f, err := os.OpenFile(pauseFile(dataDir), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	err = unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_WRLCK})
	if errors.Is(err, unix.EAGAIN) {
		err = errors.New("another takeover is running on this machine: wait for it")
	}
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// Paused reports whether a takeover wants the member's data. controld must keep them closed meanwhile.
func Paused(dataDir string) (bool, error) {
	f, err := os.Open(pauseFile(dataDir))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	defer f.Close()
	lock := unix.Flock_t{Type: unix.F_RDLCK}
	if err := unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock); err != nil {
		return false, fmt.Errorf("test the lock of %s: %w", f.Name(), err)
	}
	return lock.Type != unix.F_UNLCK, nil
}

// ErrDeposed means that the standby has taken the cluster over from this member.
var ErrDeposed = errors.New("the standby has taken the cluster over, so this member serves nothing, and its node runs no pods")

// Depose records that the standby has taken over, and returns the error of CheckDeposed. The file is empty, so that it
// also fits on a full disk.
func (m Member) Depose(dataDir string) error {
	return errors.Join(m.deposed(), atomicfile.Write(deposedFile(dataDir), nil, 0o600))
}

// CheckDeposed returns an error that wraps ErrDeposed if Depose was ever called for this data.
func (m Member) CheckDeposed(dataDir string) error {
	_, err := os.Stat(deposedFile(dataDir))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return m.deposed()
}

func (m Member) deposed() error {
	return fmt.Errorf("%w; the state and the data of claims are still on this disk; %s", ErrDeposed, rejoinAdvice(m.Name))
}

// rejoinAdvice says how the former voter with a name becomes the standby.
func rejoinAdvice(name string) string {
	return fmt.Sprintf("to make %s the new standby, run `systemctl stop controld noded; controld leave; noded leave` on %[1]s, and then "+
		"the line that `wherry cluster token create --role control --standby --replace %[1]s --print-join-command` prints on the "+
		"other machine (without --replace if %[1]s runs no pods); pods then find the data of their claims on %[1]s again", name)
}

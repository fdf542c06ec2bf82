package podworker

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
)

const (
	// statusFile holds the last status; its first byte is the format.
	statusFile   = "status"
	statusFormat = 1
	// saveEvery is how often a status that the disk did not take is written again.
	saveEvery = 10 * time.Second
)

// statusStore keeps a pod's last status for the next noded. If the disk does not take the status, it goes
// to runDir until retry succeeds: the teardown of a pod, which frees space, must not need any.
type statusStore struct {
	files  podFiles
	runDir string // in memory; may be empty
	log    *slog.Logger

	unsaved *corev1.PodStatus // the status that is in runDir instead of the pod's directory
}

// save writes a status; if durable is set, the status survives a power failure.
func (s *statusStore) save(st *corev1.PodStatus, durable bool) error {
	b, err := st.Marshal()
	if err != nil {
		return fmt.Errorf("save the pod's status: %w", err)
	}
	b = append([]byte{statusFormat}, b...)
	err = s.writeToDisk(b, durable || s.unsaved != nil)
	switch {
	case err == nil:
		err = s.removeUnsaved()
	case s.runDir != "":
		if s.unsaved == nil {
			s.log.Warn("save pod status failed; keeping it in memory", "err", err)
		}
		s.unsaved = st
		err = s.writeToRunDir(b)
	}
	if err != nil {
		return fmt.Errorf("save the pod's status: %w", err)
	}
	return nil
}

func (s *statusStore) writeToDisk(b []byte, durable bool) error {
	if err := s.files.mkdir(s.files.dir); err != nil {
		return err
	}
	return atomicfile.Options{NoSync: !durable}.Write(filepath.Join(s.files.dir, statusFile), b, 0o600)
}

func (s *statusStore) writeToRunDir(b []byte) error {
	if err := os.MkdirAll(s.runDir, 0o700); err != nil {
		return err
	}
	return atomicfile.Options{NoSync: true}.Write(s.unsavedFile(), b, 0o600)
}

// retry tries to move the status from runDir to the disk.
func (s *statusStore) retry() {
	if s.unsaved != nil {
		_ = s.save(s.unsaved, true) // the first failure was logged, and unsaved stays set
	}
}

func (s *statusStore) unsavedFile() string { return beneath.Join(s.runDir, s.files.uid) }

func (s *statusStore) removeUnsaved() error {
	if s.unsaved == nil {
		return nil
	}
	if err := os.Remove(s.unsavedFile()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	s.unsaved = nil
	return nil
}

// load reads what save wrote last. It returns nil if there is no file.
func (s *statusStore) load() (*corev1.PodStatus, error) {
	if s.runDir != "" {
		st, err := readStatus(s.unsavedFile())
		if st != nil || err != nil {
			s.unsaved = st
			return st, err
		}
	}
	return readStatus(filepath.Join(s.files.dir, statusFile))
}

func readStatus(file string) (*corev1.PodStatus, error) {
	b, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("read the pod's status: %w", err)
	}
	if len(b) == 0 || b[0] != statusFormat {
		return nil, fmt.Errorf("read the pod's status: it has format %v, but this version supports only %d",
			b[:min(len(b), 1)], statusFormat)
	}
	st := &corev1.PodStatus{}
	if err := st.Unmarshal(b[1:]); err != nil {
		return nil, fmt.Errorf("read the pod's status: %w", err)
	}
	return st, nil
}

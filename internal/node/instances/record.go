package instances

import (
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
)

const recordFile = "instance.json"

// key identifies an instance, and is the name of its directory.
type key struct {
	Owner
	number int
}

func (k key) name() string { return fmt.Sprintf("%s_%s_%d", k.NamespaceUID, k.Service, k.number) }

func parseKey(name string) (key, bool) {
	fields := strings.Split(name, "_")
	if len(fields) != 3 {
		return key{}, false
	}
	number, err := strconv.Atoi(fields[2])
	k := key{Owner{fields[0], fields[1]}, number}
	return k, err == nil && k.name() == name
}

// record is the content of recordFile. It has no ID if the file is missing or unreadable.
type record struct {
	Instance
	Namespace string `json:"namespace"`
	// Template is the result of templateOf for the pods that inherit the files.
	Template string `json:"template"`
	// Movable means that the service is not tied to this node.
	Movable bool `json:"movable,omitempty"`
	// Holder is the UID of a pod, or empty.
	Holder string `json:"holder,omitempty"`

	// released is when the last holder has stopped. It is stored as the time of the file.
	released   time.Time
	unreadable error
}

// renewed returns the record of a replacement, which has the same addresses but no files.
func (r record) renewed(template string) record {
	r.Instance = Instance{ID: shortHash(rand.Text()), Addresses: r.Addresses}
	r.Template = template
	return r
}

// Load reads the instances of an earlier noded.
func (s *Store) Load() error {
	entries, err := os.ReadDir(s.cfg.Dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read the containers of Compose services: %w", err)
	}
	for _, e := range entries {
		k, ok := parseKey(e.Name())
		if !ok {
			continue
		}
		r, err := readRecord(s.recordPath(k))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			r.unreadable = fmt.Errorf("read the record of the container: %w", err)
		}
		s.set(k, r)
	}
	return nil
}

func readRecord(file string) (record, error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return record{}, err
	}
	info, err := os.Stat(file)
	if err != nil {
		return record{}, err
	}
	r := record{released: info.ModTime()}
	if err := json.Unmarshal(text, &r); err != nil {
		return record{}, err
	}
	return r, nil
}

// save writes a record durably, and then puts it into effect. The caller holds s.disk.
func (s *Store) save(k key, r record) error {
	dir := beneath.Join(s.cfg.Dir, k.name())
	text, err := json.Marshal(r)
	if err == nil {
		err = os.MkdirAll(dir, 0o700) // only root may enter: containers can create set-user-ID programs
	}
	if err == nil {
		err = atomicfile.Write(s.recordPath(k), text, 0o600)
	}
	if err != nil {
		return fmt.Errorf("record the container of service %s: %w", k.Service, err)
	}
	s.set(k, r)
	return nil
}

// removeRecord comes before the removal of an instance's files, so that no container starts on half of them after a power failure.
func (s *Store) removeRecord(k key) error {
	if err := os.Remove(s.recordPath(k)); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	return atomicfile.Sync(filepath.Dir(s.recordPath(k)))
}

func (s *Store) recordPath(k key) string { return beneath.Join(s.cfg.Dir, k.name(), recordFile) }

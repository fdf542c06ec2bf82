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

// record is the content of recordFile. It is zero if the file is missing or damaged.
type record struct {
	Instance
	Namespace string `json:"namespace"`
	// Template is the result of templateOf for the pods that inherit the files.
	Template string `json:"template"`
	// Holder is the UID of a pod, or empty.
	Holder string `json:"holder,omitempty"`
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
		r, err := readRecord(beneath.Join(s.cfg.Dir, k.name(), recordFile))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			s.cfg.Log.Error("read the container of a Compose service failed; its next start replaces it", "service", k.Service, "err", err)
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
	var r record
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
		err = atomicfile.Write(filepath.Join(dir, recordFile), text, 0o600)
	}
	if err != nil {
		return fmt.Errorf("record the container of service %s: %w", k.Service, err)
	}
	s.set(k, r)
	return nil
}

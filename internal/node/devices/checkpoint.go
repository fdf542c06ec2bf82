package devices

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// checkpoint is the content of the file.
type checkpoint struct {
	Resources []string       `json:"resources"`
	Pods      map[string]pod `json:"pods"`
}

// read returns the content of a file, or nil if the file does not exist.
func read(file string) (*checkpoint, error) {
	b, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // documented
	}
	c := &checkpoint{}
	if err == nil {
		err = json.Unmarshal(b, c)
	}
	if err != nil {
		return nil, err
	}
	return c, nil
}

// load reads the assignments of an earlier noded. It replaces a damaged file, and makes the copy after a reboot.
func (m *Manager) load() {
	c, err := read(m.cfg.File)
	copied, _ := read(m.cfg.Copy) // without a copy, the file counts
	c = cmp.Or(copied, c)
	if err != nil {
		m.forgot = c == nil
		m.cfg.Log.Warn("the assignments of devices are damaged; writing them anew", "file", m.cfg.File, "lost", m.forgot, "err", err)
	}
	if c != nil {
		m.restore(c)
	}
	lacksCopy := c != nil && copied == nil
	if err != nil || lacksCopy {
		if err := m.save(); err != nil {
			m.cfg.Log.Warn("save the assignments of devices failed", "err", err)
		}
	}
}

func (m *Manager) restore(c *checkpoint) {
	for _, name := range c.Resources {
		m.resourceLocked(name)
	}
	for uid, p := range c.Pods {
		for _, grants := range p {
			maps.DeleteFunc(grants, func(_ string, g grant) bool { return g.Options == nil }) // noded was killed meanwhile
		}
		m.pods[uid] = p
	}
}

// save writes the assignments to the file and its copy.
func (m *Manager) save() error {
	m.saving.Lock()
	defer m.saving.Unlock()
	m.mu.Lock()
	b, err := json.Marshal(checkpoint{Resources: slices.Sorted(maps.Keys(m.resources)), Pods: m.pods})
	m.mu.Unlock()
	if err != nil {
		return err
	}
	if m.cfg.Copy != "" {
		err = atomicfile.Options{NoSync: true}.Write(m.cfg.Copy, b, 0o600)
	}
	if err := errors.Join(err, atomicfile.Write(m.cfg.File, b, 0o600)); err != nil {
		return fmt.Errorf("save the assignments of devices: %w", err)
	}
	return nil
}

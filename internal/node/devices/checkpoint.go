package devices

import (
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

// load reads the assignments of an earlier noded.
func (m *Manager) load() error {
	b, err := os.ReadFile(m.cfg.File)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var c checkpoint
	if err == nil {
		err = json.Unmarshal(b, &c)
	}
	if err != nil {
		return fmt.Errorf("read the assignments of devices (delete %s to forget them): %w", m.cfg.File, err)
	}
	for _, name := range c.Resources {
		m.resourceLocked(name)
	}
	for uid, p := range c.Pods {
		for _, grants := range p {
			maps.DeleteFunc(grants, func(_ string, g grant) bool { return g.Options == nil }) // noded was killed meanwhile
		}
		m.pods[uid] = p
	}
	return nil
}

// save writes the assignments to the file.
func (m *Manager) save() error {
	m.saving.Lock()
	defer m.saving.Unlock()
	m.mu.Lock()
	b, err := json.Marshal(checkpoint{Resources: slices.Sorted(maps.Keys(m.resources)), Pods: m.pods})
	m.mu.Unlock()
	if err != nil {
		return err
	}
	if err := atomicfile.Write(m.cfg.File, b, 0o600); err != nil {
		return fmt.Errorf("save the assignments of devices: %w", err)
	}
	return nil
}

package dra

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/writable"
)

// load reads the claims of an earlier noded. If the file is damaged, the drivers prepare the claims of the present pods again.
func (c *Claims) load() {
	var prepared map[string]*claim
	data, err := os.ReadFile(c.cfg.File)
	if err == nil {
		err = json.Unmarshal(data, &prepared)
	}
	c.claims = map[string]*claim{}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.cfg.Log.Warn("read the prepared resource claims failed; preparing them anew", "file", c.cfg.File, "err", err)
		return
	}
	maps.DeleteFunc(prepared, func(_ string, known *claim) bool { return known == nil })
	maps.Copy(c.claims, prepared)
	if _, err := os.Stat(c.cfg.BootFile); errors.Is(err, fs.ErrNotExist) {
		for _, known := range c.claims {
			known.Stale = true
			known.Prepared = false
		}
	}
}

// save writes the claims to the file, or removes the file if there are no claims.
func (c *Claims) save() error {
	c.saving.Lock()
	defer c.saving.Unlock()
	c.mu.Lock()
	data, err := json.Marshal(c.claims)
	empty := len(c.claims) == 0
	c.mu.Unlock()
	if err != nil {
		return err
	}
	if empty {
		return os.RemoveAll(c.cfg.File)
	}
	err = atomicfile.Write(c.cfg.File, data, 0o600)
	if err == nil { // in this order, since File now says which claims are stale
		err = errors.Join(os.MkdirAll(filepath.Dir(c.cfg.BootFile), 0o700), os.WriteFile(c.cfg.BootFile, nil, 0o600))
	}
	if err != nil {
		return fmt.Errorf("save the prepared resource claims: %w", err)
	}
	return nil
}

// saveFreed is like save, but a full disk does not keep a pod from ending: the next noded frees the pod's claims once more.
func (c *Claims) saveFreed() error {
	if err := c.save(); !writable.Full(err) {
		return err
	}
	return nil
}

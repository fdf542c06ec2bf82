package feed

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"time"

	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/routing"
)

const (
	fileName   = "routes"
	fileFormat = 1
	// saveDelay is the time between a change and its write, which includes the changes in between.
	saveDelay = 2 * time.Second
)

// file is the saved configuration, as the difference to an empty one.
type file struct {
	Format int `json:"format"`
	routing.Update
}

// encode writes each key pair as a JSON value of its own. Encoding thousands of them at once would take several times their size.
func (f file) encode() ([]byte, error) {
	pairs := f.KeyPairs
	size := 0
	for key, pair := range pairs {
		size += len(key) + len(pair.Certificate) + len(pair.Key)
	}
	f.KeyPairs = nil
	var data bytes.Buffer
	values := json.NewEncoder(&data)
	values.SetEscapeHTML(false)
	err := values.Encode(f)
	data.Grow(size + size/8) // with room for JSON's syntax
	for key, pair := range pairs {
		f := file{f.Format, routing.Update{Revision: f.Revision, KeyPairs: map[string]*routing.KeyPair{key: pair}}}
		err = errors.Join(err, values.Encode(f))
	}
	return data.Bytes(), err
}

// load reads the saved configuration without applying it, and reports whether there is one.
func (f *Feed) load() bool {
	var onDisk file
	data, err := f.cfg.State.Read(fileName)
	for values := json.NewDecoder(bytes.NewReader(data)); err == nil && values.More(); {
		err = values.Decode(&onDisk) // adds to the maps
	}
	if err == nil && onDisk.Format != fileFormat {
		err = fmt.Errorf("the file has format %d, but this version supports only %d", onDisk.Format, fileFormat)
	}
	if err != nil {
		if !errors.Is(err, fs.ErrNotExist) {
			f.cfg.Log.Warn("read the saved routes failed; waiting for the control plane", "err", err)
		}
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.config = routing.Config{}.Apply(onDisk.Update)
	f.revision = onDisk.Revision
	return true
}

// saveChanges writes changes until ctx ends. The signal stays pending if a change is not on disk then.
func (f *Feed) saveChanges(ctx context.Context) {
	delay := backoff.Backoff{First: saveDelay, Last: 5 * time.Minute}
	for {
		select { // not wake.Wait, which would swallow a signal that comes together with the end
		case <-ctx.Done():
			return
		case <-f.fileIsStale:
		}
		f.fileIsStale.Send()
		if delay.Wait(ctx) != nil {
			return
		}
		<-f.fileIsStale
		if f.save() {
			delay.Reset()
		} else {
			f.fileIsStale.Send()
		}
	}
}

// save writes the configuration, and reports whether that succeeded.
func (f *Feed) save() bool {
	f.mu.Lock()
	config := f.config
	revision := f.revision
	f.mu.Unlock()
	u := routing.Diff(routing.Config{}, config)
	u.Revision = revision
	data, err := file{fileFormat, u}.encode()
	if err == nil {
		err = f.cfg.State.Write(fileName, data)
	}
	if err != nil {
		f.cfg.Log.Warn("save the routes failed; a start without the control plane would not have the latest", "err", err)
	}
	return err == nil
}

package manifests

import (
	"path/filepath"
	"strings"
	"sync"

	"github.com/fsnotify/fsnotify"

	"github.com/wherry-project/wherry/internal/base/wake"
)

// watcher signals changes of the folder, including its creation.
type watcher struct {
	changed wake.Signal
	// incomplete is set if a directory could not be watched, so that the folder must be read periodically.
	incomplete bool

	inotify *fsnotify.Watcher
	group   sync.WaitGroup
}

func newWatcher(root string) *watcher {
	inotify, err := fsnotify.NewWatcher()
	w := &watcher{changed: wake.New(), inotify: inotify, incomplete: err != nil}
	if err != nil {
		return w
	}
	w.add(filepath.Dir(root))
	w.group.Go(func() {
		for e := range inotify.Events {
			if strings.HasPrefix(filepath.Clean(e.Name), root) {
				w.changed.Send()
			}
		}
	})
	w.group.Go(func() {
		for range inotify.Errors { // events were lost
			w.changed.Send()
		}
	})
	return w
}

func (w *watcher) add(dir string) {
	if w.inotify != nil && w.inotify.Add(dir) != nil {
		w.incomplete = true
	}
}

func (w *watcher) close() {
	if w.inotify != nil {
		_ = w.inotify.Close() // nothing was written
		w.group.Wait()
	}
}

package backupworker

import (
	"crypto/rand"
	"os"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// newCache returns a new directory for restic's cache, or "" if the disk has no room. Without a cache, restic
// only needs more requests.
func (w *Worker) newCache() string {
	if w.Local.Ready() != nil || !w.Local.Space.HasRoom() {
		return ""
	}
	dir := beneath.Join(w.CacheDir, rand.Text())
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return ""
	}
	return dir
}

// removeCache removes a result of newCache, or CacheDir with all caches.
func (w *Worker) removeCache(dir string) {
	if err := os.RemoveAll(dir); err != nil {
		w.Log.Warn("remove the cache of a backup failed", "err", err)
	}
	_ = unix.Rmdir(w.CacheDir) // fails, as intended, while other jobs run
}

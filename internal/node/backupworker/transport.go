package backupworker

import (
	"errors"
	"net/http"
	"time"

	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restserver"
)

// fileTimeout limits the transfer of one file of a repository.
const fileTimeout = 15 * time.Minute

// ServeHTTP serves the endpoints of package job.
func (w *Worker) ServeHTTP(out http.ResponseWriter, r *http.Request) {
	if r.URL.Path == job.Path && r.Method == http.MethodPost {
		if err := job.Serve(out, r, w.RunJob); err != nil {
			w.Log.Warn("serve a backup job failed", "err", err)
		}
		return
	}
	rc, end := http.NewResponseController(out), time.Now().Add(fileTimeout)
	if err := errors.Join(rc.SetReadDeadline(end), rc.SetWriteDeadline(end)); err != nil {
		http.Error(out, err.Error(), http.StatusInternalServerError)
		return
	}
	http.StripPrefix(job.DirectoryPath, restserver.Server(r.Header.Get(job.DirectoryHeader))).ServeHTTP(out, r)
}

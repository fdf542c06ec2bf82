// Package restserver serves the restic repositories in a directory, by version 2 of restic's REST protocol
// (https://restic.readthedocs.io/en/stable/100_references.html#rest-backend). The files have the layout of restic's own
// backend for directories.
package restserver

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
)

// maxReserve limits the space that backups leave free, in bytes. Removing old backups needs space for a lock and an index.
const maxReserve = 256 << 20

const kinds = "data index keys locks snapshots"

// request is a parsed path: /REPOSITORY/, /REPOSITORY/config, /REPOSITORY/KIND/ or /REPOSITORY/KIND/ID.
type request struct{ repository, kind, id string }

func parse(r *http.Request) (q request, ok bool) {
	var rest string
	q.repository, rest, _ = strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	q.kind, q.id, _ = strings.Cut(rest, "/")
	// Other programs have files named config too, so only Wherry's names are served.
	ours := beneath.Check(q.repository) == nil && (q.repository == "cluster" || strings.Count(q.repository, "_") == 3)
	return q, ours && (rest == "" || rest == "config" || slices.Contains(strings.Fields(kinds), q.kind) && (q.id == "" || isID(q.id)))
}

func isID(name string) bool {
	return len(name) == 2*sha256.Size && strings.Trim(name, "0123456789abcdef") == ""
}

// AppendOnly lets requests read the named repositories and add backups to them, and nothing else.
func AppendOnly(next http.Handler, repositories ...string) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		q, ok := parse(r)
		reads := r.Method == http.MethodGet || r.Method == http.MethodHead
		adds := r.Method == http.MethodPost && q.id != "" && q.kind != "keys"
		if !ok || !slices.Contains(repositories, q.repository) || !reads && !adds && q.kind != "locks" {
			http.Error(w, "a node may only read and add backups of its own volumes", http.StatusForbidden)
			return
		}
		next.ServeHTTP(w, r)
	})
}

// Server is the path of a directory, which it never creates.
type Server string

// ServeHTTP implements http.Handler.
func (s Server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	q, ok := parse(r)
	repository := filepath.Join(string(s), q.repository)
	file, isFile := filepath.Join(repository, q.kind, q.id), q.id != "" || q.kind == "config"
	if ok && q.kind == "data" && isFile {
		file = filepath.Join(repository, q.kind, q.id[:2], q.id)
	}
	var err error
	switch {
	case !ok || !filepath.IsAbs(repository):
		http.Error(w, "invalid path", http.StatusBadRequest)
	case r.Method == http.MethodPost && q.kind == "":
		err = mkdir(repository)
		for kind := range strings.FieldsSeq(kinds) {
			err = cmp.Or(err, mkdir(filepath.Join(repository, kind)))
		}
	case r.Method == http.MethodPost && isFile:
		err = save(repository, file, q, r)
	case r.Method == http.MethodDelete && q.id != "":
		err = os.Remove(file)
	case (r.Method == http.MethodGet || r.Method == http.MethodHead) && isFile:
		http.ServeFile(w, r, file)
	case r.Method == http.MethodGet && q.kind != "":
		err = list(w, repository, file)
	default:
		http.Error(w, "invalid method", http.StatusMethodNotAllowed)
	}
	if errors.Is(err, fs.ErrNotExist) && r.Method == http.MethodDelete {
		http.NotFound(w, r)
	} else if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
}

// mkdir durably creates a directory, but not its parents, which are missing if the disk is not mounted.
func mkdir(dir string) error {
	if err := os.Mkdir(dir, 0o700); errors.Is(err, fs.ErrExist) {
		return nil
	} else if err != nil {
		return err
	}
	return atomicfile.Sync(filepath.Dir(dir))
}

// save writes a file. An ID is the hash of the content, so no request can change an existing file.
func save(repository, file string, q request, r *http.Request) error {
	if _, err := os.Lstat(file); q.id == "" && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("%s exists", file)
	}
	var disk unix.Statfs_t
	if err := unix.Statfs(repository, &disk); err != nil {
		return fmt.Errorf("%s: %w", repository, err)
	}
	free, size := int64(disk.Bavail)*disk.Bsize, int64(disk.Blocks)*disk.Bsize //nolint:gosec // sizes of disks fit
	if q.kind == "data" && size > 0 && free-r.ContentLength < min(size/20, maxReserve) {
		return unix.ENOSPC
	}
	if err := mkdir(filepath.Dir(file)); err != nil {
		return err
	}
	temporary := filepath.Join(repository, "tmp")
	if err := mkdir(temporary); err != nil {
		return err
	}
	if q.kind == "snapshots" {
		removeOld(temporary)
	}
	return atomicfile.Options{TempDir: temporary}.Stream(file, 0o600, func(w io.Writer) error {
		sum := sha256.New()
		_, err := io.Copy(io.MultiWriter(w, sum), r.Body)
		if err == nil && q.id != "" && hex.EncodeToString(sum.Sum(nil)) != q.id {
			err = errors.New("the content does not match its hash")
		}
		return err
	})
}

// removeOld removes the temporary files that a crash has left. The next backup tries again after an error.
func removeOld(dir string) {
	entries, _ := os.ReadDir(dir)
	for _, e := range entries {
		if info, err := e.Info(); err == nil && time.Since(info.ModTime()) > 24*time.Hour {
			_ = os.Remove(filepath.Join(dir, e.Name()))
		}
	}
}

func list(w http.ResponseWriter, repository, dir string) error {
	type file struct {
		Name string `json:"name"`
		Size int64  `json:"size"`
	}
	files := []file{}
	err := filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && isID(e.Name()) {
			var info fs.FileInfo
			if info, err = e.Info(); err == nil {
				files = append(files, file{e.Name(), info.Size()})
			}
		}
		// Locks vanish, and a copy of a repository may lack empty directories. But if the disk is gone, an incomplete list of
		// snapshots would make restic delete their data.
		if errors.Is(err, fs.ErrNotExist) {
			_, err = os.Stat(repository)
		}
		return err
	})
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "application/vnd.x.restic.rest.v2")
	return json.NewEncoder(w).Encode(files)
}

// Mark creates a file by which other machines can recognize the directory. The caller removes the file.
func (s Server) Mark() (file string, err error) {
	f, err := os.CreateTemp(string(s), ".wherry-probe-")
	if failure, ok := errors.AsType[*fs.PathError](err); ok {
		return "", fmt.Errorf("write to the directory %s: %w: mount its disk, and create the directory", s, failure.Err)
	} else if err != nil {
		return "", err
	}
	return f.Name(), f.Close()
}

// Check returns an error unless the directory is writable and, if marker is not empty, has the file that Mark has created on
// another machine. It reports whether the directory is on the machine's root file system.
func (s Server) Check(marker string) (onRoot bool, err error) {
	var dir, root unix.Stat_t
	own, err := s.Mark()
	if err == nil {
		err = errors.Join(os.Remove(own), unix.Stat(string(s), &dir), unix.Stat("/", &root))
	}
	if _, missing := os.Stat(beneath.Join(string(s), filepath.Base(marker))); err == nil && marker != "" && missing != nil {
		err = fmt.Errorf("%s is not the directory that the other machines see: mount the same directory everywhere, "+
			"or name the node that has it, as NODE:%[1]s", s)
	}
	return dir.Dev == root.Dev, err
}

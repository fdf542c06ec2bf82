// Writer is the application of the walk in e2e/walk. It appends a row to each of its volumes for each request, and answers when
// the row is on the disk.
//
// usage: writer NAME version-N[-broken] DIRECTORY...
//
// It serves POST /NAME/NUMBER and GET /ready on port 8080. Each version first writes its number into the volumes, like a
// migration. A broken version exits after that.
package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/e2e/walk/rows"
)

// bulkSize is the size of a file that never changes. It makes the copies of a volume take space and time.
const bulkSize = 5 << 20

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context, args []string) error {
	if len(args) < 3 {
		return errors.New("usage: writer NAME version-N[-broken] DIRECTORIES")
	}
	number, broken := strings.CutSuffix(strings.TrimPrefix(args[1], "version-"), "-broken")
	version, err := strconv.Atoi(number)
	if err != nil {
		return err
	}
	w := &writer{version: version}
	for _, dir := range args[2:] {
		v := &volume{dir: dir}
		if err := v.open(version); err != nil {
			return err
		}
		w.volumes = append(w.volumes, v)
	}
	if broken {
		return fmt.Errorf("version %d has migrated the data, and is broken", version)
	}
	routes := http.NewServeMux()
	routes.HandleFunc("GET /ready", func(http.ResponseWriter, *http.Request) {})
	// The name rejects a request for another application, whose pod has had the same address.
	routes.Handle("POST /"+args[0]+"/{number}", w)
	server := &http.Server{Addr: ":8080", Handler: routes, ReadHeaderTimeout: time.Minute}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return server.Shutdown(context.WithoutCancel(ctx))
	}
}

type writer struct {
	version int

	mu      sync.Mutex
	volumes []*volume
}

// ServeHTTP writes a row, and answers with a rows.Report.
func (w *writer) ServeHTTP(response http.ResponseWriter, request *http.Request) {
	number, err := strconv.Atoi(request.PathValue("number"))
	if err != nil {
		http.Error(response, err.Error(), http.StatusBadRequest)
		return
	}
	report, err := w.write(number)
	if err != nil {
		http.Error(response, err.Error(), http.StatusInternalServerError)
		return
	}
	if err := json.NewEncoder(response).Encode(report); err != nil {
		fmt.Fprintln(os.Stderr, "answer:", err)
	}
}

func (w *writer) write(number int) (rows.Report, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	report := rows.Report{Version: w.version}
	for _, v := range w.volumes {
		if err := v.add(rows.Row{Number: number, Version: w.version}); err != nil {
			return report, err
		}
		state, err := v.state()
		if err != nil {
			return report, err
		}
		report.Volumes = append(report.Volumes, state)
	}
	return report, nil
}

type volume struct {
	dir string
	// damage is what open has found wrong with the bulk file.
	damage string
}

// open fills a new volume or verifies a used volume, and migrates the data.
func (v *volume) open(version int) error {
	state, err := v.state()
	if err != nil {
		return err
	}
	bulk := make([]byte, bulkSize)
	if _, err := rand.NewChaCha8([32]byte{}).Read(bulk); err != nil {
		return err
	}
	if len(state.Rows) == 0 {
		if err := v.store("bulk", os.O_TRUNC, bulk); err != nil {
			return err
		}
		return v.add(rows.Row{Number: rows.Migration, Version: version})
	}
	if found, err := os.ReadFile(filepath.Join(v.dir, "bulk")); err != nil || !bytes.Equal(found, bulk) {
		v.damage = fmt.Sprintf("the file bulk has changed: it has %d bytes (%v)", len(found), err)
	}
	last := state.Rows[len(state.Rows)-1].Version
	if last == version {
		return nil
	}
	fmt.Printf("version %d starts on the data of version %d in %s\n", version, last, v.dir)
	return v.add(rows.Row{Number: rows.Migration, Version: version})
}

func (v *volume) add(r rows.Row) error { return v.store(rows.File, os.O_APPEND, []byte(r.Line())) }

// store writes to a file, and syncs it. On ext4, that also syncs the name of a new file.
func (v *volume) store(name string, flag int, data []byte) error {
	f, err := os.OpenFile(filepath.Join(v.dir, name), os.O_WRONLY|os.O_CREATE|flag, 0o644)
	if err != nil {
		return err
	}
	end, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return errors.Join(err, f.Close())
	}
	if _, err = f.Write(data); err != nil { // a full disk must not leave half a row
		err = errors.Join(err, f.Truncate(end))
	}
	return errors.Join(err, f.Sync(), f.Close())
}

// state reads the volume.
func (v *volume) state() (rows.Volume, error) {
	state := rows.Volume{Damage: v.damage}
	text, err := os.ReadFile(filepath.Join(v.dir, rows.File))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return state, err
	}
	if state.Rows, err = rows.ParseFile(string(text)); err != nil {
		state.Damage = err.Error()
	}
	var stat syscall.Statfs_t
	err = syscall.Statfs(v.dir, &stat)
	state.Capacity = int64(stat.Blocks) * stat.Bsize
	return state, err
}

// Package plugins finds the plug-ins of a node, such as CSI drivers and device plug-ins. Each of them
// serves Kubernetes' registration protocol on a socket in one directory, the kubelet's plugins_registry.
package plugins

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/fsnotify/fsnotify"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	registerapi "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"github.com/wherry-project/wherry/internal/base/backoff"
)

// Handler manages the plug-ins of one type.
type Handler interface {
	// Register starts to use a plug-in, which serves its own protocol, in the given versions, on the
	// socket endpoint. An error is passed to the plug-in, and Register is called again later. It may
	// also be called again for a registered plug-in.
	Register(ctx context.Context, name, endpoint string, versions []string) error
	// Deregister is called after the socket of a registered plug-in was removed or replaced.
	Deregister(name, endpoint string)
}

const (
	// callTimeout is the deadline of one call to a plug-in, and of Handler.Register.
	callTimeout = 10 * time.Second
	// A failed registration is repeated after these delays.
	firstRetry, lastRetry = 500 * time.Millisecond, time.Minute
	// maxPlugins limits how many sockets are used.
	maxPlugins = 1000
)

// watcher manages the plug-ins of one directory.
type watcher struct {
	dir      string
	handlers map[string]Handler // by the type of plug-in
	log      *slog.Logger
	running  map[string]*plugin // by the path of the socket
}

// plugin is a socket, with the goroutine that registers it.
type plugin struct {
	id     string // differs if the socket was replaced
	cancel context.CancelCauseFunc
	done   chan struct{}
}

// errRemoved ends the goroutine of a plug-in whose socket was removed or replaced.
var errRemoved = errors.New("the plug-in's socket was removed")

// Watch registers the existing and future plug-ins in dir until ctx ends. handlers has one handler
// for each type of plug-in. Plug-ins do not wait for each other.
func Watch(ctx context.Context, dir string, handlers map[string]Handler, log *slog.Logger) error {
	events, err := fsnotify.NewWatcher()
	if err != nil {
		return fmt.Errorf("watch the plug-ins in %s: %w", dir, err)
	}
	defer events.Close()
	ctx, cancel := context.WithCancel(ctx)
	w := &watcher{dir: dir, handlers: handlers, log: log, running: map[string]*plugin{}}
	defer w.wait()
	defer cancel()
	for {
		found, err := w.scan(events)
		if err != nil {
			return fmt.Errorf("list the plug-ins in %s: %w", dir, err)
		}
		w.apply(ctx, found)
		select {
		case <-ctx.Done():
			return nil
		case <-events.Events:
		case err := <-events.Errors: // some events were lost; the next scan finds what they reported
			log.Warn("watch plug-ins failed", "dir", dir, "err", err)
		}
	}
}

// scan returns the sockets in the directory, by path, and watches the directories that it finds.
func (w *watcher) scan(events *fsnotify.Watcher) (map[string]string, error) {
	found := map[string]string{}
	if err := os.MkdirAll(w.dir, 0o750); err != nil {
		return nil, err
	}
	err := filepath.WalkDir(w.dir, func(path string, d fs.DirEntry, err error) error {
		switch {
		case path != w.dir && errors.Is(err, fs.ErrNotExist):
			return nil // removed since it was listed
		case err != nil:
			return err
		case path != w.dir && strings.HasPrefix(d.Name(), "."):
			if d.IsDir() {
				return fs.SkipDir
			}
		case d.IsDir():
			// Adding a directory again does nothing. It must be watched before it is read.
			if err := events.Add(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
				return err
			}
		case d.Type()&fs.ModeSocket != 0 && len(found) < maxPlugins:
			if st, err := d.Info(); err == nil {
				found[path] = identity(st)
			}
		}
		return nil
	})
	return found, err
}

// identity returns a string that changes when a socket is recreated at the same path.
func identity(st fs.FileInfo) string {
	var inode uint64
	if sys, ok := st.Sys().(*syscall.Stat_t); ok {
		inode = sys.Ino
	}
	return fmt.Sprintf("%d %d", inode, st.ModTime().UnixNano())
}

// apply starts the plug-ins that were found, and stops the plug-ins that were removed or replaced.
func (w *watcher) apply(ctx context.Context, found map[string]string) {
	ended := map[string]<-chan struct{}{}
	for path, p := range w.running {
		if found[path] != p.id {
			p.cancel(errRemoved)
			ended[path] = p.done
			delete(w.running, path)
		}
	}
	for path, id := range found {
		if w.running[path] != nil {
			continue
		}
		ctx, cancel := context.WithCancelCause(ctx)
		p := &plugin{id: id, cancel: cancel, done: make(chan struct{})}
		w.running[path] = p
		former := ended[path]
		delete(ended, path)
		go func() {
			defer close(p.done)
			defer cancel(nil)
			if former != nil {
				<-former
			}
			w.serve(ctx, path)
		}()
	}
	for _, done := range ended {
		<-done
	}
}

// wait waits for the goroutines of all plug-ins, whose context has ended.
func (w *watcher) wait() {
	for _, p := range w.running {
		<-p.done
	}
}

// serve registers a plug-in until ctx ends, and deregisters it if it was removed. If only noded ends,
// the plug-in keeps working for its pods.
func (w *watcher) serve(ctx context.Context, socket string) {
	retry := backoff.Backoff{First: firstRetry, Last: lastRetry}
	for {
		leave, err := w.register(ctx, socket)
		if err == nil {
			<-ctx.Done()
			if errors.Is(context.Cause(ctx), errRemoved) {
				leave()
			}
			return
		}
		if ctx.Err() == nil {
			w.log.Warn("register plug-in failed; if it was uninstalled, remove its socket", "socket", socket, "err", err)
		}
		if retry.Wait(ctx) != nil {
			return
		}
	}
}

// register queries a plug-in's information, passes the plug-in to its handler, and reports the
// result to the plug-in. The returned function deregisters the plug-in.
func (w *watcher) register(ctx context.Context, socket string) (leave func(), err error) {
	conn, err := grpc.NewClient("unix:"+socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		return nil, err
	}
	defer conn.Close()
	client := registerapi.NewRegistrationClient(conn)
	call, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	info, err := client.GetInfo(call, &registerapi.InfoRequest{})
	if err != nil {
		return nil, fmt.Errorf("ask for the plug-in's name: %w", err)
	}
	name := info.GetName()
	endpoint := info.GetEndpoint()
	endpoint = cmp.Or(endpoint, socket)
	handler := w.handlers[info.GetType()]
	if handler == nil {
		err = fmt.Errorf("this node does not support plug-ins of type %q", info.GetType())
	} else {
		err = handler.Register(call, name, endpoint, info.GetSupportedVersions())
	}
	status := &registerapi.RegistrationStatus{PluginRegistered: err == nil}
	if err != nil {
		status.Error = err.Error()
	}
	notify, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	if _, failed := client.NotifyRegistrationStatus(notify, status); failed != nil {
		w.log.Warn("report the registration to the plug-in failed", "plugin", name, "err", failed)
	}
	if err != nil {
		return nil, fmt.Errorf("plug-in %q: %w", name, err)
	}
	w.log.Info("plug-in registered", "type", info.GetType(), "plugin", name, "endpoint", endpoint)
	return func() {
		handler.Deregister(name, endpoint)
		w.log.Info("plug-in deregistered", "type", info.GetType(), "plugin", name)
	}, nil
}

package podworker

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/writable"
	"github.com/wherry-project/wherry/internal/node/endedlogs"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

const (
	maxMessage     = 4096
	maxLogMessage  = 2048
	maxLogLines    = 80
	maxLogTail     = 64 << 10 // the part of a log that is searched for its last lines
	terminationDir = "termination"
	etcDir         = "etc"
)

// podFiles manages a pod's directory and logs.
type podFiles struct {
	namespace, name, uid string // a pod that was found without its object may have only a UID
	root, dir            string // the directory of all pods, and the pod's own
	logRoot, logDir      string // the same for logs
}

func newPodFiles(root, logRoot string, pod *corev1.Pod) podFiles {
	return podFiles{
		namespace: pod.Namespace,
		name:      pod.Name,
		uid:       string(pod.UID),
		root:      root,
		dir:       beneath.Join(root, string(pod.UID)),
		logRoot:   logRoot,
		logDir:    LogDir(logRoot, pod),
	}
}

// FilledDir is a directory of a worker that the pod's containers can fill.
type FilledDir struct {
	// Root is the node's directory that contains Path.
	Root, Path string
	// Container is empty if the directory counts only for the pod as a whole.
	Container string
}

// FilledDirs returns the directories that count as a pod's ephemeral storage, besides its writable layers and emptyDirs. root and
// logRoot are the node's Dir and LogDir.
func FilledDirs(root, logRoot string, pod *corev1.Pod) (dirs []FilledDir) {
	f := newPodFiles(root, logRoot, pod)
	for _, dir := range f.mountedDirs() {
		dirs = append(dirs, FilledDir{Root: root, Path: dir})
	}
	for _, c := range everyContainer(pod) {
		dirs = append(dirs, FilledDir{Root: logRoot, Path: beneath.Join(f.logDir, c.Name), Container: c.Name})
	}
	return dirs
}

// mountedDirs returns the directories whose files are mounted in containers, which can write them.
func (f podFiles) mountedDirs() []string {
	return []string{filepath.Join(f.dir, etcDir), filepath.Join(f.dir, terminationDir)}
}

// removeMounted frees the space of mountedDirs. The pod's containers must be gone.
func (f podFiles) removeMounted() (failed error) {
	for _, dir := range f.mountedDirs() {
		failed = errors.Join(failed, os.RemoveAll(dir))
	}
	return failed
}

// mkdir creates the pod's directory, or a directory in it. Only root may enter: containers can write to the
// files there, and turn them into set-user-ID programs.
func (f podFiles) mkdir(dir string) error { return beneath.MkdirAll(f.root, dir, 0o700) }

// removeAll removes the pod's directory and the logs that ended does not keep. ended may be nil.
func (f podFiles) removeAll(ended *endedlogs.Store) error {
	logs := []string{f.logDir}
	if f.name == "" {
		var err error
		logs, err = logsOf(f.logRoot, f.uid)
		if err != nil {
			return err
		}
	}
	if ended != nil {
		for _, dir := range logs {
			ended.Keep(dir)
		}
	}
	return errors.Join(os.RemoveAll(f.dir), removeLogs(f.logRoot, logs))
}

// removeRun removes the logs and the termination message of a container's run, which has the number n and
// the runtime's ID id.
func (f podFiles) removeRun(container string, n int, id string) error {
	log := runLog(f.logDir, container, n)
	rotated, err := shim.RotatedLogs(log)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("find old logs of container %q: %w", container, err)
	}
	for _, name := range append([]string{f.terminationFile(id), f.logLink(container, n), log}, rotated...) {
		if err := os.Remove(name); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove an earlier run of container %q: %w", container, err)
		}
	}
	return nil
}

// writeEtc writes the files, given by name, that the containers have in /etc.
func (f podFiles) writeEtc(files map[string]string) error {
	dir := filepath.Join(f.dir, etcDir)
	if err := f.mkdir(dir); err != nil {
		return fmt.Errorf("create the pod's directory: %w", err)
	}
	for name, text := range files {
		if err := os.WriteFile(beneath.Join(dir, name), []byte(text), 0o644); err != nil {
			return fmt.Errorf("write the pod's %s: %w", name, err)
		}
	}
	return nil
}

// etcMounts returns the mounts of resolv.conf, hosts and hostname, except where the container mounts its own.
func (f podFiles) etcMounts(spec *corev1.Container) []runtime.Mount {
	var out []runtime.Mount
	for _, name := range []string{"resolv.conf", "hosts", "hostname"} {
		target := "/etc/" + name
		if !mounts(spec, target) {
			out = append(out, runtime.Mount{Source: beneath.Join(f.dir, etcDir, name), Target: target})
		}
	}
	return out
}

func mounts(spec *corev1.Container, target string) bool {
	for _, m := range spec.VolumeMounts {
		if absolute(m.MountPath) == target {
			return true
		}
	}
	return false
}

// terminationMounts returns the mount of the file for a container's termination message. If the disk is too full for the
// file, the container runs without it.
func (f podFiles) terminationMounts(spec *corev1.Container, id string) ([]runtime.Mount, error) {
	file := f.terminationFile(id)
	switch err := f.createForAll(file); {
	case writable.Full(err):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("create the termination message file: %w", err)
	}
	return []runtime.Mount{{Source: file, Target: absolute(spec.TerminationMessagePath)}}, nil
}

// createForAll creates an empty file that any user of an image can write.
func (f podFiles) createForAll(file string) error {
	if err := f.mkdir(filepath.Dir(file)); err != nil {
		return err
	}
	out, err := os.OpenFile(file, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o666)
	if err != nil {
		return err
	}
	return errors.Join(out.Chmod(0o666), out.Close())
}

func (f podFiles) terminationFile(id string) string {
	return beneath.Join(f.dir, terminationDir, id)
}

// terminationMessage returns a run's termination message: the content of its file or, if the
// container's policy says so, the end of the log of a failed run.
func (f podFiles) terminationMessage(spec *corev1.Container, r *run) string {
	if r.ID == "" {
		return ""
	}
	if b := readPart(f.terminationFile(r.ID), maxMessage, false); len(b) > 0 {
		return strings.ToValidUTF8(string(b), "\ufffd")
	}
	if spec.TerminationMessagePolicy != corev1.TerminationMessageFallbackToLogsOnError || r.ExitCode == 0 {
		return ""
	}
	return lastWords(readPart(r.LogPath, maxLogTail, true))
}

// readPart reads the beginning or the end of a file. It returns nothing if the file cannot be
// read.
func readPart(name string, limit int64, fromEnd bool) []byte {
	f, err := os.Open(name)
	if err != nil {
		return nil
	}
	defer f.Close()
	st, err := f.Stat()
	if err == nil && fromEnd && st.Size() > limit {
		_, err = f.Seek(-limit, io.SeekEnd)
	}
	if err != nil {
		return nil
	}
	b, err := io.ReadAll(io.LimitReader(f, limit))
	if err != nil {
		return nil
	}
	return b
}

// lastWords returns the text of the last lines of a log in CRI format.
func lastWords(log []byte) string {
	lines := bytes.Split(bytes.TrimRight(log, "\n"), []byte{'\n'})
	lines = lines[max(0, len(lines)-maxLogLines):]
	var b strings.Builder
	for _, l := range lines {
		line, err := shim.ParseLine(l)
		if err != nil {
			continue // the tail of a log may begin within a line
		}
		b.Write(line.Text)
		if !line.Partial {
			b.WriteByte('\n')
		}
	}
	text := b.String()
	last := strings.Clone(text[max(0, len(text)-maxLogMessage):]) // each ended run retains its message
	return strings.ToValidUTF8(last, "\ufffd")
}

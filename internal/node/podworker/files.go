package podworker

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/dns"
	"github.com/wherry-project/wherry/internal/runtime"
)

const (
	maxMessage     = 4096
	maxLogMessage  = 2048
	maxLogLines    = 80
	maxLogTail     = 64 << 10 // the part of a log that is searched for its last lines
	maxHostname    = 63
	maxFQDN        = 64
	terminationDir = "termination"
	// statusFile holds the last status; its first byte is the format.
	statusFile   = "status"
	statusFormat = 1
	// saveEvery is how often a status that the disk did not take is written again.
	saveEvery = 10 * time.Second
)

// saveStatus writes a status to disk for the next noded; if durable is set, it survives a power failure. If the disk does not
// take the status, it goes to RunDir until retrySave succeeds: the teardown of a pod, which frees space, must not need any.
func (w *Worker) saveStatus(st *corev1.PodStatus, durable bool) (err error) {
	b, err := st.Marshal()
	if err != nil {
		return fmt.Errorf("save the pod's status: %w", err)
	}
	b = append([]byte{statusFormat}, b...)
	if err = w.mkdir(w.dir()); err == nil {
		err = atomicfile.Options{NoSync: !durable && w.unsaved == nil}.Write(filepath.Join(w.dir(), statusFile), b, 0o600)
	}
	switch {
	case err == nil && w.unsaved != nil:
		err = w.removeUnsaved()
	case err != nil && w.node.RunDir != "":
		if w.unsaved == nil {
			w.node.Log.Warn("save pod status failed; keeping it in memory", "pod", w.pod.Namespace+"/"+w.pod.Name, "err", err)
		}
		w.unsaved = st
		if err = os.MkdirAll(w.node.RunDir, 0o700); err == nil {
			err = atomicfile.Options{NoSync: true}.Write(w.unsavedFile(), b, 0o600)
		}
	}
	if err != nil {
		return fmt.Errorf("save the pod's status: %w", err)
	}
	return nil
}

// retrySave tries to move the status from RunDir to the disk. It returns how long the worker may rest, at most delay; 0 is
// no limit.
func (w *Worker) retrySave(delay time.Duration) time.Duration {
	if w.unsaved == nil || w.state.orphan {
		return delay
	}
	if err := w.saveStatus(w.unsaved, true); err == nil && w.unsaved == nil {
		return delay
	}
	return min(cmp.Or(delay, saveEvery), saveEvery)
}

func (w *Worker) unsavedFile() string { return beneath.Join(w.node.RunDir, string(w.pod.UID)) }

func (w *Worker) removeUnsaved() error {
	if w.unsaved == nil {
		return nil
	}
	if err := os.Remove(w.unsavedFile()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	w.unsaved = nil
	return nil
}

// lastStatus reads what saveStatus wrote last. It returns nil if there is no file.
func (w *Worker) lastStatus() (st *corev1.PodStatus, err error) {
	if w.node.RunDir != "" {
		if w.unsaved, err = readStatus(w.unsavedFile()); w.unsaved != nil || err != nil {
			return w.unsaved, err
		}
	}
	return readStatus(filepath.Join(w.dir(), statusFile))
}

func readStatus(file string) (*corev1.PodStatus, error) {
	b, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, fmt.Errorf("read the pod's status: %w", err)
	}
	if len(b) == 0 || b[0] != statusFormat {
		return nil, fmt.Errorf("read the pod's status: it has format %v, but this version supports only %d",
			b[:min(len(b), 1)], statusFormat)
	}
	st := &corev1.PodStatus{}
	if err := st.Unmarshal(b[1:]); err != nil {
		return nil, fmt.Errorf("read the pod's status: %w", err)
	}
	return st, nil
}

// sweep removes the pod's directory and logs, after its object has been deleted.
func (w *Worker) sweep() error {
	logs := []string{w.logDir()}
	if w.pod.Name == "" { // found in the runtime, without its name
		var err error
		if logs, err = logsOf(w.node.LogDir, string(w.pod.UID)); err != nil {
			return err
		}
	}
	if err := errors.Join(os.RemoveAll(w.dir()), w.removeUnsaved(), removeLogs(w.node.LogDir, logs)); err != nil {
		return fmt.Errorf("remove the pod's files: %w", err)
	}
	w.state.swept = true
	return nil
}

// writeFiles writes the files that all containers of the pod get.
func (w *Worker) writeFiles() error {
	dir := filepath.Join(w.dir(), "etc")
	if err := w.mkdir(dir); err != nil {
		return fmt.Errorf("create the pod's directory: %w", err)
	}
	resolv, warnings := w.node.Cluster.ResolvConf(w.pod)
	for _, m := range warnings {
		w.event(corev1.EventTypeWarning, "DNSConfigForming", m)
	}
	host, err := w.hostname()
	if err != nil {
		return err
	}
	files := map[string]string{"resolv.conf": resolv, "hosts": w.node.Cluster.Hosts(w.pod, w.state.addresses), "hostname": host + "\n"}
	for name, text := range files {
		//nolint:gosec // every program in the pod reads them
		if err := os.WriteFile(beneath.Join(dir, name), []byte(text), 0o644); err != nil {
			return fmt.Errorf("write the pod's %s: %w", name, err)
		}
	}
	return nil
}

// fileMounts returns the mounts of resolv.conf, hosts and hostname, except where the container mounts its own.
func (w *Worker) fileMounts(spec *corev1.Container) []runtime.Mount {
	var out []runtime.Mount
	for _, name := range []string{"resolv.conf", "hosts", "hostname"} {
		target := "/etc/" + name
		if !mounts(spec, target) {
			out = append(out, runtime.Mount{Source: beneath.Join(w.dir(), "etc", name), Target: target})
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

// Hostname returns the short hostname of a pod that does not use the host's network.
func Hostname(pod *corev1.Pod) string {
	if h := pod.Spec.HostnameOverride; h != nil && *h != "" {
		return *h
	}
	if h := pod.Spec.Hostname; h != "" {
		return h
	}
	return strings.TrimRight(pod.Name[:min(len(pod.Name), maxHostname)], "-.")
}

// hostname returns the hostname that the kernel reports in the pod.
func (w *Worker) hostname() (string, error) {
	if w.pod.Spec.HostNetwork {
		return w.node.Name, nil
	}
	host := Hostname(w.pod)
	if full := w.pod.Spec.SetHostnameAsFQDN; full == nil || !*full || w.pod.Spec.Subdomain == "" {
		return host, nil
	}
	fqdn := dns.FQDN(host, w.pod.Spec.Subdomain, w.pod.Namespace, w.node.Cluster.Domain())
	if len(fqdn) > maxFQDN {
		return "", fmt.Errorf("failed to construct FQDN from pod hostname and cluster domain, "+
			"FQDN %s is too long (%d characters is the max, %d characters requested)", fqdn, maxFQDN, len(fqdn))
	}
	return fqdn, nil
}

// terminationMount returns the mount of the file for a container's termination message.
func (w *Worker) terminationMount(spec *corev1.Container, id string) (runtime.Mount, error) {
	file := w.terminationFile(id)
	if err := w.mkdir(filepath.Dir(file)); err != nil {
		return runtime.Mount{}, fmt.Errorf("create the directory of termination messages: %w", err)
	}
	f, err := os.OpenFile(file, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o666) //nolint:gosec // as above
	if err == nil {
		err = errors.Join(f.Chmod(0o666), f.Close()) // any user of the image writes it
	}
	if err != nil {
		return runtime.Mount{}, fmt.Errorf("create the termination message file: %w", err)
	}
	return runtime.Mount{Source: file, Target: absolute(spec.TerminationMessagePath)}, nil
}

func (w *Worker) terminationFile(id string) string {
	return beneath.Join(w.dir(), terminationDir, id)
}

// terminationMessage returns a run's termination message: the content of its file or, if the
// container's policy says so, the end of the log of a failed run.
func (w *Worker) terminationMessage(spec *corev1.Container, r *run) string {
	if r.ID == "" {
		return ""
	}
	if b := readPart(w.terminationFile(r.ID), maxMessage, false); len(b) > 0 {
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
		parts := bytes.SplitN(l, []byte{' '}, 4) // time, stream, F or P, text
		if len(parts) < 3 {
			continue
		}
		if len(parts) == 4 {
			b.Write(parts[3])
		}
		if parts[2][0] == 'F' {
			b.WriteByte('\n')
		}
	}
	text := b.String()
	return strings.ToValidUTF8(text[max(0, len(text)-maxLogMessage):], "\ufffd")
}

package podworker

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// LogDir returns the directory of a pod's logs below root.
func LogDir(root string, pod *corev1.Pod) string {
	return beneath.Join(root, fileName(pod.Namespace+"_"+pod.Name, "_"+string(pod.UID)))
}

// LogPath returns the log file of a container's run; n counts runs from 0.
func LogPath(root string, pod *corev1.Pod, container string, n int) string {
	return runLog(LogDir(root, pod), container, n)
}

func runLog(logDir, container string, n int) string {
	return beneath.Join(logDir, container, fmt.Sprintf("%d.log", n))
}

// fileName joins two parts of a file's name. If the result is too long, it shortens head: tail makes the
// name unique.
func fileName(head, tail string) string {
	return head[:min(len(head), max(beneath.MaxName-len(tail), 0))] + tail
}

// logLinks is the directory in which log collectors look for the containers' logs: /var/log/containers.
func logLinks(logs string) string { return filepath.Join(filepath.Dir(logs), "containers") }

// logLink returns the link to the log of a container's run. Its name has the kubelet's format, which tells
// log collectors the pod, namespace and container.
func (f podFiles) logLink(container string, n int) string {
	id := sha256.Sum256(fmt.Appendf(nil, "%s/%s-%d", f.uid, container, n))
	return beneath.Join(logLinks(f.logRoot),
		fileName(f.name, fmt.Sprintf("_%s_%s-%x.log", f.namespace, container, id)))
}

// linkLog links the log of a container's next run.
func (f podFiles) linkLog(container string, n int) error {
	if err := os.MkdirAll(logLinks(f.logRoot), 0o755); err != nil {
		return err
	}
	err := os.Symlink(runLog(f.logDir, container, n), f.logLink(container, n))
	if errors.Is(err, fs.ErrExist) {
		return nil
	}
	return err
}

// removeLogs removes directories with pods' logs, which are in root, and the links to files in them.
func removeLogs(root string, dirs []string) error {
	var failed error
	for _, d := range dirs {
		failed = errors.Join(failed, os.RemoveAll(d))
	}
	entries, err := os.ReadDir(logLinks(root))
	if errors.Is(err, fs.ErrNotExist) {
		return failed
	}
	failed = errors.Join(failed, err)
	for _, e := range entries {
		link := filepath.Join(logLinks(root), e.Name())
		to, missing := os.Readlink(link)
		if missing == nil && slices.ContainsFunc(dirs, func(d string) bool { return strings.HasPrefix(to, d+"/") }) {
			failed = errors.Join(failed, os.Remove(link))
		}
	}
	return failed
}

// logsOf returns the directories with a pod's logs in root.
func logsOf(root, uid string) ([]string, error) {
	dirs, err := filepath.Glob(beneath.Join(root, "*_"+uid))
	if err != nil {
		return nil, fmt.Errorf("find the pod's logs: %w", err)
	}
	return dirs, nil
}

// CleanLogs removes the logs of all pods that have a directory in pods. Other logs, such as a kubelet's,
// stay.
func CleanLogs(root, pods string) error {
	entries, err := os.ReadDir(pods)
	if err != nil {
		return err
	}
	var all []string
	for _, e := range entries {
		dirs, err := logsOf(root, e.Name())
		if err != nil {
			return err
		}
		all = append(all, dirs...)
	}
	if err := removeLogs(root, all); err != nil {
		return err
	}
	for _, dir := range []string{root, logLinks(root)} {
		_ = syscall.Rmdir(dir) // fails if other programs have files there
	}
	return nil
}

// journalFields returns the fields of a container's entries in the journal. The identifier cannot be that of a program of the
// machine, such as sshd, on whose entries other programs act.
func journalFields(pod *corev1.Pod, container string) []string {
	return []string{
		fmt.Sprintf("SYSLOG_IDENTIFIER=%s/%s/%s", pod.Namespace, pod.Name, container),
		"POD_NAMESPACE=" + pod.Namespace,
		"POD_NAME=" + pod.Name,
		"CONTAINER_NAME=" + container,
	}
}

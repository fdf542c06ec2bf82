package podworker

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumes/nfs"
)

// TestInlineVolumesReachNoBuiltInDriver: Pod Security allows volumes of the type csi where it refuses nfs
// and hostPath.
func TestInlineVolumesReachNoBuiltInDriver(t *testing.T) {
	w, _ := lone(t, podOf(corev1.RestartPolicyAlways, con("a")))
	for _, driver := range []string{nfs.Name, local.PathsName, "../../etc/x"} {
		v := &corev1.Volume{Name: "v", VolumeSource: corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{Driver: driver}}}
		if _, err := w.volumes.translator(w.record).inlineVolume(v); err == nil || !strings.Contains(err.Error(), "csi.driver") {
			t.Errorf("driver %q: %v", driver, err)
		}
	}
}

// TestLongestNames: together, the names of a pod, its namespace and a container exceed the limit of a file
// name.
func TestLongestNames(t *testing.T) {
	inBubble(t, func(b *bed) {
		p := podOf(corev1.RestartPolicyAlways, con(strings.Repeat("c", 63)))
		p.Name = strings.Repeat("p", 253)
		w := b.run(p)
		time.Sleep(5 * time.Second)
		if err := os.MkdirAll(LogDir(b.node.LogDir, p), 0o700); err != nil {
			t.Error(err)
		}
		if dirs, err := logsOf(b.node.LogDir, string(p.UID)); err != nil || len(dirs) != 1 {
			t.Errorf("directories of logs: %v, %v", dirs, err)
		}
		link := filepath.Base(w.files.logLink(p.Spec.Containers[0].Name, 0))
		if !regexp.MustCompile(`^p+_demo_c{63}-[0-9a-f]{64}\.log$`).MatchString(link) || len(link) > 255 {
			t.Errorf("link %s", link)
		}
		// Containers can make the files in this directory set-user-ID programs.
		if fi, err := os.Stat(w.files.dir); err != nil || fi.Mode().Perm() != 0o700 {
			t.Errorf("other users of the machine can enter the pod's directory: %v", err)
		}
		w.Want(deleted(b.stored(p), 1))
		time.Sleep(5 * time.Second)
		b.removed(p, w)
	})
}

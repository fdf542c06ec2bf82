package node

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func TestReplicaSupportFollowsInstallations(t *testing.T) {
	root := t.TempDir()
	s := &replicaSupport{root: root, lookPath: func(program string) (string, error) { return exec.LookPath(filepath.Join(root, program)) }}
	for i, step := range []struct{ file, content, want string }{
		{"proc/sys/kernel/osrelease", "5.15.0\n", "replicated volumes need Linux 6.1"},
		{"proc/sys/kernel/osrelease", "6.1.0\n", "drbdsetup is missing: install the package drbd-utils"},
		{"drbdsetup", "", "drbdmeta is missing"},
		{"drbdmeta", "", "the kernel lacks the module drbd"},
		{"lib/modules/6.1.0/modules.builtin", "kernel/net/wireguard.ko\n", "the kernel lacks the module drbd"},
		{"lib/modules/6.1.0/modules.dep", "kernel/block/not_drbd.ko:\n", "the kernel lacks the module drbd"},
		{"lib/modules/6.1.0/modules.dep", "kernel/block/drbd.ko.xz:\n", claims.ReplicasSupported},
		{"lib/modules/6.1.0/modules.dep", "updates/dkms/drbd.ko:\n", "the module updates/dkms/drbd.ko is of another DRBD"},
		{"lib/modules/6.1.0/modules.dep", "kernel/drbd.ko:\nkernel/drbd_transport_tcp.ko:\n", "the module kernel/drbd_transport_tcp.ko"},
		{"proc/drbd", "version: 9.2.12 (api:2)\n", "DRBD 9.2.12 is loaded"},
		{"proc/drbd", "version: 8.4.11 (api:1)\n", claims.ReplicasSupported},
		{"proc/sys/kernel/osrelease", "6.2.0\n", "the kernel lacks the module drbd"},
		{"sys/module/drbd/refcnt", "", "the kernel lacks the module wireguard"},
		{"sys/module/wireguard/refcnt", "", claims.ReplicasSupported},
	} {
		file := filepath.Join(root, step.file)
		modified := time.Unix(int64(i+1), 0)
		err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o755), os.WriteFile(file, []byte(step.content), 0o755),
			os.Chtimes(file, modified, modified))
		if err != nil {
			t.Fatal(err)
		}
		if got := s.check(); !strings.HasPrefix(got, step.want) {
			t.Errorf("after writing %s: %q, want %q", step.file, got, step.want)
		}
	}
}

func TestNodeThatLacksTheKeyIsOutdated(t *testing.T) {
	for _, tt := range []struct {
		stored, own string
		want        bool
	}{{"", "", false}, {"key", "key", false}, {"", "key", true}, {"old", "key", true}} {
		self := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Annotations: map[string]string{claims.ReplicaKey: tt.stored}}}
		if got := lacksKey(self, map[string]string{claims.ReplicaKey: tt.own}); got != tt.want {
			t.Errorf("the Node has %q and the node %q: lacksKey is %v, want %v", tt.stored, tt.own, got, tt.want)
		}
	}
}

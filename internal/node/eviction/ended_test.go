package eviction

import (
	"path/filepath"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/node/endedlogs"
	"github.com/wherry-project/wherry/internal/node/podworker"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestLogsOfDeletedPodsGoFirst(t *testing.T) {
	testkit.NeedsRoot(t)
	logs := smallDisk(t)
	b := newBed(t, Options{Meter: &stats.Meter{}, Dirs: Dirs{Logs: logs}})
	b.node.EndedLogs = endedlogs.Open(endedlogs.Config{
		Limits:      endedlogs.Limits{Age: time.Hour, Size: 100 * mib},
		LogDir:      logs,
		NamespaceOf: func(*corev1.Pod) string { return "uid" },
		Log:         b.node.Log,
	})
	for _, name := range []string{"older", "newer"} {
		pod := podOf(name, 0, 0)
		b.write(podworker.LogPath(logs, pod, "main", 0), make([]byte, 6*mib))
		b.node.EndedLogs.Started(podworker.LogDir(logs, pod), pod)
		b.node.EndedLogs.Keep(podworker.LogDir(logs, pod))
	}
	talker := podOf("talker", 0, 0)
	talker.Status.ContainerStatuses[0].RestartCount = 1
	b.pods = []*corev1.Pod{talker}
	previous := b.write(podworker.LogPath(logs, talker, "main", 0), make([]byte, 26*mib))
	b.disk.check(t.Context())
	stored, err := filepath.Glob(logs + "/.ended/*")
	b.no(err)
	if len(stored) != 1 || exist(previous) != "[true]" || b.Conditions()[1].Status != corev1.ConditionFalse {
		t.Errorf("stored %q, the running pod's previous log: %s, %v; want only the older log to go",
			stored, exist(previous), b.Conditions()[1])
	}
	b.wantEvicted()
}

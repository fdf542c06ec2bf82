package backupscheduler

import (
	"context"
	"crypto/rand"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/store/storetest"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

func TestLongBackupSharesItsNode(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		l := &loop{running: map[string]task{}, wake: func() {}}
		start := func(want bool, node, namespace string) {
			t.Helper()
			e := &backupcatalog.Entry{Series: backupcatalog.Series{Name: rand.Text(), Node: node, Backup: backupcatalog.Task{Requested: 1},
				Claim: &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Namespace: namespace}}}}
			snap, err := store.NewLocal(storetest.Codec()).Snapshot(t.Context(), store.At{})
			if err != nil {
				t.Fatal(err)
			}
			next := planBackups(view{snap: snap, Catalog: &backupcatalog.Catalog{Entries: []*backupcatalog.Entry{{}, e}}})[0]
			next.run = func(ctx context.Context) error { <-ctx.Done(); return nil }
			l.mu.Lock()
			defer l.mu.Unlock()
			l.admitLocked(t.Context(), next)
			if _, started := l.running[next.id]; started != want {
				t.Fatalf("a backup of %s on %s has started: %v", namespace, node, started)
			}
		}
		start(true, "n1", "photos")
		start(false, "n1", "shop")
		for _, node := range []string{"n2", "n3", "n4", "n5"} {
			start(node != "n5", node, "photos")
		}
		time.Sleep(longAfter)
		start(false, "n1", "photos")
		start(true, "n1", "shop")
		start(true, "n5", "photos")
		time.Sleep(longAfter)
		start(false, "n1", "mail")
	})
}

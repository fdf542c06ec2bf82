package health_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// filesApp returns a Deployment whose directory on n1 is backed up.
func filesApp(replicas string) string {
	return `{kind: Deployment, metadata: {name: files}, spec: {replicas: ` + replicas + `, selector: {matchLabels: {app: files}},
		template: {metadata: {labels: {app: files}, annotations: {wherry.dev/backup-directories: v}},
		spec: {nodeSelector: {kubernetes.io/hostname: n1}, volumes: [{name: v, hostPath: {path: /srv/files}}],
		containers: [{name: main, image: good, volumeMounts: [{name: v, mountPath: /v}]}]}}}}`
}

// withDirectory leaves a good backup of the directory of a stopped application.
func withDirectory(c *testCluster) {
	c.apply(filesApp("1"))
	withBackups(c)
	c.apply(filesApp("0"))
}

func (c *testCluster) changeDirectory(change func(*backupcatalog.Series)) {
	catalog := must(backupcatalog.Load(c.store.Mem().Snapshot()))
	e := catalog.Directories()[0]
	change(&e.Series)
	c.commit(must(record.Put(catalog.Key(e.Name), e.Series, store.Cond{})))
}

// loseDirectory pretends that the cluster was restored, and that the directory's node was removed.
func loseDirectory(c *testCluster) {
	c.changeDirectory(func(s *backupcatalog.Series) {
		s.Node = "n3"
		s.Generations = []backupcatalog.Generation{{ID: "00000001", Time: time.Now(), Bytes: 1, Consistent: true}}
		lost := backupcatalog.LostDirectory{Series: s.Name, Namespace: "default", Directory: hostdirs.Directory{Path: s.Directory.Path}}
		recovery := backupcatalog.Recovery{Directories: []backupcatalog.LostDirectory{lost}}
		c.commit(must(record.Put(backupcatalog.RecoveryKey, recovery, store.Cond{})))
	})
}

func directoryScenarios() []scenario {
	return []scenario{
		{
			name:    "the backup of a directory fails",
			want:    "directory default/n1:/srv/files: BackupFailed",
			prepare: withDirectory,
			cause:   func(c *testCluster) { c.changeDirectory(func(s *backupcatalog.Series) { s.Backup = failedTask() }) },
			before: func(c *testCluster) {
				must(c.shell(`[[ $(wherry why -n default /srv/files) == *"backup now"* ]] &&
					[[ $(wherry why directory default/n1:/srv/files) == *"backup now"* ]]`, ""))
			},
		},
		{
			name:    "a restored cluster has no node for a directory",
			want:    "directory default/n3:/srv/files: DirectoryAwaitsNode",
			prepare: withDirectory,
			cause:   loseDirectory,
			blanks:  []string{"--node", "--yes --node"},
			after: func(c *testCluster) {
				must(c.shell(`[[ $(wherry why -n default n1:/srv/files) == *"is being restored"* ]]`, ""))
				check(record.Delete(c.Context(), c.store, backupcatalog.RecoveryKey))
			},
		},
	}
}

func TestEmptiedDirectoryIsNoted(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		c := newTestCluster(t, "")
		pass(10 * time.Second)
		c.apply(filesApp("1"))
		withBackups(c)
		saved := func(ago time.Duration, bytes int64) backupcatalog.Generation {
			return backupcatalog.Generation{ID: "00000001", Time: time.Now().Add(-ago), Bytes: bytes, Consistent: true}
		}
		type backups = []backupcatalog.Generation
		for _, tt := range []struct {
			name, node string
			backups    backups
			want       string
		}{
			{"the same size", "n1", backups{saved(time.Hour, 1000), saved(0, 900)}, ""},
			{"emptied", "n1", backups{saved(time.Hour, 1000), saved(0, 10)}, "it has shrunk"},
			{"rare backups", "n1", backups{saved(300*time.Hour, 1000), saved(0, 10)}, "it has shrunk"},
			{"emptied long ago", "n1", backups{saved(300*time.Hour, 1000), saved(200*time.Hour, 10), saved(0, 10)}, ""},
			{"a reinstalled node", "n1", backups{saved(48*time.Hour, 1000)}, "joined the cluster anew"},
			{"another node", "n3", backups{saved(48*time.Hour, 1000)}, "on another node"},
		} {
			c.changeDirectory(func(s *backupcatalog.Series) {
				if s.Node != tt.node {
					s.Node = tt.node
					s.VolumeUID = "of another node"
				}
				s.Generations = tt.backups
			})
			pass(time.Second)
			got := fmt.Sprint(must(c.status.GetStatus(t.Context(), &wherryv1.GetStatusRequest{})).GetNotes())
			if strings.Contains(got, "DirectoryEmptied") != (tt.want != "") || !strings.Contains(got, tt.want) {
				t.Errorf("%s: got the notes %s, want %q", tt.name, got, tt.want)
			}
		}
	})
}

package backupscheduler

import (
	"context"
	"errors"
	"net/http"
	"os"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restic"
	"github.com/wherry-project/wherry/internal/cluster/statefile"
	"github.com/wherry-project/wherry/internal/testkit"
)

// forgingNode answers each backup job by saving a forged state with the real restic.
type forgingNode struct {
	Transport
	state string
}

func (n *forgingNode) RunJob(ctx context.Context, _ string, j job.Job, _ http.Handler) ([]job.Result, error) {
	if j.Kind == job.Probe {
		return []job.Result{{}}, nil
	}
	v := j.Volumes[0]
	r := restic.Repository{Location: j.Location, Name: v.Repository, Password: v.Password, KeyID: v.KeyID}
	source := restic.Source{Stream: strings.NewReader(n.state), File: stateFile, Tag: job.ClusterTag + "home"}
	summary, err := r.Backup(ctx, source)
	return []job.Result{{Snapshot: summary}}, err
}

// TestHostileLocationWithRestic shows that the real restic refuses what the fake of TestHostileLocation does.
func TestHostileLocationWithRestic(t *testing.T) {
	testkit.NeedsRoot(t)
	dir := t.TempDir() + "/"
	b := newBed(t)
	b.put("namespaces", &corev1.Namespace{ObjectMeta: b.meta("", shop)})
	node := &forgingNode{state: stateWithForgery(b)}
	b.scheduler.Transport = node
	b.scheduler.fakeRestic = nil
	_, err := b.scheduler.ConfigureBackups(b.Context(), &wherryv1.ConfigureBackupsRequest{Address: dir, Passphrase: passphrase})
	b.no(err)
	own := b.addClaim("own", "n1")
	b.backUp(own, "", fromClone)
	if failure := b.entry(own).Backup.Error; failure != "" {
		t.Fatal(failure)
	}

	// The node copies the state's repository to the name of its next volume.
	next := b.addClaim("next", "n1")
	b.no(os.CopyFS(dir+next, os.DirFS(dir+job.StateRepository)))
	b.backUp(next, "", fromClone)
	b.says("a backup to the copy", b.entry(next).Backup.Error, "this cluster has not created")
	copied := restic.Repository{Location: b.view().Location, Name: next, Password: b.view().Password(next)}
	if _, err := copied.ID(b.Context()); !errors.Is(err, restic.ErrPassword) {
		t.Errorf("open the copy with the node's password: got %v, want %v", err, restic.ErrPassword)
	}

	// It puts its own repository in the place of the state's, after the leader has checked that.
	source := b.scheduler.Source
	b.scheduler.Source = func(ctx context.Context) (statefile.Source, error) {
		b.no(os.Rename(dir+job.StateRepository, dir+"away"))
		b.no(os.CopyFS(dir+job.StateRepository, os.DirFS(dir+own)))
		return source(ctx)
	}
	b.do(view.backupState, job.StateRepository)
	b.says("a backup of the state", b.entry(job.StateRepository).Backup.Error, "has been replaced")
	snapshots, err := os.ReadDir(dir + job.StateRepository + "/snapshots")
	b.no(err)
	b.equal("snapshots that the node can decrypt", len(snapshots), 1)

	objects, err := readShop(b)
	b.says("a restore of the namespace", messageOf(err), "has another repository than before")
	b.equal("it has a forged object", strings.Contains(objects, forged), false)
	_, err = ListStates(b.Context(), b.view().Location, passphrase)
	b.says("a restore of the cluster", messageOf(err), "somebody has replaced it")
	_, err = ReadState(b.Context(), b.view().Location, passphrase, kindTable(), snapshots[0].Name()[:restic.IDLength])
	b.equal("the forged state is refused by its ID too", errors.Is(err, restic.ErrPassword), true)
}

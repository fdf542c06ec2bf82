package cli

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/dynamic"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// beingDeleted has the claim of boundClaim after its deletion.
func beingDeleted() answers {
	claim, _ := boundClaim()
	claim.DeletionTimestamp = new(metav1.Now())
	return answers{claimPath: claim}
}

// A claim that was deleted while pods use it still has the newest data, which no list of recovery points shows.
func TestDeletedClaimThatPodsStillUse(t *testing.T) {
	const endPods = "`wherry -n default delete pod db-0`"
	older := trash(deletedData("first", "data", 72*time.Hour, ""))
	for _, tt := range []struct {
		name    string
		cluster []answers
		prefers source
		flags   restoreFlags
		err     string
	}{
		{name: "undelete", cluster: []answers{inUse(true)}, prefers: fromTrash, err: endPods},
		{name: "undelete beside an older claim", cluster: []answers{inUse(true), older}, prefers: fromTrash,
			flags: restoreFlags{evict: true}, err: endPods},
		{name: "restore", cluster: []answers{inUse(true)}, flags: restoreFlags{evict: true}, err: endPods},
		{name: "a named backup", cluster: []answers{inUse(true)}, flags: restoreFlags{from: []string{"0000000c"}}, err: endPods},
		{name: "no trash", cluster: []answers{inUse(true), withoutTrash()}, prefers: fromTrash,
			err: "`wherry -n default volume export data FILE.tar`"},
		{name: "the pods have ended", prefers: fromTrash, err: "repeat the command when it is gone"},
		{name: "a named volume", cluster: []answers{inUse(true), older}, prefers: fromTrash,
			flags: restoreFlags{from: []string{"first"}, evict: true}},
		{name: "into another claim", cluster: []answers{inUse(true)}, flags: restoreFlags{as: "old"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, api, _ := fakeVolumes(t, append([]answers{withData(), beingDeleted()}, tt.cluster...)...)
			r := undeleter(v, tt.flags, backupOf("volume", "0000000c", time.Hour))
			r.prefers = tt.prefers
			wantError(t, r.restoreClaim(t.Context(), "data"), tt.err)
			if tt.err != "" {
				api.wantWrites(t)
			}
		})
	}
	t.Run("namespace", func(t *testing.T) {
		v, api, _ := fakeVolumes(t, broughtBack(claims.Transfer{Kind: claims.Undelete}), beingDeleted(), inUse(true))
		r := newRestorer(v, seriesBackups{fakeBackups: backupsWithNamespace(t)}, restoreFlags{evict: true})
		wantError(t, r.restoreNamespace(t.Context(), dynamic.NewForConfigOrDie(api.config)), endPods)
		api.wantWrites(t)
	})
}

func TestNamespaceRestoreDoesNotKeepLostData(t *testing.T) {
	backup := []*wherryv1.BackupSeries{backupOf("first", "0000000a", time.Hour)}
	for _, tt := range []struct {
		name     string
		cluster  answers
		backups  []*wherryv1.BackupSeries
		restores int
		printed  string
	}{
		{name: "the data exist", backups: backup, printed: "keeps its present data"},
		{name: "the node does not answer", cluster: answers{dataPath: apierr.Unavailable("down")}, backups: backup,
			printed: "keeps its present data"},
		{name: "the node was removed", cluster: lostNode(), backups: backup, restores: 1},
		{name: "the disk was replaced", cluster: answers{dataPath: apierr.NotFound("persistentvolumes", "pvc-b")},
			backups: backup, restores: 1},
		{name: "no backup", cluster: lostNode(), printed: "claim data has no backup, and the cluster has lost its data"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, api, printed := fakeVolumes(t, broughtBack(claims.Transfer{Kind: claims.Undelete}), tt.cluster)
			r := newRestorer(v, seriesBackups{backupsWithNamespace(t), tt.backups}, restoreFlags{})
			state, err := r.readState(t.Context(), dynamic.NewForConfigOrDie(api.config), "")
			if err != nil {
				t.Fatal(err)
			}
			restores, err := r.planAll(t.Context(), state.objects)
			if err != nil || len(restores) != tt.restores {
				t.Errorf("planned %d restores, error %v; want %d", len(restores), err, tt.restores)
			}
			wantPrinted(t, printed, tt.printed)
		})
	}
}

func TestUndeleteSaysWhatBecomesOfOtherData(t *testing.T) {
	former := deletedData("first", "data", time.Hour, "")
	onN2 := answers{"nodes/n2/proxy/deletedvolumes": corev1.PersistentVolumeList{Items: []corev1.PersistentVolume{former}}}
	noNamespace := apierr.NotFound("namespaces", "default")
	for _, tt := range []struct {
		name         string
		cluster      []answers
		printed, err string
	}{
		{name: "replaced data", cluster: []answers{withData(), onN2},
			printed: "as data-replaced; `wherry -n default volume undelete data` can put them back\n"},
		{name: "data on a removed node are not in the trash", cluster: []answers{withData(), onN2, lostNode()},
			printed: "brought back volume first of " + former.DeletionTimestamp.Local().Format(time.DateTime) + "\n"},
		{name: "a node is down", cluster: []answers{{trashPath: apierr.Unavailable("down")}},
			err: "node n1 may have the deleted data"},
		{name: "the namespace is missing", cluster: []answers{onN2, {"POST " + claimsPath: noNamespace}},
			err: "`wherry create namespace default`"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, _, printed := fakeVolumes(t, tt.cluster...)
			r := undeleter(v, restoreFlags{}, backupOf("first", "0000000a", 30*time.Hour))
			wantError(t, r.restoreClaim(t.Context(), "data"), tt.err)
			wantPrinted(t, printed, tt.printed)
		})
	}
}

// noState has no backup of the namespace.
type noState struct{ seriesBackups }

func (noState) ReadNamespace(
	context.Context, *wherryv1.ReadNamespaceRequest, ...grpc.CallOption,
) (grpc.ServerStreamingClient[wherryv1.ReadNamespaceResponse], error) {
	return nil, apierr.New(apierr.ErrNotFound, "no such backup")
}

func TestNamespaceWithoutBackupNamesItsTrash(t *testing.T) {
	v, api, printed := fakeVolumes(t, trash(deletedData("first", "data", time.Hour, "")))
	r := newRestorer(v, noState{}, restoreFlags{})
	wantError(t, r.restoreNamespace(t.Context(), dynamic.NewForConfigOrDie(api.config)), "no such backup")
	wantPrinted(t, printed, "`wherry -n default volume undelete data`")
	api.wantWrites(t)
}

// The newest backup of a namespace may have been made after the deletion of a claim, which then is in no trash either.
func TestNamespaceRestoreNamesClaimsThatOnlyHaveBackups(t *testing.T) {
	const command = "`wherry -n default backup restore data`"
	backups := []*wherryv1.BackupSeries{backupOf("first", "0000000a", time.Hour), backupOf("first", "0000000b", 30*time.Hour)}
	for _, tt := range []struct {
		name string
		// objects is the number of objects that the backup has of backupsWithNamespace.
		objects int
		cluster answers
		want    int
	}{
		{name: "the backup lacks the claim", objects: 1, want: 1},
		{name: "the trash has newer data", objects: 1, cluster: trash(deletedData("first", "data", time.Minute, ""))},
		{name: "the backup has the claim", objects: 5},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, api, printed := fakeVolumes(t, tt.cluster)
			state := backupsWithNamespace(t)
			state.objects = state.objects[:tt.objects]
			r := newRestorer(v, seriesBackups{state, backups}, restoreFlags{})
			wantError(t, r.restoreNamespace(t.Context(), dynamic.NewForConfigOrDie(api.config)), "")
			if got := strings.Count(printed.String(), command); got != tt.want {
				t.Errorf("printed %q, which has %s %d times, want %d", printed, command, got, tt.want)
			}
		})
	}
}

package cli

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// backupOf returns a series of the claim default/data with one backup, of the volume with a UID.
func backupOf(volume, id string, ago time.Duration) *wherryv1.BackupSeries {
	g := &wherryv1.BackupGeneration{Id: id, CreateTime: prototime.Stamp(time.Now().Add(-ago)), SizeBytes: 5 << 20}
	return &wherryv1.BackupSeries{
		Name:        "default_data_" + volume + "_" + id,
		Namespace:   "default",
		Claim:       "data",
		Generations: []*wherryv1.BackupGeneration{g},
	}
}

// seriesBackups has the objects of fakeBackups, and series from n1, the newest first.
type seriesBackups struct {
	fakeBackups
	series []*wherryv1.BackupSeries
}

func (s seriesBackups) ListBackups(
	context.Context, *wherryv1.ListBackupsRequest, ...grpc.CallOption,
) (*wherryv1.ListBackupsResponse, error) {
	return &wherryv1.ListBackupsResponse{Series: slices.Clone(s.series)}, nil
}

func (s seriesBackups) FindBackup(
	ctx context.Context, r *wherryv1.FindBackupRequest, _ ...grpc.CallOption,
) (*wherryv1.FindBackupResponse, error) {
	for _, series := range s.series {
		g := series.GetGenerations()[0]
		if series.GetClaim() == r.GetClaim() && (r.GetId() == "" || r.GetId() == g.GetId()) {
			found, err := s.fakeBackups.FindBackup(ctx, r)
			found.Series = series.GetName()
			found.Generation = g
			return found, err
		}
	}
	return nil, apierr.New(apierr.ErrNotFound, "there is no backup")
}

// deletedData returns a volume in the trash whose name is also its UID. chosenBy is its last transfer.
func deletedData(name, claim string, ago time.Duration, chosenBy claims.TransferKind) corev1.PersistentVolume {
	pv := trashed(name, claim, ago)
	pv.UID = types.UID(name)
	pv.Annotations[claims.DataSize] = "3145728"
	pv.Annotations[claims.TransferAnnotation] = fmt.Sprintf(`{"kind": %q, "state": "Done"}`, chosenBy)
	return pv
}

// broughtBack is withData for a volume that has had a transfer.
func broughtBack(t claims.Transfer) answers {
	cluster := withData()
	pv, _ := claims.Begin(cluster[volumePath].(*corev1.PersistentVolume), "n1", t) // nothing stands in its way
	cluster[volumePath] = completeTransfer(pv)
	return cluster
}

// The outcomes of TestChoiceOfCopy that are not the name of a recovery point.
const (
	asks    = "asks"
	nothing = "nothing"
)

// TestChoiceOfCopy has the histories of a claim, and what each command chooses by itself. The volume
// "first" had the real data, "empty" was made after its deletion, and the present volume has the UID "volume".
func TestChoiceOfCopy(t *testing.T) {
	const day = 24 * time.Hour
	first := deletedData("first", "data", 3*time.Hour, "")
	empty := deletedData("empty", "data", time.Hour, "")
	replaced := deletedData("former", "data-replaced", time.Hour, "")
	marked := deletedData("former", "data", time.Hour, "")
	marked.Annotations[claims.Replaced] = "true"
	ofFirst := backupOf("first", "0000000a", day)
	ofEmpty := backupOf("empty", "0000000b", 2*time.Hour)
	ofPresent := backupOf("volume", "0000000c", 2*time.Hour)
	onOtherNode := answers{"nodes/n2/proxy/deletedvolumes": trash(first)[trashPath]}
	nodeDown := answers{trashPath: apierr.Unavailable("node n1 is not connected")}
	otherNodeDown := answers{"nodes/n2/proxy/deletedvolumes": apierr.Unavailable("node n2 is not connected")}
	undeleted := broughtBack(claims.Transfer{Kind: claims.Undelete})
	type series = []*wherryv1.BackupSeries
	for _, tt := range []struct {
		name                         string
		cluster                      []answers
		backups                      series
		undelete, restore, namespace string
	}{
		{"nothing is left", nil, nil, nothing, nothing, nothing},
		{"deleted", []answers{trash(first)}, nil, "first", asks, "first"},
		{"deleted after a backup", []answers{trash(first)}, series{ofFirst}, "first", asks, "first"},
		{"deleted long ago", nil, series{ofFirst}, asks, "0000000a", "0000000a"},
		{"deleted, and applied again", []answers{trash(first), withData()}, series{ofFirst}, "first", asks, "first"},
		{"the new claim has a backup", []answers{trash(first), withData()}, series{ofPresent, ofFirst},
			"first", asks, asks},
		{"the new claim was deleted too", []answers{trash(first, empty)}, series{ofFirst}, asks, asks, asks},
		{"only the new claim is in the trash", []answers{trash(empty)}, series{ofFirst}, asks, asks, asks},
		{"both claims have only backups", nil, series{ofEmpty, ofFirst}, asks, asks, asks},
		{"undeleted", []answers{undeleted, trash(marked)}, series{ofFirst}, asks, asks, nothing},
		{"undeleted, and the new claim is in the trash", []answers{undeleted, trash(empty)}, nil, asks, asks, nothing},
		{"undeleted, and backed up", []answers{undeleted, trash(first)}, series{ofPresent, ofFirst},
			asks, "0000000c", "0000000c"},
		{"undeleted, and deleted again", []answers{trash(deletedData("second", "data", time.Hour, claims.Undelete))},
			series{ofFirst}, "second", asks, "second"},
		{"in use", []answers{withData()}, series{ofPresent}, asks, "0000000c", "0000000c"},
		{"a new series of the same volume", []answers{withData()}, series{ofPresent, backupOf("volume", "0000000d", day)},
			asks, "0000000c", "0000000c"},
		{"an older backup has replaced the data of the newest",
			[]answers{broughtBack(claims.Transfer{Kind: claims.Restore, Snapshot: "0000000d"}), trash(replaced)},
			series{ofPresent, backupOf("volume", "0000000d", day)}, asks, asks, asks},
		{"the same restore again",
			[]answers{broughtBack(claims.Transfer{Kind: claims.Restore, Snapshot: "0000000c"}), trash(replaced)},
			series{ofPresent}, asks, "0000000c", "0000000c"},
		{"only replaced data", []answers{trash(replaced)}, nil, asks, asks, nothing},
		{"replaced data are newer than the deleted", []answers{trash(first, marked)}, nil, "first", asks, "first"},
		{"another node offers the data", []answers{onOtherNode}, series{ofFirst}, "first", asks, asks},
		{"the claim's node is down", []answers{nodeDown}, series{ofFirst}, asks, asks, asks},
		{"another node is down", []answers{trash(first), otherNodeDown}, nil, asks, asks, asks},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, _, _ := fakeVolumes(t, tt.cluster...)
			r := newRestorer(v, seriesBackups{series: tt.backups}, restoreFlags{})
			wantError(t, r.takeInventory(t.Context()), "")
			c, err := r.listPoints(t.Context(), "data", true)
			if err != nil {
				t.Fatal(err)
			}
			var got []string
			for _, chosen := range []choice{c.chooseDeleted(), c.chooseBackup(), r.chooseInNamespace(c, "former")} {
				switch {
				case chosen.ambiguity != "":
					got = append(got, asks)
				case chosen.name == "":
					got = append(got, nothing)
				default:
					got = append(got, chosen.name)
				}
			}
			if diff := cmp.Diff([]string{tt.undelete, tt.restore, tt.namespace}, got); diff != "" {
				t.Errorf("undelete, restore, restore of the namespace (-want +got):\n%s", diff)
			}
		})
	}
}

func undeleter(v *volumes, f restoreFlags, backups ...*wherryv1.BackupSeries) *restorer {
	r := newRestorer(v, seriesBackups{series: backups}, f)
	r.prefers = fromTrash
	r.command = "volume undelete data"
	return r
}

func TestAmbiguityIsSettledByTheUser(t *testing.T) {
	twice := trash(deletedData("first", "data", 3*time.Hour, ""), deletedData("empty", "data", time.Hour, ""))
	backup := backupOf("first", "0000000a", 30*time.Hour)
	for _, tt := range []struct {
		name string
		// answer is typed at a terminal, unless it is empty.
		answer string
		from   []string
		// want is the volume or the backup that is requested.
		want, err string
	}{
		{name: "no terminal", err: "\n  wherry -n default volume undelete data --from first   # 3h old, 3Mi, deleted"},
		{name: "a wrong answer", answer: "y", err: "data --from 0000000a   # 30h old, 5Mi, backup of a former volume"},
		{name: "an answer", answer: "first", want: "first"},
		{name: "a number", answer: "3", want: "0000000a"},
		{name: "a named volume", from: []string{"empty"}, want: "empty"},
		{name: "a named backup", from: []string{"0000000a"}, want: "0000000a"},
		{name: "an unknown copy", from: []string{"other"}, err: "has no copy other"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, api, printed := fakeVolumes(t, twice)
			r := undeleter(v, restoreFlags{from: tt.from}, backup)
			if tt.answer != "" {
				r.ask = func(context.Context, string) (string, error) { return tt.answer, nil }
			}
			wantError(t, r.restoreClaim(t.Context(), "data"), tt.err)
			listed := strings.Join(strings.Fields(printed.String()), " ")
			if want := "empty 60m 3Mi deleted, in the trash of node n1 first 3h 3Mi"; !strings.Contains(listed, want) {
				t.Errorf("printed %q, want %q", listed, want)
			}
			if tt.err != "" {
				api.wantWrites(t)
				return
			}
			if pv := api.request(t); pv.Name != tt.want && claims.TransferOf(pv).Snapshot != tt.want {
				t.Errorf("requested %+v for volume %s, want %s", claims.TransferOf(pv), pv.Name, tt.want)
			}
		})
	}
}

func TestVolumeUndelete(t *testing.T) {
	ownData := trash(trashed("pvc-b", "data", time.Hour), trashed("pvc-c", "other", time.Minute))
	formerData := trash(trashed("pvc-a", "data", time.Hour))
	for _, tt := range []struct {
		name    string
		cluster []answers
		evict   bool
		err     string
		printed string
		write   string
		// replaces is the UID of the claim that is deleted.
		replaces types.UID
	}{
		{name: "from the trash", cluster: []answers{ownData}, write: "POST volume: Undelete on n1, Undeleting"},
		{name: "retained data", cluster: []answers{trash(trashed("pvc-b", "data", 0))},
			write: "POST volume: Undelete on n1, Claiming"},
		{name: "a released volume", cluster: []answers{releasedVolume(), {dataPath: struct{}{}}},
			write: "PUT volume: Undelete on n1, Claiming"},
		{name: "a released volume whose data are gone", cluster: []answers{releasedVolume()}, err: "are not available on node n1"},
		{name: "no room for both volumes", cluster: []answers{formerData, withData(), {"nodes/n1": readyNode("n1", 1)}},
			err: "no room for both"},
		{name: "a restored cluster has the claim", cluster: []answers{ownData, withData()},
			write: "PUT volume: Undelete on n1, Undeleting"},
		{name: "no room", cluster: []answers{ownData, {"nodes/n1": readyNode("n1", 1)}},
			write: "POST volume: Undelete on n1, Undeleting", printed: "needs 32Mi; free space there"},
		{name: "the name is taken", cluster: []answers{formerData, withData()}, replaces: "old",
			write: "POST volume: Undelete on n1, Undeleting", printed: "in the trash, as data-replaced"},
		{name: "the new claim's pods are evicted", cluster: []answers{formerData, withData(), inUse(true)}, evict: true,
			replaces: "old", write: "POST volume: Undelete on n1, Undeleting"},
		{name: "a dry run finds only the name taken", replaces: "old", write: "POST volume: Undelete on n1, Undeleting",
			cluster: []answers{formerData, withData(), {"POST " + claimsPath: apierr.AlreadyExists(claimsResource, "data")}}},
		{name: "the claim could not be created again", err: "exceeded quota",
			cluster: []answers{formerData, withData(), {"POST " + claimsPath: apierr.New(apierr.ErrForbidden, "exceeded quota")}}},
		{name: "the new claim is in use", cluster: []answers{formerData, withData(), inUse(true)}, err: "use --evict"},
		{name: "the new claim's data would be lost", cluster: []answers{formerData, withData(), withoutTrash()},
			err: "would be lost"},
		{name: "no data", err: "no node has data of a deleted claim default/data"},
		{name: "a missing disk", cluster: []answers{{trashPath: apierr.Unavailable("no disk")}}, err: "may be on node n1"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, api, printed := fakeVolumes(t, tt.cluster...)
			wantError(t, undeleter(v, restoreFlags{evict: tt.evict}).restoreClaim(t.Context(), "data"), tt.err)
			wantPrinted(t, printed, tt.printed)
			if tt.err != "" {
				api.wantWrites(t)
				return
			}
			api.wantWrites(t, tt.write)
			pv := api.request(t)
			request := claims.TransferOf(pv)
			ref := pv.Spec.ClaimRef
			if ref.Name != "data" || (request.Claim != nil) != (ref.UID == "") || request.Replaces != tt.replaces {
				t.Errorf("request %+v for claim %+v, want one for data that replaces %q", request, ref, tt.replaces)
			}
		})
	}
}

func TestVolumeAdopt(t *testing.T) {
	foreign := trashed("pvc-a", "photos", time.Hour)
	foreign.Spec.ClaimRef.Namespace = "other"
	onBoth := answers{trashPath: trash(foreign)[trashPath], "nodes/n2/proxy/deletedvolumes": trash(foreign)[trashPath]}
	const onN1 = "POST volume: Undelete on n1, Undeleting"
	for _, tt := range []struct {
		name, volume string
		cluster      []answers
		err, write   string
		replaces     types.UID
	}{
		{name: "data of another namespace", volume: "pvc-a", cluster: []answers{trash(foreign)}, write: onN1},
		{name: "for a claim that exists", volume: "pvc-a", cluster: []answers{trash(foreign), withData()},
			write: onN1, replaces: "old"},
		{name: "for a claim that is in use", volume: "pvc-a", cluster: []answers{trash(foreign), withData(), inUse(true)},
			err: "use --evict"},
		{name: "two nodes have the name", volume: "pvc-a", cluster: []answers{onBoth}, err: "choose one as pvc-a@NODE"},
		{name: "the chosen node", volume: "pvc-a@n2", cluster: []answers{onBoth}, write: "POST volume: Undelete on n2, Undeleting"},
		{name: "a node without the data", volume: "pvc-a@n2", cluster: []answers{trash(foreign)}, err: "no node has a volume pvc-a"},
		{name: "the name is in use", volume: "pvc-b", cluster: []answers{trash(trashed("pvc-b", "photos", 0)), withData()},
			err: "the name pvc-b is in use"},
		{name: "a node is down", volume: "pvc-a", cluster: []answers{{trashPath: apierr.Unavailable("down")}}, err: "may be on node n1"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, api, _ := fakeVolumes(t, tt.cluster...)
			wantError(t, undeleter(v, restoreFlags{}).adopt(t.Context(), tt.volume, "data"), tt.err)
			if tt.err != "" {
				api.wantWrites(t)
				return
			}
			api.wantWrites(t, tt.write)
			pv := api.request(t)
			ref := pv.Spec.ClaimRef
			got := claims.TransferOf(pv).Replaces
			if pv.Name != "pvc-a" || ref.Namespace != "default" || ref.Name != "data" || got != tt.replaces {
				t.Errorf("volume %s for %+v replaces %q, want pvc-a for default/data and %q", pv.Name, ref, got, tt.replaces)
			}
		})
	}
}

func TestNodeCannotTakeTheNameOfACopy(t *testing.T) {
	on := func(node, name string) deleted {
		return deleted{transfers.Deleted{PersistentVolume: deletedData(name, "data", time.Hour, ""), Node: node}}
	}
	in := inventory{
		deleted: []deleted{on("hostile", "0000000a"), on("hostile", "pvc-a"), on("n1", "pvc-a")},
		series:  []*wherryv1.BackupSeries{backupOf("volume", "0000000a", 30*time.Hour)},
	}
	c := in.pointsOf("data", nil, nil)
	if got, ok := c.named("0000000a"); !ok || got.deleted != nil {
		t.Errorf("the ID of a backup names %+v, want the backup", got)
	}
	if got, ok := c.named("pvc-a"); ok {
		t.Errorf("a name that two nodes list names the copy on node %s, want none", got.deleted.Node)
	}
	if _, ok := c.named("pvc-a@n1"); !ok {
		t.Error("pvc-a@n1 names no copy")
	}
}

func TestAmbiguousNamespaceChangesNothing(t *testing.T) {
	v, api, printed := fakeVolumes(t, trash(deletedData("first", "data", 3*time.Hour, ""),
		deletedData("empty", "data", time.Hour, ""), deletedData("later", "logs", time.Hour, "")))
	r := newRestorer(v, seriesBackups{fakeBackups: backupsWithNamespace(t)}, restoreFlags{})
	err := r.restoreNamespace(t.Context(), dynamic.NewForConfigOrDie(api.config))
	wantError(t, err, "\n  wherry -n default backup restore --from first ")
	wantPrinted(t, printed, "`wherry -n default volume undelete logs`")
	api.wantWrites(t)
}

func TestClaimReturnsToItsRetainedVolume(t *testing.T) {
	claim, pv := boundClaim()
	claim.APIVersion = "v1"
	claim.Kind = claimKind
	pv.Spec.CSI.Driver = "nfs.example.com"
	pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	pv.Status.Phase = corev1.VolumeReleased
	text, err := json.Marshal(claim)
	wantError(t, err, "")
	backups := backupsWithNamespace(t)
	backups.objects = append(backups.objects[:1], &wherryv1.ReadNamespaceResponse{Resource: claimsResource, ObjectJson: string(text)})
	v, api, _ := fakeVolumes(t, answers{volumePath: pv})
	r := newRestorer(v, seriesBackups{fakeBackups: backups}, restoreFlags{})
	wantError(t, r.restoreNamespace(t.Context(), dynamic.NewForConfigOrDie(api.config)), "")
	restored, err := v.kube.CoreV1().PersistentVolumeClaims("default").Get(t.Context(), "data", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if ref := api.request(t).Spec.ClaimRef; restored.Spec.VolumeName != pv.Name || ref.UID != "" || ref.Name != "data" {
		t.Errorf("the claim names %q, and the volume %+v; want them to name each other", restored.Spec.VolumeName, ref)
	}
}

// recreated has the backups of a namespace that was created again an hour ago.
type recreated struct {
	fakeBackups
	earlier fakeBackups
	// failure is the error for the earlier backups, or nil.
	failure error
}

func (s recreated) ReadNamespace(
	ctx context.Context, r *wherryv1.ReadNamespaceRequest, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[wherryv1.ReadNamespaceResponse], error) {
	if at := r.GetLatestTime(); at != nil && time.Since(at.AsTime()) > time.Hour {
		if s.failure != nil {
			return nil, s.failure
		}
		return s.earlier.ReadNamespace(ctx, r)
	}
	return s.fakeBackups.ReadNamespace(ctx, r)
}

func TestObjectsOfRecreatedNamespace(t *testing.T) {
	created := time.Now().Add(-time.Hour).UTC()
	before := objectsUpTo + created.Add(-time.Second).Format(time.RFC3339)
	withSecret := func(word string) fakeBackups {
		return fakeBackups{objects: []*wherryv1.ReadNamespaceResponse{
			{Resource: "namespaces", ObjectJson: jsonText(t, fmt.Sprintf(
				"{apiVersion: v1, kind: Namespace, metadata: {name: default, creationTimestamp: %q}}", created.Format(time.RFC3339)))},
			{Resource: "secrets", ObjectJson: jsonText(t, "{apiVersion: v1, kind: Secret, metadata: {name: db}, data: {word: "+word+"}}")},
		}}
	}
	for _, tt := range []struct {
		name, newest string
		from         []string
		failure      error
		want, err    string
	}{
		{name: "nothing is lost", newest: "former", want: "former"},
		{name: "a password was generated anew", newest: "generated", err: "backup restore --from " + before + " "},
		{name: "the printed command", newest: "generated", from: []string{before}, want: "former"},
		{name: "no predecessor", newest: "generated", failure: apierr.New(apierr.ErrNotFound, "no backup"), want: "generated"},
		{name: "an unreadable backup", newest: "generated", failure: apierr.BadRequest("damaged"), err: "damaged; `--from objects@"},
		{name: "the newest all the same", newest: "generated", failure: apierr.BadRequest("damaged"),
			from: []string{objectsUpTo + time.Now().Format(time.RFC3339)}, want: "generated"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v, api, _ := fakeVolumes(t)
			r := newRestorer(v, recreated{withSecret(tt.newest), withSecret("former"), tt.failure}, restoreFlags{from: tt.from})
			state, err := r.chooseState(t.Context(), dynamic.NewForConfigOrDie(api.config))
			wantError(t, err, tt.err)
			if err != nil {
				return
			}
			if diff := cmp.Diff(map[string]any{"word": tt.want}, state.objects[1].Object["data"]); diff != "" {
				t.Errorf("the Secret's data (-want +got):\n%s", diff)
			}
		})
	}
}

// A restored state has forgotten that the volume has moved to n2.
func TestUndeleteReturnsAVolumeToItsDataOnAnotherNode(t *testing.T) {
	forgotten := trashed("pvc-b", "data", 0)
	forgotten.DeletionTimestamp = nil
	v, api, _ := fakeVolumes(t, withData(), answers{"nodes/n2/proxy/deletedvolumes": trash(forgotten)[trashPath]})
	wantError(t, undeleter(v, restoreFlags{}).restoreClaim(t.Context(), "data"), "")
	api.wantWrites(t, "PUT volume: Undelete on n2, Evicting")
}

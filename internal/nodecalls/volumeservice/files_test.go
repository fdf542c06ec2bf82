package volumeservice

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// archive returns what looks like a complete archive, and is larger than one message.
func archive() []byte { return append(bytes.Repeat([]byte("rows"), 20<<10), make([]byte, 1024)...) }

// upload imports into the claim default/data. The first message has a part of the archive.
func (b *bed) upload(r *wherryv1.ImportVolumeRequest, archive []byte) error {
	r.Namespace = "default"
	r.Claim = "data"
	r.Data = archive[:len(archive)/2]
	stream, err := b.ImportVolume(b.t.Context())
	if err != nil {
		return err
	}
	chunk := func(b []byte) *wherryv1.ImportVolumeRequest { return &wherryv1.ImportVolumeRequest{Data: b} }
	_, err = volumedata.Upload(stream, r, chunk, bytes.NewReader(archive[len(archive)/2:]))
	return err
}

func TestVolumeImport(t *testing.T) {
	full := answers{"upload": apierr.New(apierr.ErrInvalid, "the files do not fit")}
	quota := answers{"create data": apierr.Forbidden("persistentvolumeclaims", "data", errors.New("exceeded quota"))}
	for _, tt := range []struct {
		name    string
		cluster []answers
		size    string
		err     string
		writes  []string
	}{
		{name: "a new claim", size: "32Mi", writes: []string{
			"create data: Import on n2, Receiving", "upload", "update data: Import on n2, Claiming"}},
		{name: "over data", cluster: []answers{withData()}, writes: []string{
			"update data: Import on n1, Receiving", "upload", "update data: Import on n1, Done"}},
		{name: "after a killed import", cluster: []answers{withData(), during(claims.Import, "n1")}, writes: []string{
			"update data: Import on n1, Receiving", "upload", "update data: Import on n1, Done"}},
		{name: "a refused upload", cluster: []answers{withData(), full}, err: "do not fit", writes: []string{
			"update data: Import on n1, Receiving", "update data: Import on n1, Failed"}},
		{name: "no size", err: "pass --size"},
		{name: "a refused claim", cluster: []answers{quota}, size: "32Mi", err: "exceeded quota"},
		{name: "in use", cluster: []answers{withData(), inUse(true)}, err: "is in use"},
		{name: "a lost node", cluster: []answers{withData(), lostNode()}, err: "the node of claim data is gone"},
		{name: "during a restore", cluster: []answers{withData(), during(claims.Restore, "n1")}, err: "is being restored"},
		{name: "the volume of another claim", cluster: []answers{withData(), forged()}, err: "not bound to it"},
		{name: "retained data of another namespace", cluster: []answers{withoutVolume("victim", 0)},
			err: "data of another namespace"},
		{name: "the trash of another namespace", cluster: []answers{withoutVolume("victim", time.Hour)},
			err: "data of another namespace"},
		{name: "the own retained data", cluster: []answers{withoutVolume("default", 0)}, writes: []string{
			"create data: Import on n2, Receiving", "upload", "update data: Import on n2, Done"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newBed(t, tt.cluster...)
			err := b.upload(&wherryv1.ImportVolumeRequest{Capacity: tt.size, ValidateOnly: true}, nil)
			if (err == nil) != (tt.writes != nil) {
				t.Errorf("validate_only: %v", err)
			}
			b.wantWrites()
			wantRefusal(t, b.upload(&wherryv1.ImportVolumeRequest{Capacity: tt.size}, archive()), tt.err)
			b.wantWrites(tt.writes...)
		})
	}
}

// TestImportEvicts checks that the upload begins only when the pods have been evicted and have stopped.
func TestImportEvicts(t *testing.T) {
	refuse := func(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
		return claims.GiveUp(pv, "the budget forbids it")
	}
	for _, tt := range []struct {
		name       string
		controlled bool
		controller func(*corev1.PersistentVolume) *corev1.PersistentVolume
		err        string
		writes     []string
	}{
		{name: "the pods stop", controlled: true, controller: completeTransfer, writes: []string{
			"update data: Import on n1, Evicting", "upload", "update data: Import on n1, Done"}},
		{name: "a refused eviction", controlled: true, controller: refuse, err: "stop the pods of claim data: failed: the budget",
			writes: []string{"update data: Import on n1, Evicting", "update data: Import on n1, Failed"}},
		{name: "a bare pod", err: "has no controller"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newBed(t, withData(), inUse(tt.controlled), answers{dataPath: stoppingPods{looks: 2}})
			b.controller = tt.controller
			wantRefusal(t, b.upload(&wherryv1.ImportVolumeRequest{Evict: true}, archive()), tt.err)
			b.wantWrites(tt.writes...)
		})
	}
}

func TestArchiveArrivesComplete(t *testing.T) {
	b := newBed(t, withData())
	wantError(t, b.upload(&wherryv1.ImportVolumeRequest{}, archive()), "")
	if !bytes.Equal(b.archive, archive()) {
		t.Errorf("the node has received %d bytes, want %d", len(b.archive), len(archive()))
	}
}

func TestIncompleteArchiveReplacesNothing(t *testing.T) {
	for name, data := range map[string][]byte{
		"cut between two files": archive()[:4096],
		"half of the end":       archive()[:len(archive())-512],
		"empty":                 nil,
	} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t, withData())
			wantRefusal(t, b.upload(&wherryv1.ImportVolumeRequest{}, data), "the archive is incomplete")
			b.wantWrites("update data: Import on n1, Receiving", "update data: Import on n1, Failed")
		})
	}
}

func TestImportWithBadSize(t *testing.T) {
	const endless = `{"metadata": {"name": "data"}, "spec": {"resources": {"requests": {"storage": "1e-999999999"}}}}`
	for _, r := range []*wherryv1.ImportVolumeRequest{
		{Capacity: "1e-999999999"}, {Capacity: "-1Gi"}, {ClaimJson: endless}, {ClaimJson: `{"metadata": {"name": "other"}}`},
	} {
		b := newBed(t)
		if err := b.upload(r, nil); !errors.Is(err, apierr.ErrBadRequest) || apierr.Violations(err) != nil {
			t.Errorf("{%v}: got %v, want a bad field", r, err)
		}
		b.wantWrites()
	}
}

func TestImportNeedsTheRightToTheNode(t *testing.T) {
	b := newBed(t, withData())
	b.denied = "update nodes/proxy"
	wantRefusal(t, b.upload(&wherryv1.ImportVolumeRequest{}, archive()), "denied")
	b.wantWrites()
}

// The pods, or their successors, must not wait for an upload that never comes.
func TestEndedCallFreesItsClaim(t *testing.T) {
	for name, cluster := range map[string]answers{"during the upload": nil, "during the eviction": inUse(true)} {
		t.Run(name, func(t *testing.T) {
			b := newBed(t, withData(), cluster)
			awaitState := func(want claims.TransferState) {
				testkit.Eventually(t, time.Minute, func() error {
					if got := claims.TransferOf(b.volume()).State; got != want {
						return fmt.Errorf("the state is %q, want %s", got, want)
					}
					return nil
				})
			}
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			stream, err := b.ImportVolume(ctx)
			wantError(t, err, "")
			wantError(t, stream.Send(&wherryv1.ImportVolumeRequest{Namespace: "default", Claim: "data", Evict: true, Data: archive()}), "")
			awaitState(claims.Receiving)
			cancel()
			awaitState(claims.Failed)
			if b.archive != nil {
				t.Error("the node has taken the end of the call for the end of the archive")
			}
		})
	}
}

// silentUpload is a client that sends nothing.
type silentUpload struct {
	wherryv1.Volumes_ImportVolumeServer
	ended <-chan struct{}
}

func (s silentUpload) Recv() (*wherryv1.ImportVolumeRequest, error) {
	<-s.ended
	return nil, context.Canceled
}

func TestStalledUploadEnds(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		if err := new(Service).ImportVolume(silentUpload{ended: t.Context().Done()}); !errors.Is(err, apierr.ErrTimeout) {
			t.Errorf("got %v, want a timeout", err)
		}
	})
}

func TestImportForLostVolumeNeverStartsEmpty(t *testing.T) {
	claim, _ := boundClaim()
	b := newBed(t, answers{claimPath: claim})
	wantError(t, b.upload(&wherryv1.ImportVolumeRequest{}, nil), "incomplete")
	if b.volume().Annotations[claims.HasData] == "" {
		t.Errorf("the volume lacks the annotation %s", claims.HasData)
	}
}

func TestImportEndsAnEarlierImportOfANewClaim(t *testing.T) {
	_, pv := boundClaim()
	pv.Spec.ClaimRef.UID = ""
	pv, err := claims.Begin(pv, "n1", claims.Transfer{Kind: claims.Import, Claim: &corev1.PersistentVolumeClaimTemplate{}})
	wantError(t, err, "")
	foreign := pv.DeepCopy()
	foreign.Name = "foreign"
	foreign.Spec.ClaimRef.Name = "other"
	b := newBed(t, answers{volumePath: pv, "persistentvolumes/foreign": foreign})
	template := `{"metadata": {"name": "data"}, "spec": {"resources": {"requests": {"storage": "32Mi"}}}}`
	wantError(t, b.upload(&wherryv1.ImportVolumeRequest{ClaimJson: template}, archive()), "")
	b.wantWrites("update data: Import on n1, Removing", "create data: Import on n2, Receiving", "upload",
		"update data: Import on n2, Claiming")
}

func TestOnlyAnImportThatCanBeginEndsAnEarlierOne(t *testing.T) {
	quota := answers{"create data": apierr.Forbidden("persistentvolumeclaims", "data", errors.New("exceeded quota"))}
	for _, tt := range []struct {
		name, size, denied string
		cluster            answers
		err                string
	}{
		{name: "no right to the node", size: "32Mi", denied: "update nodes/proxy", err: "denied"},
		{name: "a refused claim", size: "32Mi", cluster: quota, err: "exceeded quota"},
		{name: "no room anyway", size: "101Mi", err: "free for volumes"},
		{name: "the earlier import has the room", size: "100Mi"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			_, pv := boundClaim()
			pv.Spec.ClaimRef.UID = ""
			pv, err := claims.Begin(pv, "n1", claims.Transfer{Kind: claims.Import, Claim: &corev1.PersistentVolumeClaimTemplate{}})
			wantError(t, err, "")
			b := newBed(t, answers{volumePath: pv}, tt.cluster)
			b.denied = tt.denied
			wantRefusal(t, b.upload(&wherryv1.ImportVolumeRequest{Capacity: tt.size, Node: "n1", ValidateOnly: tt.err == ""}, nil), tt.err)
			b.wantWrites()
		})
	}
}

func TestImportIntoNewReplicatedClaim(t *testing.T) {
	pending, _ := boundClaim()
	pending.Annotations = nil
	pending.Spec.VolumeName = ""
	pending.Spec.StorageClassName = new(claims.ReplicatedClass)
	class := &storagev1.StorageClass{Provisioner: claims.LocalDriver, Parameters: map[string]string{claims.ReplicasParameter: "2"}}
	cluster := answers{claimPath: pending, "storageclasses/replicated": class}
	b := newBed(t, replicaNodes("ok ok"), cluster)
	wantError(t, b.upload(&wherryv1.ImportVolumeRequest{}, archive()), "")
	b.wantWrites("create data: Import on n1, Replicating", "upload", "update data: Import on n1, Done")

	wantRefusal(t, newBed(t, replicaNodes("ok gone"), cluster).upload(&wherryv1.ImportVolumeRequest{}, archive()), "needs a second node")
}

func TestNewVolumeJoinsTheClaimsOfItsPod(t *testing.T) {
	for name, cluster := range map[string]answers{"another claim": stopped(localLogs("n1")), "a node selector": stopped(pinned())} {
		t.Run(name, func(t *testing.T) {
			n1 := readyNode("n1", 100) // n2 has more room
			n1.Labels = map[string]string{corev1.LabelHostname: "n1"}
			b := newBed(t, cluster, answers{"nodes/n1": n1})
			wantError(t, b.upload(&wherryv1.ImportVolumeRequest{Capacity: "32Mi"}, archive()), "")
			b.wantWrites("create data: Import on n1, Receiving", "upload", "update data: Import on n1, Claiming")
		})
	}
}

func TestVolumeExport(t *testing.T) {
	for _, tt := range []struct {
		name, denied string
		cluster      answers
		want, err    string
	}{
		{name: "complete", want: "old 1m0s"},
		{name: "an error at the end", cluster: answers{dataPath: apierr.Unavailable("the disk is broken")}, want: "old 1m0s",
			err: "broken"},
		{name: "the volume of another claim", cluster: forged(), err: "not bound to it"},
		{name: "no right to the node", denied: "get nodes/proxy", err: "denied"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			b := newBed(t, withData(), tt.cluster)
			b.denied = tt.denied
			stream, err := b.ExportVolume(t.Context(), &wherryv1.ExportVolumeRequest{Namespace: "default", Claim: "data"})
			wantError(t, err, "")
			got, err := io.ReadAll(bytestream.NewReader(bytestream.Payloads(stream.Recv)))
			wantRefusal(t, err, tt.err)
			if string(got) != tt.want {
				t.Errorf("the archive is %q, want %q", got, tt.want)
			}
		})
	}
}

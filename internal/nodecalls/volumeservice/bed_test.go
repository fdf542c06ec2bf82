package volumeservice

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	gocmp "github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// answers describes a cluster. RESOURCE/NAME has an object or an error, and RESOURCE an error for lists. NODE:VOLUME has what a
// node says about data, and NODE:trash its deleted volumes. A key that begins with a verb has the error of such a write.
type answers map[string]any

// bed is the service in front of a fake API and fake nodes. It stores what is written, and logs the writes.
type bed struct {
	wherryv1.VolumesClient
	t       *testing.T
	service *Service
	// controller changes a volume that has been written. The default completes all steps but an upload.
	controller func(*corev1.PersistentVolume) *corev1.PersistentVolume
	// denied is a verb and a resource, such as "get nodes/proxy".
	denied string

	mu      sync.Mutex
	answers answers
	writes  []string
	// archive is the last archive that a node has received completely.
	archive []byte
}

// newBed returns a cluster whose nodes n1 and n2 have 100 and 200 MiB for volumes. Later answers override earlier ones.
func newBed(t *testing.T, more ...answers) *bed {
	b := &bed{t: t, controller: completeTransfer, answers: answers{"nodes/n1": readyNode("n1", 100), "nodes/n2": readyNode("n2", 200)}}
	for _, a := range more {
		maps.Copy(b.answers, a)
	}
	nodes := map[string]internalv1.NodeClient{}
	for _, name := range []string{"n1", "n2", "n3"} {
		nodes[name] = internalv1.NewNodeClient(testkit.GRPC(t, func(s *grpc.Server) {
			internalv1.RegisterNodeServer(s, &fakeNode{bed: b, name: name})
		}))
	}
	b.service = &Service{
		Voters: func() int { return 3 },
		Identify: func(ctx context.Context) (api.User, error) {
			return api.User{Name: strings.Join(metadata.ValueFromIncomingContext(ctx, "user"), "")}, nil
		},
		Authorize: func(_ api.User, t api.Target, verb string) error {
			if b.denied == verb+" "+path.Join(t.Resource, t.Subresource) {
				return apierr.Forbidden(t.Resource, t.Name, errors.New("denied"))
			}
			return nil
		},
		As:   func(api.User) Objects { return b },
		Node: func(name string) internalv1.NodeClient { return nodes[name] },
	}
	b.VolumesClient = wherryv1.NewVolumesClient(testkit.GRPC(t, func(s *grpc.Server) { wherryv1.RegisterVolumesServer(s, b.service) }))
	return b
}

func (b *bed) answer(key string) any {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.answers[key]
}

func (b *bed) set(key string, value any) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.answers[key] = value
}

// log notes a write, unless the answers have an error for it.
func (b *bed) log(key, write string) error {
	if err, refused := b.answer(key).(error); refused {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	b.writes = append(b.writes, write)
	return nil
}

func (b *bed) wantWrites(want ...string) {
	b.t.Helper()
	b.mu.Lock()
	defer b.mu.Unlock()
	if diff := gocmp.Diff(want, b.writes); diff != "" {
		b.t.Errorf("writes (-want +got):\n%s", diff)
	}
}

func (b *bed) volume() *corev1.PersistentVolume {
	return b.answer(volumePath).(*corev1.PersistentVolume)
}

func (b *bed) Get(_ context.Context, t api.Target) (api.Object, error) {
	switch found := b.answer(t.Resource + "/" + t.Name).(type) {
	case api.Object:
		return found, nil
	case error:
		return nil, found
	}
	return nil, apierr.NotFound(t.Resource, t.Name)
}

func (b *bed) List(_ context.Context, t api.Target, _ api.Selection) (all []api.Object, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(b.answers)) {
		if obj, ok := b.answers[key].(api.Object); ok && strings.HasPrefix(key, t.Resource+"/") {
			all = append(all, obj)
		}
	}
	err, _ = b.answers[t.Resource].(error)
	return all, err
}

func (b *bed) Create(_ context.Context, obj api.Object) (api.Object, error) {
	return b.write("create", obj)
}
func (b *bed) Update(_ context.Context, obj api.Object) (api.Object, error) {
	return b.write("update", obj)
}

func (b *bed) CheckCreate(_ context.Context, obj api.Object) error {
	err, _ := b.answer("create " + obj.GetName()).(error)
	return err
}

func (b *bed) CheckUpdate(_ context.Context, obj api.Object) error {
	err, _ := b.answer("update " + obj.GetName()).(error)
	return err
}

func (b *bed) Delete(_ context.Context, key api.Key, _ metav1.DeleteOptions) error {
	return b.log("delete "+key.Name, "delete "+key.Name)
}

func (b *bed) write(verb string, obj api.Object) (api.Object, error) {
	obj.SetUID(cmp.Or(obj.GetUID(), "new"))
	key := verb + " " + obj.GetName()
	pv, isVolume := obj.(*corev1.PersistentVolume)
	if !isVolume {
		return obj, b.log(key, key)
	}
	t := claims.TransferOf(pv)
	line := fmt.Sprintf("%s %s: %s on %s, %s", verb, pv.Spec.ClaimRef.Name, t.Kind, claims.LocalNode(pv), t.State)
	if err := b.log(key, line); err != nil {
		return nil, err
	}
	b.set("persistentvolumes/"+pv.Name, b.controller(pv))
	return pv, nil
}

// stoppingPods is the answer of a node whose pods use a volume for a number of further requests.
type stoppingPods struct{ looks int }

type fakeNode struct {
	internalv1.UnimplementedNodeServer
	bed  *bed
	name string
}

func (n *fakeNode) look(volume string) error {
	switch found := n.bed.answer(n.name + ":" + volume).(type) {
	case nil:
		return apierr.NotFound("persistentvolumes", volume)
	case error:
		return found
	case stoppingPods:
		if found.looks > 0 {
			n.bed.set(n.name+":"+volume, stoppingPods{found.looks - 1})
			return apierr.Conflict("persistentvolumes", volume, nil)
		}
	}
	return nil
}

func (n *fakeNode) ReadVolume(r *internalv1.ReadVolumeRequest, stream internalv1.Node_ReadVolumeServer) error {
	if err := n.look(r.GetName()); err != nil {
		return err
	}
	return stream.Send(&internalv1.ReadVolumeResponse{})
}

func (n *fakeNode) ImportFiles(stream internalv1.Node_ImportFilesServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	if err := n.look(first.GetName()); errors.Is(err, apierr.ErrConflict) {
		return err
	}
	pv, _ := n.bed.answer("persistentvolumes/" + first.GetName()).(*corev1.PersistentVolume)
	if pv == nil || !claims.TransferOf(pv).Receives(first.GetTransfer()) {
		return apierr.BadRequest("the volume is not waiting for this upload")
	}
	archive, err := io.ReadAll(bytestream.NewReader(bytestream.Payloads(stream.Recv)))
	if err != nil {
		return err
	}
	if err := n.bed.log("upload", "upload"); err != nil {
		return err
	}
	n.bed.mu.Lock()
	n.bed.archive = archive
	n.bed.mu.Unlock()
	return stream.SendAndClose(&internalv1.ImportFilesResponse{})
}

func (n *fakeNode) ExportFiles(r *internalv1.ExportFilesRequest, stream internalv1.Node_ExportFilesServer) error {
	for _, part := range []string{r.GetClaimUid(), " ", time.Duration(r.GetPauseNanos()).String()} {
		if err := stream.Send(&internalv1.ExportFilesResponse{Data: []byte(part)}); err != nil {
			return err
		}
	}
	return n.look(r.GetName())
}

func (n *fakeNode) ListDeletedVolumes(_ *internalv1.ListDeletedVolumesRequest, stream internalv1.Node_ListDeletedVolumesServer) error {
	found := n.bed.answer(n.name + ":trash")
	list, _ := found.([]corev1.PersistentVolume)
	for i := range list {
		volume, err := api.ToAny(&list[i])
		if err := cmp.Or(err, stream.Send(&internalv1.ListDeletedVolumesResponse{Volume: volume})); err != nil {
			return err
		}
	}
	err, _ := found.(error)
	return err
}

func (n *fakeNode) PurgeVolume(_ context.Context, r *internalv1.PurgeVolumeRequest) (*internalv1.PurgeVolumeResponse, error) {
	return &internalv1.PurgeVolumeResponse{}, n.bed.log("purge "+r.GetName(), "purge "+r.GetName())
}

func (n *fakeNode) DiscardVolume(_ context.Context, r *internalv1.DiscardVolumeRequest) (*internalv1.DiscardVolumeResponse, error) {
	var pv corev1.PersistentVolume
	err := api.FromAny(r.GetVolume(), &pv)
	return &internalv1.DiscardVolumeResponse{}, cmp.Or(err, n.bed.log("discard "+pv.Name, "discard "+pv.Name))
}

// all returns the responses of a call.
func all[Response any](stream grpc.ServerStreamingClient[Response], err error) (responses []*Response, _ error) {
	for err == nil {
		var r *Response
		if r, err = stream.Recv(); err == nil {
			responses = append(responses, r)
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return responses, err
}

func (b *bed) move(node string, evict bool) error {
	_, err := all(b.MoveVolume(b.t.Context(), &wherryv1.MoveVolumeRequest{Namespace: "default", Claim: "data", Node: node, Evict: evict}))
	return err
}

// wantRefusal is wantError, and checks that an error has a code that says what is wrong.
func wantRefusal(t *testing.T, err error, words string) {
	t.Helper()
	wantError(t, err, words)
	if errors.Is(err, apierr.ErrInternal) {
		t.Errorf("%v is an internal error", err)
	}
}

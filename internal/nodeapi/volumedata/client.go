package volumedata

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/anypb"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// stallTimeout limits the wait for the next data of a volume, so that a silent node does not hold up other copies.
const stallTimeout = 2 * time.Minute

// Client is how the control plane reaches the data of the volumes on one node. Its errors name the node, and
// are of kind NotFound only if the node lacks the volume or the snapshot.
type Client struct {
	Name string
	Node internalv1.NodeClient
}

// Read returns a volume's data, and how they are kept consistent. Pods that use the volume may be paused for
// up to pause; if pods use it and pause is 0, Read returns an error of kind Conflict. Only io.EOF means that
// the data are complete.
func (c Client) Read(ctx context.Context, volume string, pause time.Duration) (io.ReadCloser, string, error) {
	return c.read(ctx, "volume "+volume, &internalv1.ReadVolumeRequest{Name: volume, PauseNanos: int64(pause)})
}

// read implements Read and ReadSnapshot. what names the data in errors.
func (c Client) read(ctx context.Context, what string, r *internalv1.ReadVolumeRequest) (io.ReadCloser, string, error) {
	ctx, cancel := context.WithCancel(ctx)
	stream, err := c.Node.ReadVolume(ctx, r)
	var first *internalv1.ReadVolumeResponse
	if err == nil {
		first, err = stream.Recv()
	}
	if err != nil {
		cancel()
		return nil, "", c.failed(err)
	}
	return c.download(what, bytestream.Payloads(stream.Recv), cancel), first.GetConsistency(), nil
}

// download returns a reader of the data that next receives. cancel ends the call.
func (c Client) download(what string, next func() ([]byte, error), cancel func()) io.ReadCloser {
	data := bytestream.NewReader(func() ([]byte, error) {
		stall := time.AfterFunc(stallTimeout, cancel)
		chunk, err := next()
		if !stall.Stop() {
			return nil, c.failed(apierr.Unavailable("no data of %s have arrived for %v", what, stallTimeout))
		}
		if errors.Is(err, io.EOF) {
			return nil, io.EOF
		}
		return chunk, apierr.Foreign(c.failed(err)) // the reader's caller may be asking about another node
	})
	return bytestream.ReadCloser{Reader: data, Cancel: cancel}
}

// Presence says whether a node has the data of a volume.
type Presence int

// The answers of Look.
const (
	Absent Presence = iota
	Present
	// Busy means that pods use the data, or that the node is reading or writing them.
	Busy
)

// Look asks whether the node has the data of a volume.
func (c Client) Look(ctx context.Context, volume string) (Presence, error) {
	data, _, err := c.read(ctx, "volume "+volume, &internalv1.ReadVolumeRequest{Name: volume, ValidateOnly: true})
	switch {
	case err == nil:
		return Present, data.Close()
	case errors.Is(err, apierr.ErrConflict):
		return Busy, nil
	default:
		return Absent, apierr.IgnoreNotFound(err)
	}
}

// Write creates a volume of the given size from data that Read returned. Existing data is replaced, and moved
// to the trash, only if the volume belongs to another node.
func (c Client) Write(ctx context.Context, v *corev1.PersistentVolume, size int64, data io.Reader) error {
	volume, err := describe(v)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // unless the stream was closed, the node sees an error instead of the end of the data
	stream, err := c.Node.WriteVolume(ctx)
	if err != nil {
		return c.failed(err)
	}
	chunk := func(b []byte) *internalv1.WriteVolumeRequest { return &internalv1.WriteVolumeRequest{Data: b} }
	_, err = Upload(stream, &internalv1.WriteVolumeRequest{Volume: volume, SizeBytes: size}, chunk, data)
	return c.failed(err)
}

// Upload sends a first message, and then the data. It closes the stream only if the data are complete.
func Upload[Request, Response any](
	stream grpc.ClientStreamingClient[Request, Response], first *Request, chunk func([]byte) *Request, data io.Reader,
) (*Response, error) {
	err := stream.Send(first)
	if err == nil {
		send := func(b []byte) error { return stream.Send(chunk(b)) }
		_, err = io.Copy(bytestream.Writer(send), data)
	}
	switch {
	case err == nil:
		return stream.CloseAndRecv()
	case errors.Is(err, io.EOF): // the server has ended the call; never signal the end of incomplete data
		response := new(Response)
		return response, stream.RecvMsg(response)
	}
	return nil, err
}

// Import gives a volume the files of a tar archive. Existing data move to the trash when the import is complete.
// The node refuses the archive unless transfer is the ID of the import that the volume is waiting for.
// claim is the UID of the volume's claim, if that exists.
func (c Client) Import(ctx context.Context, volume string, claim types.UID, transfer string, archive io.Reader) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // as in Write
	stream, err := c.Node.ImportFiles(ctx)
	if err != nil {
		return c.failed(err)
	}
	first := &internalv1.ImportFilesRequest{Name: volume, ClaimUid: string(claim), Transfer: transfer}
	chunk := func(b []byte) *internalv1.ImportFilesRequest { return &internalv1.ImportFilesRequest{Data: b} }
	_, err = Upload(stream, first, chunk, archive)
	return c.failed(err)
}

// Export returns a volume's files as a tar archive. Pods that use the volume may be paused for up to pause.
// The node refuses a volume that is not bound to the claim with the UID. Only io.EOF means that the archive is complete.
func (c Client) Export(ctx context.Context, volume string, claim types.UID, pause time.Duration) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancel(ctx)
	stream, err := c.Node.ExportFiles(ctx, &internalv1.ExportFilesRequest{Name: volume, ClaimUid: string(claim), PauseNanos: int64(pause)})
	var first *internalv1.ExportFilesResponse
	if err == nil {
		first, err = stream.Recv() // the node may copy and check the volume first
	}
	if errors.Is(err, io.EOF) {
		err = apierr.Unavailable("it has sent an empty archive")
	}
	if err != nil {
		cancel()
		return nil, c.failed(err)
	}
	rest := c.download("volume "+volume, bytestream.Payloads(stream.Recv), cancel)
	return struct {
		io.Reader
		io.Closer
	}{io.MultiReader(bytes.NewReader(first.GetData()), rest), rest}, nil
}

// Purge removes the data of a deleted volume for good.
func (c Client) Purge(ctx context.Context, volume string) error {
	_, err := c.Node.PurgeVolume(ctx, &internalv1.PurgeVolumeRequest{Name: volume})
	return c.failed(err)
}

// Discard moves data to the trash that belong to no volume of the node. v describes them there.
func (c Client) Discard(ctx context.Context, v *corev1.PersistentVolume) error {
	volume, err := describe(v)
	if err != nil {
		return err
	}
	_, err = c.Node.DiscardVolume(ctx, &internalv1.DiscardVolumeRequest{Volume: volume})
	return c.failed(err)
}

// Deleted returns the volumes whose data can be restored: those in the trash, the oldest first, and then, without a
// deletionTimestamp, data that belong to no volume of the node. Volumes with invalid names are left out and reported in the error.
func (c Client) Deleted(ctx context.Context) ([]corev1.PersistentVolume, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stream, err := c.Node.ListDeletedVolumes(ctx, &internalv1.ListDeletedVolumesRequest{})
	if err != nil {
		return nil, c.failed(err)
	}
	var list []corev1.PersistentVolume
	for size := 0; size <= maxAnswer && len(list) <= maxDeleted; {
		m, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return validOnly(c.Name, list)
		}
		if err != nil {
			return nil, c.failed(err)
		}
		var v corev1.PersistentVolume
		if err := api.FromAny(m.GetVolume(), &v); err != nil {
			return nil, c.failed(err)
		}
		list = append(list, v)
		size += len(m.GetVolume().GetValue())
	}
	return nil, fmt.Errorf("node %s: its list of deleted volumes is too long", c.Name)
}

// maxDeleted limits the deleted volumes of a node.
const maxDeleted = 50_000

// Undelete restores the data of a deleted volume.
func (c Client) Undelete(ctx context.Context, volume string) error {
	_, err := c.Node.UndeleteVolume(ctx, &internalv1.UndeleteVolumeRequest{Name: volume})
	return c.failed(err)
}

// describe returns what a node gets to know of a volume: its name, its spec, and whether it is being cloned.
func describe(v *corev1.PersistentVolume) (*anypb.Any, error) {
	about := &corev1.PersistentVolume{ObjectMeta: metav1.ObjectMeta{Name: v.Name}, Spec: v.Spec}
	if metav1.HasAnnotation(v.ObjectMeta, claims.Disposable) {
		metav1.SetMetaDataAnnotation(&about.ObjectMeta, claims.Disposable, "true")
	}
	if t := claims.TransferOf(v); t.Kind == claims.Clone && t.Active() {
		metav1.SetMetaDataAnnotation(&about.ObjectMeta, claims.TransferAnnotation, v.Annotations[claims.TransferAnnotation])
	}
	return api.ToAny(about)
}

// failed adds the node's name to an error. It returns nil for nil.
func (c Client) failed(err error) error {
	if err == nil {
		return nil
	}
	if missesSomethingElse(apierr.StatusOf(err)) {
		err = apierr.Foreign(err)
	}
	return fmt.Errorf("node %s: %w", c.Name, err)
}

package controllers_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/bytestream"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// disks are the volumes' data on the nodes, by node and volume.
type disks struct {
	mu   sync.Mutex
	data map[string]string
	// broken makes writes fail after the data have arrived.
	broken bool
	// gone is a node that does not respond.
	gone string
	// clients reach the nodes, by name.
	clients map[string]internalv1.NodeClient
}

func newDisks(t *testing.T, nodes ...string) *disks {
	d := &disks{data: map[string]string{}, clients: map[string]internalv1.NodeClient{}}
	for _, name := range nodes {
		conn := testkit.GRPC(t, func(s *grpc.Server) { internalv1.RegisterNodeServer(s, nodeDisk{disks: d, node: name}) })
		d.clients[name] = internalv1.NewNodeClient(conn)
	}
	return d
}

// Client implements volumetransfer.Nodes.
func (d *disks) Client(node string) internalv1.NodeClient { return d.clients[node] }

// nodeDisk serves the volumes of one node.
type nodeDisk struct {
	internalv1.UnimplementedNodeServer
	*disks
	node string
}

// access calls use with the key of a volume's data, under the lock.
func (n nodeDisk) access(volume string, use func(key string) error) error {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.node == n.gone {
		return apierr.Unavailable("node %s is not connected", n.node)
	}
	return use(n.node + "/volumes/" + volume)
}

func (n nodeDisk) ReadVolume(r *internalv1.ReadVolumeRequest, stream internalv1.Node_ReadVolumeServer) error {
	return n.access(r.GetName(), func(key string) error {
		text, ok := n.data[key]
		if !ok {
			return apierr.NotFound("persistentvolumes", r.GetName())
		}
		return errors.Join(stream.Send(&internalv1.ReadVolumeResponse{}), stream.Send(&internalv1.ReadVolumeResponse{Data: []byte(text)}))
	})
}

func (n nodeDisk) WriteVolume(stream internalv1.Node_WriteVolumeServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	var v corev1.PersistentVolume
	data, err := io.ReadAll(bytestream.NewReader(bytestream.Payloads(stream.Recv)))
	if err := errors.Join(err, api.FromAny(first.GetVolume(), &v)); err != nil {
		return err
	}
	return n.access(v.Name, func(key string) error {
		if n.broken {
			return apierr.Unavailable("the disk is broken")
		}
		n.data[key] = string(data)
		return stream.SendAndClose(&internalv1.WriteVolumeResponse{})
	})
}

func (n nodeDisk) DiscardVolume(_ context.Context, r *internalv1.DiscardVolumeRequest) (*internalv1.DiscardVolumeResponse, error) {
	var v corev1.PersistentVolume
	if err := api.FromAny(r.GetVolume(), &v); err != nil {
		return nil, err
	}
	return &internalv1.DiscardVolumeResponse{}, n.access(v.Name, func(key string) error {
		delete(n.data, key)
		return nil
	})
}

func (d *disks) set(broken bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.broken = broken
}

func (d *disks) String() string {
	d.mu.Lock()
	defer d.mu.Unlock()
	return strings.Join(slices.Sorted(maps.Keys(d.data)), " ")
}

// TestVolumeMove moves a volume. The former node must keep the data until the new node has a complete copy,
// whatever fails.
func TestVolumeMove(t *testing.T) {
	testkit.Leaks(t)
	d := newDisks(t, "n1", "n2")
	c := newCluster(t, func(cfg *controllers.Config) { cfg.Nodes = d })
	c.node("n1")
	c.node("n2")
	name := "pvc-" + string(c.claim("data", "").UID)
	c.user("db", "data")
	c.phase("pods", "db", "Running")
	volume := func() *corev1.PersistentVolume { return must(get[*corev1.PersistentVolume](c, pvs, "", name)) }
	from := claims.LocalNode(volume())
	to := map[string]string{"n1": "n2", "n2": "n1"}[from]
	old, fresh := from+"/volumes/"+name, to+"/volumes/"+name
	d.mu.Lock()
	d.data[old] = "rows"
	d.mu.Unlock()
	move := func(to string) {
		t.Helper()
		testkit.RetryOnConflict(t, patience, func() error {
			_, err := c.admin.Update(t.Context(), must(claims.Begin(volume(), to, claims.Transfer{Kind: claims.Move})))
			return err
		})
	}
	settled := func(node, want string) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			v := volume()
			left := len(claims.CopiesOf(v)) > 0 || slices.Contains(v.Finalizers, claims.CopiesFinalizer)
			if claims.Home(v) != node || left || d.String() != want {
				return fmt.Errorf("the volume is on %s, with the annotations %v; data are at %s", claims.Home(v), v.Annotations, d)
			}
			return nil
		})
	}

	move(to)
	time.Sleep(300 * time.Millisecond) // enough for a copy, which must not happen while the pod uses the volume
	if v := volume(); claims.MovingFrom(v) != from || d.String() != old {
		t.Errorf("a volume in use was moved: %v, %s", v.Annotations, d)
	}
	d.set(true)
	c.delete("pods", "default", "db")
	c.event(name, "VolumeMoveFailed", "node "+to)
	move(from) // cancels the move
	settled(from, old)
	testkit.RetryOnConflict(t, patience, func() error {
		n := must(get[*corev1.Node](c, "nodes", "", from)).DeepCopy()
		n.Spec.Unschedulable = true
		_, err := c.admin.Update(t.Context(), n)
		return err
	})
	c.user("late", "data")
	c.event("late", "FailedScheduling", "")
	move(to) // where the pod can run
	c.event(name, "VolumeMoveFailed", "node "+to)
	d.set(false)
	settled(to, fresh)
	c.phase("pods", "late", "Running")
	c.delete("pods", "default", "late")

	// A control plane that was restored from a backup considers the only copy obsolete.
	put := func(at string) {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.data = map[string]string{at: "rows"}
	}
	put(old)
	testkit.RetryOnConflict(t, patience, func() error {
		v := volume().DeepCopy()
		v.Annotations[claims.HasData], v.Annotations[claims.Copies] = "true", from+","+to
		_, err := c.admin.Update(t.Context(), v)
		return err
	})
	c.event(name, "VolumeDataMissing", "node "+to)
	if got := d.String(); got != old {
		t.Errorf("data are at %q, want %q", got, old)
	}
	put(fresh)
	settled(to, fresh)
	// If the control plane records the wrong node, the volume can be moved to the node with the data.
	put(old)
	move(from)
	c.event(name, "VolumeDataFound", "node "+to)
	settled(from, old)
	move(to)
	settled(to, fresh)
	// The recorded node may have been removed.
	put(old)
	d.mu.Lock()
	d.gone = to
	d.mu.Unlock()
	c.delete("nodes", "", to)
	move(from)
	settled(from, old)
	d.mu.Lock()
	d.gone = ""
	d.mu.Unlock()
	c.node(to)
	move(to)
	settled(to, fresh)

	// A volume that is deleted during a move stays on its former node, and its node removes the data.
	d.set(true)
	move(from)
	c.delete(pvcs, "default", "data")
	testkit.Eventually(t, patience, func() error {
		if v := volume(); v.DeletionTimestamp == nil || claims.LocalNode(v) != to || len(claims.CopiesOf(v)) > 0 {
			return fmt.Errorf("%v %v", v.Annotations, v.DeletionTimestamp)
		}
		return nil
	})
	testkit.RetryOnConflict(t, patience, func() error {
		v := volume().DeepCopy()
		v.Spec.NodeAffinity = claims.OnHost("n3")
		if _, err := c.admin.Update(t.Context(), v); apierr.KindOf(err) != apierr.ErrInvalid {
			return fmt.Errorf("a node affinity without data: %w", err)
		}
		return nil
	})
	c.delete("nodes", "", to)
	c.gone(pvs, "", name)
}

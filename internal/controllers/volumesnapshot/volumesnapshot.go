// Package volumesnapshot serves the standard API for VolumeSnapshots of local volumes. It has the roles of both
// Kubernetes' snapshot controller, which binds snapshots to contents, and a CSI driver's sidecar, which takes and
// deletes the data of contents.
//
// A user may run Kubernetes' snapshot controller too, which acts on the snapshots of all drivers. So this package
// uses the same names, finalizers and statuses, each step may have been taken by the other controller already, and
// no object of another driver is written.
//
// Invariants: a content names the place of its data before a node is asked for them. Data are removed only for a
// deleted content with the policy Delete, and only if no transfer reads them and no other content names them. No
// snapshot is taken before its namespace's quotas have been charged.
package volumesnapshot

import (
	"context"
	"slices"
	"time"

	snapshotv1 "github.com/kubernetes-csi/external-snapshotter/client/v8/apis/volumesnapshot/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("volume-snapshot").
	Allow("create", "apiextensions.k8s.io", "customresourcedefinitions").
	Allow("create", snapshots.Group, "volumesnapshotclasses").
	Allow("create update delete", snapshots.Group, "volumesnapshotcontents").
	Allow("update", snapshots.Group, "volumesnapshots volumesnapshots/status volumesnapshotcontents/status").
	Allow("update", "", claimsResource).
	Events("volume-snapshot-controller")

const (
	claimsResource  = "persistentvolumeclaims"
	volumesResource = "persistentvolumes"
	nodesResource   = "nodes"
)

// The finalizers and annotations of Kubernetes' snapshot controller.
const (
	contentFinalizer = "snapshot.storage.kubernetes.io/volumesnapshotcontent-bound-protection"
	boundFinalizer   = "snapshot.storage.kubernetes.io/volumesnapshot-bound-protection"
	sourceFinalizer  = "snapshot.storage.kubernetes.io/volumesnapshot-as-source-protection"
	claimFinalizer   = "snapshot.storage.kubernetes.io/pvc-as-source-protection"
	beingDeleted     = "snapshot.storage.kubernetes.io/volumesnapshot-being-deleted"
	defaultClass     = "snapshot.storage.kubernetes.io/is-default-class"
)

const (
	// takeTimeout limits one attempt to take a snapshot, which may be a copy of the volume.
	takeTimeout = 24 * time.Hour
	// callTimeout limits the other calls to a node.
	callTimeout = 2 * time.Minute
	// pollInterval is how often a step that waits is looked at again, and retryInterval the longest pause after a
	// failure.
	pollInterval  = 2 * time.Second
	retryInterval = 15 * time.Second
	// contentWorkers is the number of contents that are taken or deleted at once.
	contentWorkers = 16
)

// Nodes connects to the nodes. dispatch.Server provides it.
type Nodes interface {
	Client(node string) internalv1.NodeClient
}

type controller struct {
	source   store.Reader
	write    reconcile.Writer
	events   reconcile.Recorder
	nodes    Nodes
	reported problems

	calls shares
}

// New returns the controllers for the definitions, the snapshots, their claims, the contents and the nodes.
func New(source store.Reader, w reconcile.Writer, events reconcile.Recorder, nodes Nodes) []reconcile.Controller {
	c := &controller{source: source, write: w, events: events, nodes: nodes}
	return []reconcile.Controller{
		{Name: Identity.Name + "-definitions", Reconcile: c.install, Inputs: definitionInputs()},
		{Name: Identity.Name, Reconcile: c.reconcileSnapshot, Inputs: snapshotInputs()},
		{Name: Identity.Name + "-claims", Reconcile: c.reconcileClaim, Inputs: claimInputs()},
		{
			Name:      Identity.Name + "-contents",
			Reconcile: c.reconcileContent,
			Inputs:    contentInputs(),
			Workers:   contentWorkers,
			Timeout:   takeTimeout,
		},
		{Name: Identity.Name + "-nodes", Reconcile: c.audit, Inputs: auditInputs(), Workers: 2, Timeout: 2 * callTimeout},
	}
}

func (c *controller) disk(node string) volumedata.Client {
	return volumedata.Client{Name: node, Node: c.nodes.Client(node)}
}

// edit changes the version of an object that s has. It keeps the fields that a user's newer definitions add.
func (c *controller) edit(ctx context.Context, s *store.Snapshot, key api.Key, change func(*api.Dynamic)) (api.Object, error) {
	old, err := store.Get[*api.Dynamic](s, key)
	if err != nil {
		return nil, err
	}
	next := old.DeepCopyObject().(*api.Dynamic)
	change(next)
	return c.write.Update(ctx, next)
}

func (c *controller) editSnapshot(ctx context.Context, s *store.Snapshot, snap *snapshots.Snapshot, change func(*api.Dynamic)) error {
	_, err := c.edit(ctx, s, snapshots.Key(snap.Namespace, snap.Name), change)
	return apierr.IgnoreNotFound(err)
}

func (c *controller) editContent(ctx context.Context, s *store.Snapshot, content *snapshots.Content, change func(*api.Dynamic)) error {
	_, err := c.edit(ctx, s, snapshots.ContentKey(content.Name), change)
	return apierr.IgnoreNotFound(err)
}

// deleteContent deletes a content, unless it has changed: its policy may be Retain by now.
func (c *controller) deleteContent(ctx context.Context, content *snapshots.Content) error {
	unchanged := &metav1.Preconditions{UID: &content.UID, ResourceVersion: &content.ResourceVersion}
	return apierr.IgnoreNotFound(c.write.Delete(ctx, snapshots.ContentKey(content.Name), metav1.DeleteOptions{Preconditions: unchanged}))
}

// specOf returns the spec of an object, for changes.
func specOf(obj *api.Dynamic) map[string]any {
	spec, _ := obj.Content["spec"].(map[string]any) // the definitions require it
	return spec
}

func addFinalizers(obj metav1.Object, names ...string) {
	for _, name := range names {
		if !slices.Contains(obj.GetFinalizers(), name) {
			obj.SetFinalizers(append(obj.GetFinalizers(), name))
		}
	}
}

func removeFinalizers(obj metav1.Object, names ...string) {
	obj.SetFinalizers(slices.DeleteFunc(obj.GetFinalizers(), func(name string) bool { return slices.Contains(names, name) }))
}

func deletesData(content *snapshots.Content) bool {
	return content.Spec.DeletionPolicy == snapshotv1.VolumeSnapshotContentDelete
}

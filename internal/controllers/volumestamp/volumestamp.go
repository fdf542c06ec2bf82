// Package volumestamp signs the descriptions of local volumes, and uses them to find each claim's newest data after the state was
// restored or taken over.
//
// Invariants: a volume gets a stamp only while it is bound and no transfer is active, so half-written data never look newest. A
// held volume keeps its stamp until its data are settled. Nothing here removes data: a claim gets other data by an undelete.
package volumestamp

import (
	"context"
	"reflect"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// Identity declares the controller's name, user, Event source and rights. A transfer needs the rights for what it asks.
var Identity = reconcile.NewIdentity("volume-stamp").
	Allow("create update", "", volumesResource).
	Allow("create update delete", "", claimsResource).
	Allow("create", "", "pods/eviction nodes/proxy").
	Events("volume-stamp-controller")

const (
	volumesResource = "persistentvolumes"
	claimsResource  = "persistentvolumeclaims"
)

type volume = corev1.PersistentVolume

// Nodes connects to the nodes. dispatch.Server provides it.
type Nodes interface {
	Client(node string) internalv1.NodeClient
}

// Lineage returns what a state knows about its past.
type Lineage func(*store.Snapshot) (points.Lineage, error)

// New returns the controller that signs, and the controller that searches.
func New(w reconcile.Writer, events reconcile.Recorder, nodes Nodes, lineage Lineage) []reconcile.Controller {
	sign := signer{write: w, lineage: lineage}
	search := &searcher{write: w, events: events, nodes: nodes, lineage: lineage, began: time.Now()}
	return []reconcile.Controller{
		{
			Name:      Identity.Name,
			Reconcile: sign.reconcile,
			Inputs: []reconcile.Input{
				{Resource: volumesResource},
				{Resource: claimsResource, Keys: claimChanged},
				{Resource: "pods", Keys: podChanged},
			},
		},
		{
			Name:      "volume-search",
			Reconcile: search.reconcile,
			Timeout:   searchTimeout,
			Inputs: []reconcile.Input{
				{Resource: volumesResource, Keys: search.holdChanged},
				{Resource: "nodes", Keys: search.nodeChanged},
			},
		},
	}
}

// claimChanged returns the volume of a claim.
func claimChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	return volumeOf(s, e.Key().Namespace, e.Key().Name)
}

// volumeOf returns the key of the volume that is bound to a claim, if there is such a volume.
func volumeOf(s *store.Snapshot, namespace, name string) []reconcile.Key {
	if claim := findClaim(s, namespace, name); claim != nil {
		if v := claims.VolumeIn(claim, func(name string) *volume { return findVolume(s, name) }); v != nil {
			return []reconcile.Key{{Name: v.Name}}
		}
	}
	return nil
}

// podChanged returns the volumes of a pod that is, or was, on a node.
func podChanged(e store.Event, s *store.Snapshot) []reconcile.Key {
	onNode := func(r *api.Record) bool { return r != nil && r.Index.Fields.Get("spec.nodeName") != "" }
	if !onNode(e.Old) && !onNode(e.New) {
		return nil
	}
	r := e.New
	if r == nil {
		r = e.Old
	}
	pod, err := store.Decode[*corev1.Pod](s, r)
	if err != nil {
		return nil
	}
	var keys []reconcile.Key
	for _, use := range claims.OfPod(pod) {
		keys = append(keys, volumeOf(s, pod.Namespace, use.Claim)...)
	}
	return keys
}

func findVolume(s *store.Snapshot, name string) *volume {
	v, _ := s.Lookup(api.Key{Resource: volumesResource, Name: name}).(*volume)
	return v
}

func findClaim(s *store.Snapshot, namespace, name string) *corev1.PersistentVolumeClaim {
	claim, _ := s.Lookup(api.Key{Resource: claimsResource, Namespace: namespace, Name: name}).(*corev1.PersistentVolumeClaim)
	return claim
}

func claimOf(s *store.Snapshot, v *volume) *corev1.PersistentVolumeClaim {
	return claims.ClaimOf(v, func(namespace, name string) *corev1.PersistentVolumeClaim { return findClaim(s, namespace, name) })
}

// owner returns the claim whose data a local volume keeps, and its namespace. Both are nil if there is no claim, or if it ends with
// its pod.
func owner(s *store.Snapshot, v *volume) (*corev1.PersistentVolumeClaim, api.Object) {
	claim := claimOf(s, v)
	if claim == nil || claims.Handle(v) != v.Name || claims.ForPod(claim) {
		return nil, nil
	}
	namespace := s.Lookup(api.Key{Resource: "namespaces", Name: claim.Namespace})
	if namespace == nil {
		return nil, nil
	}
	return claim, namespace
}

// signer keeps the stamps of volumes current.
type signer struct {
	write   reconcile.Writer
	lineage Lineage
}

func (c signer) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	v := findVolume(s, key.Name)
	if v == nil || claims.TransferOf(v).Active() || claims.HoldOf(v).Unsettled() {
		return 0, nil
	}
	claim, namespace := owner(s, v)
	if claim == nil {
		return 0, nil
	}
	lineage, err := c.lineage(s)
	if err != nil || len(lineage.Key) == 0 {
		return 0, err
	}
	o := observation{lineage: lineage, revision: s.Revision(), namespace: namespace.GetUID(), claim: claim, pods: usersOf(s, v)}
	next := signed(v, o)
	if reflect.DeepEqual(next.Annotations, v.Annotations) {
		return 0, nil
	}
	_, err = c.write.Update(ctx, next)
	return 0, apierr.IgnoreNotFound(err)
}

// usersOf returns the unfinished pods on the volume's node that use the volume.
func usersOf(s *store.Snapshot, v *volume) []*corev1.Pod {
	if claims.Fenced(v) { // they are only waiting, and may be of another version than the data
		return nil
	}
	var pods []*corev1.Pod
	for r := range s.ByField("pods", "spec.nodeName", claims.Home(v)) {
		if r.Namespace != v.Spec.ClaimRef.Namespace {
			continue
		}
		if pod, err := store.Decode[*corev1.Pod](s, r); err == nil && !podstate.Done(pod) && claims.Uses(pod, v) {
			pods = append(pods, pod)
		}
	}
	return pods
}

// observation is what a stamp depends on, besides its volume.
type observation struct {
	lineage   points.Lineage
	revision  uint64
	namespace types.UID
	claim     *corev1.PersistentVolumeClaim
	pods      []*corev1.Pod
}

// signed returns a copy of a settled volume with a current stamp and template, and without a hold that is no longer needed.
func signed(v *volume, o observation) *volume {
	ref := v.Spec.ClaimRef
	next := v.DeepCopy()
	admitted := slices.DeleteFunc(slices.Clone(o.pods), func(pod *corev1.Pod) bool { return len(claims.NewerImages(v, pod)) > 0 })
	if isAnswered(v) {
		next = claims.WithHold(v, claims.Hold{})
		admitted = o.pods
	}
	var running []string
	for _, pod := range admitted {
		running = append(running, claims.ImagesOn(ref.Name, pod)...)
	}
	if hold := claims.HoldOf(next); len(admitted) == len(o.pods) {
		// The next pod of a container that does not run now may still be of the older version.
		hold.Images = claims.WithoutContainers(hold.Images, running)
		if len(hold.Images) == 0 {
			hold = claims.Hold{}
		}
		next = claims.WithHold(next, hold)
	}
	former, _ := claims.StampOf(o.lineage.Key, v)
	stamp := former
	stamp.Namespace = ref.Namespace
	stamp.NamespaceUID = o.namespace
	stamp.Claim = ref.Name
	stamp.ClaimUID = ref.UID
	stamp.Volume = v.Name
	stamp.Node = claims.Home(v)
	stamp.Replicated = claims.Replicated(v)
	if t := claims.TransferOf(v); claims.Chosen(v) && t.ID != former.Origin {
		stamp.Origin = t.ID
		stamp.Images = nil // they have run on other data
	}
	stamp.Images = claims.MergeImages(stamp.Images, running)
	if former.Line != o.lineage.Rewound {
		stamp.Line = o.lineage.Rewound
		stamp.Base = former.Generation
	}
	if stamp.Sign(o.lineage.Key) != v.Annotations[claims.StampAnnotation] {
		stamp.Generation = max(o.revision, o.lineage.Rewound, former.Generation+1)
	}
	// The claim's description says nothing about the data, so it begins no generation.
	next = claims.WithTemplate(next, o.claim)
	stamp.Class = claims.ClassOf(o.claim)
	stamp.MaxBytes = max(claims.Bytes(v.Spec.Capacity.Storage()), claims.Bytes(o.claim.Spec.Resources.Requests.Storage()))
	stamp.Template = claims.TemplateDigest(next)
	metav1.SetMetaDataAnnotation(&next.ObjectMeta, claims.StampAnnotation, stamp.Sign(o.lineage.Key))
	return next
}

// isAnswered reports whether a person has given a held volume other data.
func isAnswered(v *volume) bool {
	t := claims.TransferOf(v)
	return claims.Chosen(v) && t.State == claims.Done && t.ID != claims.HoldOf(v).Transfer
}

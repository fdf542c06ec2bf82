package updatepoints

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

const (
	// makeTimeout limits the making of a point, and stopTimeout the wait for the end of the stopped services.
	makeTimeout = 6 * time.Hour
	stopTimeout = 15 * time.Minute
	// patience is how long the definitions may be missing, or a snapshot may have a problem that the cluster retries.
	patience = 2 * time.Minute
	// keepPoints is how many points of a service stay. Each may take as much space as the data.
	keepPoints = 3
	// maxAnswer limits a node's text, in bytes.
	maxAnswer = 500
)

// Nodes connects to the nodes. dispatch.Server provides it.
type Nodes interface {
	ClientFor(node, namespace string) internalv1.NodeClient
}

// Maker makes points, with the rights of API.
type Maker struct {
	Store   store.Store
	Nodes   Nodes
	API     transfers.Objects
	Lineage func(*store.Snapshot) (points.Lineage, error)
}

func (m Maker) snapshot(ctx context.Context) (*store.Snapshot, error) {
	return m.Store.Snapshot(ctx, store.At{Level: store.Linearizable})
}

// Make makes the point of a plan whose Stops have been told to stop, and returns its ID. It displaces old points of the same services,
// except for the point keep.
func (m Maker) Make(ctx context.Context, plan *Plan, keep string) (id string, err error) {
	ctx, cancel := context.WithTimeout(ctx, makeTimeout)
	defer cancel()
	if err := m.await(ctx, stopTimeout, plan.checkStopped); err != nil {
		return "", err
	}
	p := point{ID: restorerecord.NewID(), Time: time.Now(), Updated: plan.Updated, Claims: plan.claims, Directories: plan.directories}
	if err := m.discard(ctx, plan.namespace, func(l *Log, old point) bool { return old.ID != keep && l.displaces(p, old) }); err != nil {
		return "", err
	}
	err = change(ctx, m.Store, plan.namespace, func(snap *store.Snapshot, l *Log) ([]store.Change, error) {
		l.Points = append(l.Points, p)
		return puts(snap, p.ID, plan.objects())
	})
	if err != nil {
		return "", err
	}
	if err := m.fill(ctx, plan, p); err != nil {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), transfers.NodeTimeout)
		defer cancel()
		return "", errors.Join(err, m.discard(ctx, plan.namespace, func(_ *Log, other point) bool { return other.ID == p.ID }))
	}
	return p.ID, nil
}

// displaces reports whether an old point makes room for the next: it was never completed, or each of its services has enough later points.
func (l *Log) displaces(next, old point) bool {
	later := append(filter.Slice(l.Points, func(p point) bool { return p.Complete && p.Time.After(old.Time) }), next)
	return !old.Complete || !slices.ContainsFunc(old.Updated, func(name string) bool {
		return len(filter.Slice(later, func(p point) bool { return slices.Contains(p.Updated, name) })) < keepPoints
	})
}

func (p *Plan) objects() (all []api.Object) {
	for _, s := range p.returning {
		if s.removed || p.mustStop(s) {
			all = append(all, savedobjects.Running(s.Object, s.description().Replicas))
		} else {
			all = append(all, s.Object)
		}
		all = append(all, s.support...)
	}
	return all
}

// pending is the error of a check that may succeed later.
type pending struct{ error }

// checkStopped returns an error unless the plan's Stops neither run nor want to.
func (p *Plan) checkStopped(snap *store.Snapshot) error {
	pods, err := store.List[*corev1.Pod](snap, "pods", p.namespace)
	if err != nil {
		return err
	}
	for _, planned := range p.Stops {
		kind, _ := snap.Codec().Kinds().Of(planned)
		now := snap.Lookup(kind.Key(p.namespace, planned.GetName()))
		if now == nil || savedobjects.Replicas(now) > 0 && !savedobjects.IsServiceJob(now) {
			return fmt.Errorf("service %s was started or removed meanwhile", planned.GetName())
		}
		runs := func(pod *corev1.Pod) bool {
			_, name := podstate.Workload(pod)
			return name == planned.GetName() && !podstate.Done(pod)
		}
		if savedobjects.Replicas(now) > 0 || slices.ContainsFunc(pods, runs) { // a Job's status follows the end of its pod
			return pending{fmt.Errorf("service %s has not stopped", planned.GetName())}
		}
	}
	return nil
}

// await repeats a check while its error is pending, up to a limit.
func (m Maker) await(ctx context.Context, limit time.Duration, check func(*store.Snapshot) error) error {
	for began := time.Now(); ; {
		snap, err := m.snapshot(ctx)
		if err != nil {
			return err
		}
		err = check(snap)
		if _, waits := errors.AsType[pending](err); !waits || time.Since(began) > limit || !wake.Sleep(ctx, transfers.FollowInterval) {
			return err
		}
	}
}

// fill copies the data, and completes the point.
func (m Maker) fill(ctx context.Context, plan *Plan, p point) error {
	for _, claim := range p.Claims {
		if err := m.takeSnapshot(ctx, plan.namespace, p, claim); err != nil {
			return fmt.Errorf("volume %s: %w", claim, err)
		}
	}
	for i, d := range p.Directories {
		stamp, err := m.stamp(ctx, plan, d, p.copyName(i))
		if err != nil {
			return err
		}
		request := &internalv1.CopyDirectoryRequest{Path: d.Path, Id: p.copyName(i), Stamp: stamp}
		if _, err := m.copyDirectory(ctx, plan.namespace, d.Node, request); err != nil {
			return err
		}
	}
	return change(ctx, m.Store, plan.namespace, func(snap *store.Snapshot, l *Log) ([]store.Change, error) {
		i := slices.IndexFunc(l.Points, func(other point) bool { return other.ID == p.ID })
		if i < 0 {
			return nil, errors.New("another update of the project has begun")
		}
		l.Points[i].Complete = true
		return nil, plan.checkStopped(snap)
	})
}

func (m Maker) takeSnapshot(ctx context.Context, namespace string, p point, claim string) error {
	if err := m.await(ctx, patience, func(snap *store.Snapshot) error { return m.define(ctx, snap, namespace, claim) }); err != nil {
		return err
	}
	wanted := snapshots.New(namespace, p.snapshotName(claim), claim)
	wanted.Annotations = map[string]string{
		rollback.SnapshotOf: snapshotPrefix + p.ID,
		rollback.Expires:    p.Time.Add(rollback.KeepSnapshots).UTC().Format(time.RFC3339),
	}
	if _, err := m.API.Create(ctx, snapshots.Object(wanted)); err != nil {
		return err
	}
	untroubled := time.Now()
	return m.await(ctx, makeTimeout, func(snap *store.Snapshot) error {
		s, err := snapshots.Get(snap, namespace, wanted.Name)
		switch {
		case err != nil || snapshots.Ready(s):
			return err
		case snapshots.Problem(s) == "":
			untroubled = time.Now()
		case time.Since(untroubled) > patience || gaveUp(snap, s):
			return errors.New(snapshots.Problem(s))
		}
		return pending{errors.New("its snapshot was not taken in time")}
	})
}

func gaveUp(snap *store.Snapshot, s *snapshots.Snapshot) bool {
	content, err := snapshots.GetContent(snap, snapshots.ContentName(s))
	return err == nil && snapshots.Failed(content)
}

// define asks the cluster for the definitions of snapshots, and is pending until they are served.
func (m Maker) define(ctx context.Context, snap *store.Snapshot, namespace, name string) error {
	if isServed(snap) {
		return nil
	}
	key := api.Key{Resource: "persistentvolumeclaims", Namespace: namespace, Name: name}
	claim, err := store.Get[*corev1.PersistentVolumeClaim](snap, key)
	if err == nil && claim.Annotations[snapshots.Wanted] != "true" {
		claim = claim.DeepCopy()
		metav1.SetMetaDataAnnotation(&claim.ObjectMeta, snapshots.Wanted, "true")
		_, err = m.API.Update(ctx, claim)
	}
	return pending{cmp.Or(err, errors.New("the cluster has no snapshots: "+snapshots.InstallAdvice))}
}

// stamp signs the description of a directory's copy.
func (m Maker) stamp(ctx context.Context, plan *Plan, d hostdirs.Directory, name string) (string, error) {
	snap, err := m.snapshot(ctx)
	if err != nil {
		return "", err
	}
	lineage, err := m.Lineage(snap)
	if err != nil {
		return "", err
	}
	stamp := claims.Stamp{Namespace: plan.namespace, NamespaceUID: plan.namespaceUID, Directory: d.Path, Volume: name, Node: d.Node}
	for _, s := range plan.returning {
		stamp.Images = claims.MergeImages(stamp.Images, hostdirs.ImagesOn(d.Path, &s.template().Spec))
	}
	return stamp.Sign(lineage.Key), nil
}

func (m Maker) copyDirectory(ctx context.Context, namespace, node string, r *internalv1.CopyDirectoryRequest) (obstacle string, _ error) {
	resp, err := m.Nodes.ClientFor(node, namespace).CopyDirectory(ctx, r)
	if err != nil {
		return "", fmt.Errorf("directory %s: %s", r.GetPath(), messages.ShortenBytes(err.Error(), maxAnswer))
	}
	return messages.ShortenBytes(resp.GetObstacle(), maxAnswer), nil
}

// discard removes the matching points, and lets their copies expire now.
func (m Maker) discard(ctx context.Context, namespace string, match func(*Log, point) bool) error {
	var dropped []point
	err := change(ctx, m.Store, namespace, func(snap *store.Snapshot, l *Log) (_ []store.Change, err error) {
		dropped, err = l.drop(snap, func(p point) bool { return match(l, p) })
		return nil, err
	})
	if err != nil {
		return err
	}
	for _, p := range dropped {
		for _, claim := range p.Claims {
			key := snapshots.Key(namespace, p.snapshotName(claim))
			err = errors.Join(err, m.await(ctx, patience, func(snap *store.Snapshot) error { return m.expireSnapshot(ctx, snap, key) }))
		}
		for i, d := range p.Directories {
			// If the node is away or somebody reads the copy, it expires at its own time, and `history` lists it until then.
			_, _ = m.Nodes.ClientFor(d.Node, namespace).ExpireDirectoryCopy(ctx, &internalv1.ExpireDirectoryCopyRequest{Id: p.copyName(i)})
		}
	}
	return err
}

// expireSnapshot leaves the deletion to the engine of rollbacks, which spares a snapshot that somebody has decided to keep.
func (m Maker) expireSnapshot(ctx context.Context, snap *store.Snapshot, key api.Key) error {
	stored, err := store.Get[*api.Dynamic](snap, key)
	if err == nil {
		next := stored.DeepCopyObject().(*api.Dynamic)
		metav1.SetMetaDataAnnotation(&next.ObjectMeta, rollback.Expires, time.Now().UTC().Format(time.RFC3339))
		_, err = m.API.Update(ctx, next)
	}
	if errors.Is(err, apierr.ErrConflict) {
		return pending{err}
	}
	return apierr.IgnoreNotFound(err)
}

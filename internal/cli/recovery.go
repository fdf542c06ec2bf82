package cli

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/duration"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// recoveryPoint is an earlier state of a claim's data that can be brought back: a deleted volume, or a backup.
// Messages call it a copy.
type recoveryPoint struct {
	// name is what --from takes: the name of the volume, or the ID of the backup.
	name  string
	time  time.Time
	bytes int64
	// deleted is nil for a backup, and series is empty for a deleted volume.
	deleted *deleted
	series  string
	// superseded is the suffix of data whose claim has lived on without them.
	superseded string
}

func pointOfDeleted(d *deleted, superseded string) recoveryPoint {
	c := recoveryPoint{name: d.Name, bytes: d.Spec.Capacity.Storage().Value(), deleted: d, superseded: superseded}
	if bytes, err := strconv.ParseInt(d.Annotations[claims.DataSize], 10, 64); err == nil {
		c.bytes = bytes
	}
	c.time = cmp.Or(d.DeletionTimestamp, d.Status.LastPhaseTransitionTime, &metav1.Time{}).Time
	return c
}

func pointOfBackup(series string, g *wherryv1.BackupGeneration) recoveryPoint {
	return recoveryPoint{name: g.GetId(), time: g.GetCreateTime().AsTime(), bytes: g.GetSizeBytes(), series: series}
}

// volume returns what tells the volume of a backup from the other volumes of its claim: the name of the
// series without its number. That ends with the volume's UID.
func (c recoveryPoint) volume() string { return c.series[:max(strings.LastIndex(c.series, "_"), 0)] }

// isOf reports whether c is a backup of a volume, which may be nil.
func (c recoveryPoint) isOf(pv *corev1.PersistentVolume) bool {
	return pv != nil && pv.UID != "" && strings.HasSuffix(c.volume(), "_"+string(pv.UID))
}

func (c recoveryPoint) age() string {
	if c.time.IsZero() {
		return "unknown"
	}
	return duration.HumanDuration(max(time.Since(c.time), 0))
}

// recoveryPoints has all recovery points of one claim's data.
type recoveryPoints struct {
	claim string
	// present is the volume that the claim has now, or nil.
	present *corev1.PersistentVolume
	// deleting means that the claim was deleted, but still has that volume.
	deleting bool
	// presentLost means that no node has the data of that volume. Only the restore of a namespace checks it.
	presentLost bool
	// all is sorted, the newest first.
	all []recoveryPoint
	// newestBackup is the backup that the cluster would restore, or nil.
	newestBackup *wherryv1.FindBackupResponse
	// unlisted are the nodes whose deleted volumes are unknown.
	unlisted []string
}

// ofDeletedClaims returns the data that claims with the name had when they were deleted.
func (c *recoveryPoints) ofDeletedClaims() []recoveryPoint {
	return slices.DeleteFunc(slices.Clone(c.all), func(d recoveryPoint) bool { return d.deleted == nil || d.superseded != "" })
}

// named returns the recovery point with a name.
func (c *recoveryPoints) named(name string) (recoveryPoint, bool) {
	i := slices.IndexFunc(c.all, func(d recoveryPoint) bool { return d.name == name })
	if i < 0 {
		return recoveryPoint{}, false
	}
	return c.all[i], true
}

// describe says where a recovery point is, and how it came about.
func (c *recoveryPoints) describe(d recoveryPoint) string {
	switch {
	case d.isOf(c.present):
		return "backup of the present volume"
	case d.deleted == nil:
		return "backup of a former volume, series " + d.series
	}
	place := "in the trash of node " + d.deleted.Node
	if d.deleted.Retained() {
		place = "retained on node " + d.deleted.Node
	}
	switch d.superseded {
	case claims.ReplacedSuffix:
		return "replaced by other data, " + place
	case claims.MovedSuffix:
		return "left behind by a move, " + place
	case claims.ReplicaSuffix:
		return "the copy of a former secondary, " + place
	default:
		return "deleted, " + place
	}
}

// print lists the recovery points.
func (c *recoveryPoints) print(out io.Writer) error {
	if len(c.all) == 0 {
		return nil
	}
	fmt.Fprintf(out, "copies of claim %s:\n", c.claim)
	w := newTable(out)
	printRow(w, "  COPY", "AGE", "SIZE", "WHAT")
	for _, d := range c.all {
		printRow(w, "  "+d.name, d.age(), size(d.bytes), c.describe(d))
	}
	return w.Flush()
}

// inventory has the recovery points of all claims of a namespace.
type inventory struct {
	deleted  []deleted
	unlisted []string
	series   []*wherryv1.BackupSeries
}

// takeInventory asks the nodes for the deleted volumes of the own namespace, and the cluster for the backups.
func (r *restorer) takeInventory(ctx context.Context) error {
	v := r.volumes
	late, err := v.awaitTrash(ctx)
	if err != nil {
		return err
	}
	gone, unlisted, err := v.deleted(ctx, v.namespace)
	if err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	list, err := r.backups.ListBackups(limited, &wherryv1.ListBackupsRequest{}, grpc.MaxCallRecvMsgSize(maxObjectMessage))
	if err != nil {
		if r.prefers == fromBackup || ctx.Err() != nil {
			return err
		}
		// The trash needs fewer rights than the backups, so an undelete continues without them.
		r.warn("the backups cannot be listed: " + err.Error())
	}
	r.inventory = inventory{
		deleted:  gone,
		unlisted: slices.Compact(slices.Sorted(slices.Values(append(unlisted, late...)))),
		series: slices.DeleteFunc(list.GetSeries(), func(s *wherryv1.BackupSeries) bool {
			return s.GetNamespace() != v.namespace
		}),
	}
	return nil
}

// recoverableClaims returns the names of the own namespace's claims that have deleted volumes or backups.
func (r *restorer) recoverableClaims(ctx context.Context) ([]string, error) {
	if err := r.takeInventory(ctx); err != nil {
		return nil, err
	}
	var names []string
	for i := range r.inventory.deleted {
		_, name := r.inventory.deleted[i].Claim()
		names = append(names, name)
	}
	for _, s := range r.inventory.series {
		if len(s.GetGenerations()) > 0 {
			names = append(names, s.GetClaim())
		}
	}
	return names, nil
}

// nodesWith returns the nodes that have a deleted volume with a name.
func nodesWith(all []deleted, name string) []string {
	var nodes []string
	for i := range all {
		if all[i].Name == name && !slices.Contains(nodes, all[i].Node) {
			nodes = append(nodes, all[i].Node)
		}
	}
	return nodes
}

// pointsOf returns the recovery points of a claim. present and newestBackup may be nil.
func (in inventory) pointsOf(
	claim string, present *corev1.PersistentVolume, newestBackup *wherryv1.FindBackupResponse,
) *recoveryPoints {
	c := &recoveryPoints{claim: claim, present: present, newestBackup: newestBackup, unlisted: in.unlisted}
	for i := range in.deleted {
		d := &in.deleted[i]
		_, name := d.Claim()
		suffix, related := strings.CutPrefix(name, claim)
		if !related || !slices.Contains([]string{"", claims.ReplacedSuffix, claims.MovedSuffix, claims.ReplicaSuffix}, suffix) {
			continue
		}
		next := pointOfDeleted(d, suffix)
		if backupID.MatchString(d.Name) || len(nodesWith(in.deleted, d.Name)) > 1 { // a node chooses its names
			next.name += "@" + d.Node
		}
		c.all = append(c.all, next)
	}
	for _, s := range in.series {
		if s.GetClaim() != claim {
			continue
		}
		for _, g := range slices.Backward(s.GetGenerations()) {
			c.all = append(c.all, pointOfBackup(s.GetName(), g))
		}
	}
	// The repository may have backups that a restored cluster has not recorded.
	if _, listed := c.named(newestBackup.GetGeneration().GetId()); newestBackup != nil && !listed {
		c.all = append(c.all, pointOfBackup(newestBackup.GetSeries(), newestBackup.GetGeneration()))
	}
	slices.SortStableFunc(c.all, func(a, b recoveryPoint) int { return b.time.Compare(a.time) })
	return c
}

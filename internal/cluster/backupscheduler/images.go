package backupscheduler

import (
	"context"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

const (
	// imagePollInterval is how often the images are read while a backup runs.
	imagePollInterval = time.Second
	// maxImageChanges limits the changes that are remembered for one series during one job.
	maxImageChanges = 32
)

// imageChange says that images have run on the data of a series since a time, at the earliest.
type imageChange struct {
	since  time.Time
	images []string
}

// imageHistory has the changes during a job by the name of their series, oldest first. A node may capture the data hours after the
// start of a job and hours before its end, so neither moment tells which version has written the data of the backup.
type imageHistory map[string][]imageChange

// add records the images of a series if they have changed. A full history loses the change before the new one.
func (h imageHistory) add(series string, change imageChange) {
	list := h[series]
	if len(list) > 0 && slices.Equal(list[len(list)-1].images, change.images) {
		return
	}
	h[series] = append(list[:min(len(list), maxImageChanges-1)], change)
}

// at returns the images that last ran on the data of a series at a time.
func (h imageHistory) at(series string, t time.Time) []string {
	for _, change := range slices.Backward(h[series]) {
		if !change.since.After(t) {
			return change.images
		}
	}
	return nil
}

// sendBackup runs a backup job on a node, and follows the images that run on the data of its entries in the meantime.
func sendBackup(ctx context.Context, v view, node string, j job.Job, entries []*backupcatalog.Entry) ([]job.Result, imageHistory) {
	history := imageHistory{}
	for _, e := range entries {
		history.add(e.Name, imageChange{images: imagesOn(v, v.snap, e, nil)})
	}
	done := make(chan []job.Result, 1)
	go func() { done <- v.send(ctx, node, j) }()
	ticker := time.NewTicker(imagePollInterval)
	defer ticker.Stop()
	lastPoll := v.now
	for {
		var results []job.Result
		finished := false
		select {
		case results = <-done:
			finished = true
		case <-ticker.C:
		}
		now := v.clock()
		if snap, err := v.Store.Snapshot(ctx, store.At{Level: store.Any}); err == nil { // otherwise the next poll sees the change
			for _, e := range entries {
				history.add(e.Name, imageChange{since: lastPoll, images: imagesOn(v, snap, e, history.at(e.Name, now))})
			}
			lastPoll = now
		}
		if finished {
			return results, history
		}
	}
}

// imagesOn returns the images that last ran on the data of a series. former has the images that are known from an earlier snapshot.
func imagesOn(v view, snap *store.Snapshot, e *backupcatalog.Entry, former []string) []string {
	if d := e.Directory; d != nil {
		pods := backupcatalog.Named(snap, d.Namespace)[backupcatalog.HostPath{Namespace: d.Namespace, Path: d.Path}]
		pods = filter.Slice(pods, func(pod *corev1.Pod) bool { return pod.Spec.NodeName == e.Node })
		return claims.MergeImages(former, hostdirs.ImagesOfPods(d.Path, pods))
	}
	volume, _ := snap.Lookup(api.Key{Resource: "persistentvolumes", Name: e.Volume.Name}).(*corev1.PersistentVolume)
	if volume == nil || volume.UID != e.Volume.UID {
		return former
	}
	stamp := stampOf(v, volume)
	// The leader renews a stamp shortly after a transfer, so the entry's stamp may not name the entry's transfer yet.
	hasSameData := stamp.Origin == stampOf(v, e.Volume).Origin || stamp.Origin == claims.TransferOf(e.Volume).ID
	if !hasSameData { // the node has either read the former data, or refused the backup
		return former
	}
	return stamp.Images
}

// stampOf returns the stamp of a volume, or the zero stamp if it has no valid stamp.
func stampOf(v view, volume *corev1.PersistentVolume) claims.Stamp {
	lineage, _ := v.Lineage(v.snap) // without the key, a backup only lacks its images
	stamp, _ := claims.StampOf(lineage.Key, volume)
	return stamp
}

package problems

import (
	"fmt"
	"slices"

	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// missingDisk returns the finding of a pod that waits for a disk of its node, or nil. message is why the node cannot go on with the pod.
func (t troubledPod) missingDisk(message string) *Finding {
	disk, waits := messages.ParseMissingDisk(message)
	if !waits {
		return nil
	}
	node := t.pod.Spec.NodeName
	f := &Finding{
		Key:    t.key,
		Reason: "DiskNotMounted",
		Since:  t.stuckSince(),
		Cause:  fmt.Sprintf("it waits for the disk at %q, which is not mounted", disk.MountPoint),
		Advice: "If the disk is gone for good, " + disk.Removal() + " to start without its data. Otherwise connect it, and mount it",
	}
	switch point := remedy.Path(disk.MountPoint); {
	case !point.Valid(): // a node's text is not safe in a command
		f.Advice += " by its path. If fstab mounts it at boot, this works too"
		f.Remedy = remedy.On(node, "sudo mount -a")
	case disk.ByUnit:
		f.Remedy = remedy.On(node, "sudo systemctl start %s", point)
	default:
		f.Remedy = remedy.On(node, "sudo mount %s", point)
	}
	f.refine(f.Cause, nodeKey(node)) // the remedy names the node
	return f
}

// missingData returns the finding of a pod whose claim has no data on its node, or nil. A replaced disk has that effect, and so
// has a cancelled restore of a deleted claim. message is why the node cannot go on with the pod.
func (t troubledPod) missingData(message string) *Finding {
	volume, missing := messages.ParseMissingData(message)
	uses := claims.OfPod(t.pod)
	i := slices.IndexFunc(uses, func(u claims.Use) bool { return u.Volume == volume })
	if !missing || i < 0 {
		return nil
	}
	return &Finding{
		Key:    t.key,
		Reason: "MissingData",
		Since:  t.stuckSince(),
		Cause:  fmt.Sprintf("its node has no data of claim %s", uses[i].Claim),
		Advice: "Check that the node has mounted the right disk for volumes. If it has, bring back the newest data",
		Remedy: undeleteClaim(t.search, claimKey(t.key.Namespace, uses[i].Claim)),
	}
}

package problems

import (
	"fmt"

	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/report/remedy"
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

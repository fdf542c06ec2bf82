package problems

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// heldFinding returns the finding of a claim whose volume is held after a restore of the state or a takeover, if that keeps pods waiting.
func heldFinding(s *search, key api.Key, v *corev1.PersistentVolume) *Finding {
	hold := claims.HoldOf(v)
	switch {
	case hold.Reason == "", claims.TransferOf(v).Active():
		return nil
	case hold.Reason == claims.OtherVersion:
		return otherVersionFinding(s, key, v)
	case hold.Reason == claims.Choosing:
		return choiceFinding(s, key, v, hold)
	case len(hold.Nodes) == 0:
		return nil // it counts as arriving
	}
	node := nodeKey(hold.Nodes[0])
	f := &Finding{
		Key:      key,
		Reason:   "ClaimAwaitsNode",
		Cause:    "the cluster's state was restored, and a node that does not answer may have its newest data",
		Advice:   "Start that node, and mount its disk. Only if it is lost for good, remove it",
		Remedy:   remedy.Local("wherry cluster nodes remove %s", remedy.Machine(node.Name)),
		Parent:   s.find(node, aspectWorking, aspectVolumes),
		Critical: true,
	}
	f.refine(f.Cause+": "+strings.Join(hold.Nodes, ", "), volumeKey(v.Name))
	return f
}

func choiceFinding(s *search, key api.Key, v *corev1.PersistentVolume, hold claims.Hold) *Finding {
	f := &Finding{
		Key:      key,
		Reason:   "ClaimAwaitsChoice",
		Cause:    "the cluster's state was restored, and an administrator must choose its data",
		Advice:   "`wherry history` shows all copies. To continue with the data that the claim has now",
		Remedy:   acceptData(v),
		Critical: true,
	}
	var copies []string
	for _, c := range hold.Choices {
		copies = append(copies, c.Volume+" on node "+c.Node)
	}
	detail := f.Cause + ": " + hold.Why
	if len(copies) > 0 {
		detail += " (" + strings.Join(copies, ", ") + ")"
	}
	f.refine(detail, volumeKey(v.Name))
	if len(hold.Choices) > 0 && !hold.Choices[0].Present {
		f.Advice = "`wherry history` shows all copies, and " + acceptData(v).Inline() + " keeps the claim as it is. To use the newest copy"
		f.Remedy = adoptChoice(s, key, hold.Choices[0])
	}
	return f
}

// otherVersionFinding returns the finding of a claim if one of its pods has other images than last ran on the data.
func otherVersionFinding(s *search, key api.Key, v *corev1.PersistentVolume) *Finding {
	for podKey, pod := range each[*corev1.Pod](s, pods, key.Namespace) {
		images := claims.NewerImages(v, pod)
		if len(images) == 0 || podstate.Done(pod) || pod.DeletionTimestamp != nil {
			continue
		}
		workload := s.origin(podKey)
		f := &Finding{
			Key:    key,
			Reason: "ClaimOfOtherVersion",
			Cause:  "the cluster's state was restored, and has another version of the application than last ran on its data",
			Advice: "`wherry history` shows the backups of the older version, and " + acceptData(v).Inline() +
				" lets it start on the newer data. Or return to the newer images, and delete any pod that still waits",
			Remedy:   s.changing(workload, editObject(workload)),
			Critical: true,
		}
		f.refine(fmt.Sprintf("%s: pod %s lacks %s", f.Cause, pod.Name, strings.Join(images, ", ")), podKey)
		f.Parent = delayOfNewerImages(s, workload, v, pod)
		return f
	}
	return nil
}

// delayOfNewerImages returns the finding of a delayed update that would give a waiting pod the images of its data, or nil.
func delayOfNewerImages(s *search, workload api.Key, v *corev1.PersistentVolume, pod *corev1.Pod) *Finding {
	w, ok := rollback.Of(s.lookup(workload))
	if !ok {
		return nil
	}
	r := rollback.RecordOf(w)
	next := pod.DeepCopy() // the template of a StatefulSet lacks the volumes of its claims
	next.Annotations = w.Template.Annotations
	next.Spec.InitContainers = w.Template.Spec.InitContainers
	next.Spec.Containers = w.Template.Spec.Containers
	if r.Delay == nil || len(claims.NewerImages(v, next)) > 0 {
		return nil
	}
	checkRecord(s, workload, w.Object)
	f := s.find(workload, aspectRollback)
	f.Critical = true
	f.Quiet = false
	return f
}

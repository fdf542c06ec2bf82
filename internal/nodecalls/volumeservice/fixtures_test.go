package volumeservice

import (
	"fmt"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/replicas"
)

// Keys of answers.
const (
	claimPath  = "persistentvolumeclaims/data"
	podPath    = "pods/db-0"
	volumePath = "persistentvolumes/pvc-b"
	dataPath   = "n1:pvc-b"
	trashPath  = "n1:trash"
)

func completeTransfer(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	for t := claims.TransferOf(pv); t.Active(); t = claims.TransferOf(pv) {
		if t.State == claims.Receiving || t.State == claims.Removing {
			break
		}
		pv = claims.Advance(pv)
	}
	return pv
}

func readyNode(name string, mebibytes int) *corev1.Node {
	ready := corev1.NodeCondition{Type: corev1.NodeReady, Status: corev1.ConditionTrue}
	return &corev1.Node{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{claims.LocalCapacity: fmt.Sprint(mebibytes << 20)}},
		Status:     corev1.NodeStatus{Conditions: []corev1.NodeCondition{ready}},
	}
}

// boundClaim returns the claim default/data, and its used volume pvc-b of 32 MiB on n1.
func boundClaim() (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume) {
	claim := &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{
			Namespace:   "default",
			Name:        "data",
			UID:         "old",
			Annotations: map[string]string{claims.BindCompleted: "yes"},
		},
		Spec: corev1.PersistentVolumeClaimSpec{
			VolumeName: "pvc-b",
			Resources: corev1.VolumeResourceRequirements{
				Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("32Mi")},
			},
		},
	}
	pv := claims.LocalVolume("pvc-b", claim, &storagev1.StorageClass{}, "n1")
	pv.UID = "volume"
	pv.Annotations[claims.HasData] = "true"
	return claim, pv
}

// withData has the claim of boundClaim, with its data on n1.
func withData() answers {
	claim, pv := boundClaim()
	return answers{claimPath: claim, volumePath: pv, dataPath: "data"}
}

// inUse has a pod on n1 that uses the claim.
func inUse(controlled bool) answers {
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
	pod := corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{
			Namespace:       "default",
			Name:            "db-0",
			OwnerReferences: []metav1.OwnerReference{{Controller: &controlled}},
		},
		Spec: corev1.PodSpec{NodeName: "n1", Volumes: []corev1.Volume{{Name: "data", VolumeSource: source}}},
	}
	return answers{
		podPath:  &pod,
		dataPath: apierr.Conflict("persistentvolumes", "pvc-b", nil),
	}
}

// during has the volume of boundClaim with an unfinished transfer.
func during(kind claims.TransferKind, node string) answers {
	_, pv := boundClaim()
	pv, _ = claims.Begin(pv, node, claims.Transfer{Kind: kind}) // nothing stands in its way
	return answers{volumePath: pv}
}

// forged has the volume of boundClaim, bound to a claim of another namespace.
func forged() answers {
	_, pv := boundClaim()
	pv.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "victim", Name: "data", UID: "victim"}
	return answers{volumePath: pv}
}

// withoutVolume has the claim of boundClaim without its volume. Under that volume's name, n1 has data of a
// namespace, as for trashed.
func withoutVolume(namespace string, ago time.Duration) answers {
	claim, _ := boundClaim()
	data := trashed("pvc-b", "other", ago)
	data.Spec.ClaimRef.Namespace = namespace
	cluster := trash(data)
	cluster[claimPath] = claim
	return cluster
}

// lostNode has a cluster from which n1 was removed.
func lostNode() answers {
	return answers{"nodes/n1": apierr.NotFound("nodes", "n1")}
}

// wantError checks that err has the words, or is nil if words is empty.
func wantError(t *testing.T, err error, words string) {
	t.Helper()
	if (err == nil) != (words == "") || err != nil && !strings.Contains(err.Error(), words) {
		t.Errorf("error %v, want %q", err, words)
	}
}

// trashed returns the volume of boundClaim under another name, deleted some time ago. With 0, it is retained.
func trashed(name, claim string, ago time.Duration) corev1.PersistentVolume {
	_, pv := boundClaim()
	pv.Name = name
	pv.UID = ""
	pv.Spec.ClaimRef.Name = claim
	if ago > 0 {
		pv.DeletionTimestamp = &metav1.Time{Time: time.Now().Add(-ago)}
	}
	return *pv
}

func trash(list ...corev1.PersistentVolume) answers {
	return answers{trashPath: list}
}

func releasedVolume() answers {
	_, pv := boundClaim()
	pv.Status.Phase = corev1.VolumeReleased
	pv.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
	return answers{volumePath: pv}
}

// replicaNodes has the nodes n1, n2 and n3, each described by a word: ok, down, full, cordoned, plain (without DRBD) or gone.
func replicaNodes(states string) answers {
	cluster := answers{}
	for i, state := range strings.Fields(states) {
		name := []string{"n1", "n2", "n3"}[i]
		node := readyNode(name, 100)
		node.Annotations[claims.ReplicaSupport] = claims.ReplicasSupported
		switch state {
		case "down":
			node.Status.Conditions = nil
		case "full":
			node.Annotations[claims.LocalCapacity] = "1048576"
		case "cordoned":
			node.Spec.Unschedulable = true
		case "plain":
			node.Annotations[claims.ReplicaSupport] = "install drbd-utils"
		case "gone":
			cluster["nodes/"+name] = apierr.NotFound("nodes", name)
			continue
		}
		cluster["nodes/"+name] = node
	}
	return cluster
}

// replicatedVolume returns the volume of boundClaim, in sync on n1 and n2 unless edits change that.
func replicatedVolume(edits ...func(*claims.Replication)) *corev1.PersistentVolume {
	_, pv := boundClaim()
	r := claims.Replication{
		ID:      "id",
		Record:  replicas.Record{Epoch: 7, Primary: "n1", Secondary: "n2", Secret: "s", InSync: true},
		Reports: map[string]claims.Report{"n1": {Promoted: true, Complete: true}, "n2": {Complete: true}},
	}
	for _, edit := range edits {
		edit(&r)
		pv = claims.WithReplication(pv, r)
	}
	return claims.WithReplication(pv, r)
}

func withReplicas(edits ...func(*claims.Replication)) answers {
	return answers{volumePath: replicatedVolume(edits...)}
}

func stale(r *claims.Replication) { r.InSync = false }

func unverified(r *claims.Replication) { r.Unverified = 100 }

func failedDisk(r *claims.Replication) { r.Failed = true }

func halfCopied(r *claims.Replication) {
	r.InSync = false
	r.Reports["n2"] = claims.Report{Syncing: true, Percent: 42}
}

// completeReplicas stands in for the controllers and the nodes of a replicated volume.
func completeReplicas(pv *corev1.PersistentVolume) *corev1.PersistentVolume {
	t := claims.TransferOf(pv)
	r, replicated := claims.ReplicationOf(pv)
	switch {
	case t.Kind == claims.Unreplicate:
		return claims.WithoutReplication(completeTransfer(pv))
	case !replicated && !t.Replicate:
		return completeTransfer(pv)
	case !replicated:
		r = claims.NewReplication(claims.Home(pv), "n2", 1)
		r.InSync = true
	case t.To != "":
		r.Record = r.OnlyOn(t.To)
	}
	r.Reports = map[string]claims.Report{r.Primary: {Promoted: true}}
	return claims.WithReplication(completeTransfer(pv), r)
}

// withLogs has a second claim of 32 MiB on a node, which the pod of inUse uses too.
func withLogs(pv *corev1.PersistentVolume, node string) answers {
	logs, _ := boundClaim()
	logs.Name = "logs"
	logs.Spec.VolumeName = "pvc-logs"
	pv.Name = "pvc-logs"
	pv.Spec.CSI.VolumeHandle = pv.Name
	pv.Spec.ClaimRef.Name = "logs"
	pv.Spec.NodeAffinity = claims.OnHost(node)
	pod := inUse(true)[podPath].(*corev1.Pod)
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "logs"}}
	pod.Spec.Volumes = append(pod.Spec.Volumes, corev1.Volume{Name: "logs", VolumeSource: source})
	return answers{"persistentvolumeclaims/logs": logs, "persistentvolumes/pvc-logs": pv, podPath: pod, node + ":pvc-logs": "data"}
}

func localLogs(node string) answers {
	_, pv := boundClaim()
	return withLogs(pv, node)
}

// onlyOnTrustedNodes gives the claim of boundClaim a class that allows no node of the bed.
func onlyOnTrustedNodes() answers {
	claim, _ := boundClaim()
	claim.Spec.StorageClassName = new("trusted")
	class := &storagev1.StorageClass{ObjectMeta: metav1.ObjectMeta{Name: "trusted"}, AllowedTopologies: []corev1.TopologySelectorTerm{{
		MatchLabelExpressions: []corev1.TopologySelectorLabelRequirement{{Key: "trusted", Values: []string{"yes"}}},
	}}}
	return answers{"persistentvolumeclaims/data": claim, "storageclasses/trusted": class}
}

// pinned has the pod of inUse, which may run only on n1.
func pinned() answers {
	cluster := inUse(true)
	cluster[podPath].(*corev1.Pod).Spec.NodeSelector = map[string]string{corev1.LabelHostname: "n1"}
	return cluster
}

// stopped replaces the pod of a cluster by a Deployment without pods.
func stopped(cluster answers) answers {
	d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Name: "db"}}
	d.Spec.Template.Spec = cluster[podPath].(*corev1.Pod).Spec
	cluster["deployments/db"] = d
	delete(cluster, podPath)
	delete(cluster, dataPath)
	return cluster
}

package history

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/restoreplan"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// planCase is a request after some events.
type planCase struct {
	name    string
	past    event
	request restoreplan.Request
	// want is the plan as outline has it, or refused, or asks. says is a part of the warnings, or of the error.
	want, says string
}

const (
	refused = "refused"
	asks    = "asks"
	// never precedes words that must not be said.
	never = "never: "
)

func claimTo(point string) restoreplan.Request {
	return restoreplan.Request{Namespace: "shop", Subject: keyOf(claimsResource, "data"), Point: point}
}

func namespaceTo(point string) restoreplan.Request {
	return restoreplan.Request{Namespace: "shop", Point: point}
}

// outline returns a plan in one line. A copy is the number of a backup, or the name of a volume.
func outline(p restorerecord.Plan) string {
	var parts []string
	for _, step := range p.Steps {
		var source string
		switch {
		case step.Directory != nil:
			source = strings.TrimLeft(step.Copy.ID, "0")
		case step.Request.Kind == claims.Restore:
			source = strings.TrimLeft(step.Request.Snapshot, "0")
		default:
			source = step.Target.Volume.Name
		}
		parts = append(parts, fmt.Sprintf("%s=%s@%s", step.Name(), source, step.Target.Node))
		if step.Target.Replaces {
			parts = append(parts, "replacing")
		}
		if step.Target.Replicate {
			parts = append(parts, "replicating")
		}
	}
	for _, pod := range p.Stops {
		parts = append(parts, "-"+pod)
	}
	for _, ref := range p.Create {
		parts = append(parts, strings.TrimSuffix("+"+ref.Key.Name+"="+ref.Volume, "="))
	}
	for _, ref := range p.Update {
		parts = append(parts, "~"+ref.Key.Name)
	}
	return strings.Join(parts, " ")
}

// checkPlans also checks that planning changes nothing, and that the API accepts the planned transfers.
func checkPlans(t *testing.T, cases []planCase) {
	for _, tt := range cases {
		runWithData(t, tt.name, func(b *bed) {
			b.live(tt.past)
			before := b.state().Revision()
			plan, err := b.server.plan(b.Context(), b.user, tt.request)
			b.wantRevision(before)
			got := outline(plan)
			if _, ambiguous := errors.AsType[*points.Ambiguity](err); ambiguous {
				got = asks
			} else if err != nil {
				got = refused
			}
			words, forbidden := strings.CutPrefix(tt.says, never)
			if said := fmt.Sprint(plan.Warnings, err); got != tt.want || strings.Contains(said, words) == forbidden {
				b.Fatalf("got %q, %s; want %q, and the words %q", got, said, tt.want, tt.says)
			}
			if plan.Namespace != nil {
				namespaceCreated(b)
			}
			ops := &transfers.Client{Objects: b.admin, Namespace: "shop"}
			for _, step := range plan.Steps {
				if step.Directory != nil {
					continue
				}
				_, err := ops.Submit(b.Context(), step.Target, step.Request)
				b.no(err)
			}
		})
	}
}

func (b *bed) wantRevision(want uint64) {
	b.Helper()
	if got := b.state().Revision(); got != want {
		b.Errorf("the revision has changed from %d to %d", want, got)
	}
}

func TestPlanForBackup(t *testing.T) {
	saved := backup("data")
	last := claimTo(points.LastBackup)
	onN2 := last
	onN2.Node = "n2"
	large := func(b *bed) { b.backups.Bytes = 2 << 30 }
	foreign := changed(func(v *corev1.PersistentVolume) {
		v.Spec.ClaimRef = &corev1.ObjectReference{Namespace: "victim", Name: "data"}
	})
	checkPlans(t, []planCase{
		{"over data", saved, last, "data=1@n1 replacing", ""},
		{"an older backup", all(saved, saved), claimTo("00000001"), "data=1@n1 replacing", ""},
		{"in use", all(saved, inUse(true)), last, "data=1@n1 replacing -db-0", ""},
		{"pods that wait for lost data stay", all(saved, inUse(false), wiped("v")), last, "data=1@n1", ""},
		{"a removed node", all(saved, removed("nodes", "n1")), last, "data=1@n2", ""},
		{"a deleted claim returns to its node", all(saved, purged("v")), last, "data=1@n1", ""},
		{"or to the given node", all(saved, purged("v")), onN2, "data=1@n2", ""},
		{"an unknown point", saved, claimTo("other"), refused, "`wherry -n shop history pvc/data`"},
		{"a bare pod", all(saved, inUse(false)), last, refused, "has no controller"},
		{"too small", all(large, saved), last, refused, "claim data has 1Gi"},
		{"a node that is only down", all(saved, down("n1")), last, refused, "cluster nodes remove n1"},
		{"another node than the data's", saved, onN2, refused, "leave out --node"},
		{"during a move", all(saved, during(claims.Move, "n2")), last, refused, "is being moved"},
		{"during an import", all(saved, during(claims.Import, "n1")), last, refused, "is being imported"},
		{"no trash", all(saved, annotated("n1", claims.NoTrash, "full")), last, refused, "would be lost"},
		{"the volume of another claim", all(saved, foreign), last, refused, "not bound to it"},
		{"retained data of another namespace", all(saved, removed(volumesResource, "v"), offered("v", "n1", "victim")), last,
			refused, "data of another namespace"},
	})
}

func TestSecondClaimIsNoPartOfTheApplication(t *testing.T) {
	runWithData(t, "no labels, and no pod stops", func(b *bed) {
		b.live(backup("data"), inUse(true))
		request := claimTo(points.LastBackup)
		request.As = "old"
		plan, err := b.server.plan(b.Context(), b.user, request)
		b.no(err)
		if target := plan.Steps[0].Target; outline(plan) != "old=1@n1" || target.Volume.Name == "v" || len(target.Claim.Labels) > 0 {
			b.Errorf("got %q with the target %+v, want a new volume and a claim without labels", outline(plan), target)
		}
	})
}

func TestPlanForVolumeThatHasMovedSince(t *testing.T) {
	runWithData(t, "its request is refused", func(b *bed) {
		b.live(backup("data"))
		plan, err := b.server.plan(b.Context(), b.user, claimTo(points.LastBackup))
		b.no(err)
		b.live(changed(func(v *corev1.PersistentVolume) { v.Spec.NodeAffinity = claims.OnHost("n2") }))
		ops := &transfers.Client{Objects: b.admin, Namespace: "shop"}
		_, err = ops.Submit(b.Context(), plan.Steps[0].Target, plan.Steps[0].Request)
		b.wantError(err, "has changed meanwhile")
	})
}

// slowRepository lets something happen while it looks for a backup.
type slowRepository struct {
	Repository
	meanwhile func()
}

func (r slowRepository) FindBackup(ctx context.Context, namespace, claim, id string) (backupcatalog.Found, error) {
	r.meanwhile()
	return r.Repository.FindBackup(ctx, namespace, claim, id)
}

// Another restore can bring the data back from the trash after the plan has found them missing.
func TestPlanWithoutAPointReplacesNoDataThatReturnMeanwhile(t *testing.T) {
	runWithData(t, "it is refused", func(b *bed) {
		b.live(backup("data"), wiped("v"))
		b.server.Repository = slowRepository{b.backups, func() { b.nodes["n1"].Volumes["v"] = 1 }}
		_, err := b.server.plan(b.Context(), b.user, claimTo(""))
		b.wantError(err, "claim data has data again")
	})
}

func TestPlanForDeletedVolume(t *testing.T) {
	deleted := trashed("v")
	recreated := all(deleted, bound("data", "w"))
	retained := copied("v", "n1", points.Volume, "")
	longID := strings.Repeat("a", 64)
	onBoth := all(offered("x", "n1", "other"), offered("x", "n2", "other"))
	limited := applied("limitranges", "metadata: {name: l}, spec: {limits: [{type: PersistentVolumeClaim, max: {storage: 1Mi}}]}")
	excluded := all(
		func(b *bed) {
			b.create(&storagev1.StorageClass{
				ObjectMeta: metav1.ObjectMeta{Name: "trusted"}, Provisioner: claims.LocalDriver,
				AllowedTopologies: []corev1.TopologySelectorTerm{{
					MatchLabelExpressions: []corev1.TopologySelectorLabelRequirement{{Key: "trusted", Values: []string{"yes"}}},
				}},
			})
		},
		edited(claimsResource, "data", func(c *corev1.PersistentVolumeClaim) { c.Spec.StorageClassName = new("trusted") }),
		copied("v", "n2", points.Volume, ""),
	)
	acceptsN2 := claimTo("v@n2")
	acceptsN2.Node = "n2"
	checkPlans(t, []planCase{
		{"the class keeps the node out", excluded, claimTo("v@n2"), refused, "--node n2"},
		{"a person accepts that node", excluded, acceptsN2, "data=v@n2", ""},
		{"the trash is newer than the backup", all(backup("data"), deleted), claimTo(""), "data=v@n1", ""},
		{"retained data", all(retained, purged("v")), claimTo(""), "data=v@n1", ""},
		{"a released volume", all(released, retained), claimTo(""), "data=v@n1", ""},
		{"a released volume without data", all(released, wiped("v")), claimTo("v"), refused, "are not available"},
		{"a restored state has the claim", all(copied("v", "n1", points.Trash, ""), wiped("v")), claimTo(""), "data=v@n1", ""},
		{"a restored state has forgotten a move", copied("v", "n2", points.Volume, ""), claimTo("v@n2"), "data=v@n2", ""},
		{"no room", all(deleted, room("n1", 1)), claimTo(""), "data=v@n1", "free space there"},
		{"the name is taken", recreated, claimTo(""), asks, "nothing is missing"},
		{"the new claim is replaced", all(recreated, inUse(true)), claimTo("v"), "data=v@n1 replacing -db-0", ""},
		{"the new claim has a bare pod", all(recreated, inUse(false)), claimTo("v"), refused, "has no controller"},
		{"no room for both", all(recreated, room("n1", 1500)), claimTo("v"), refused, "no room for both"},
		{"the claim could not be created again", all(recreated, limited), claimTo("v"), refused, "maximum storage"},
		{"the new data would be lost", all(recreated, annotated("n1", claims.NoTrash, "full")), claimTo("v"), refused, "would be lost"},
		{"deleted twice", all(recreated, trashed("w")), claimTo(""), asks, "several claims"},
		{"no data", purged("v"), claimTo(""), refused, "there is no restore point"},
		{"the node is down", all(deleted, down("n1")), claimTo(""), refused, "node n1 does not list"},
		{"the node is down, beside a backup", all(backup("data"), deleted, down("n1")), claimTo(""), asks, "node n1 may have"},
		{"the namespace is missing", all(deleted, namespaceLost), claimTo(""), refused, "`wherry create namespace shop`"},

		{"unsigned data", all(purged("v"), offered("x", "n2", "shop")), claimTo(""), asks, "only a node says"},
		{"data of another namespace", offered("x", "n1", "other"), claimTo("x"), "data=x@n1 replacing", "data of another claim"},
		{"that namespace is named", offered("x", "n1", "other"), claimTo("x@n1"), "data=x@n1 replacing", "belonged to namespace other"},
		{"two nodes have the name", onBoth, claimTo("x"), asks, "several nodes"},
		{"the chosen node", onBoth, claimTo("x@n2"), "data=x@n2 replacing", ""},
		{"a node without the data", offered("x", "n1", "other"), claimTo("x@n2"), refused, "no such restore point"},
		{"the name is in use", all(bound("logs", "x"), offered("x", "n2", "other")), claimTo("x"), refused, "the name x is in use"},
		{"a node takes the ID of a backup", all(backup("data"), offered("00000001", "n2", "shop")), claimTo("00000001"),
			"data=1@n1 replacing", ""},
		{"a node takes a long ID", offered(longID, "n2", "shop"), claimTo(longID), refused, "no such restore point"},
		{"a node takes an alias", all(backup("data"), offered(points.LastBackup, "n2", "shop")), claimTo(points.LastBackup),
			"data=1@n1 replacing", ""},
	})
}

func TestNodeCannotRewriteADeletedClaim(t *testing.T) {
	forged := newClaim("data")
	forged.Spec.StorageClassName = new("forged")
	forged.Annotations = map[string]string{claims.BackupSchedule: "never"}
	for _, tt := range []struct {
		name string
		lie  func(*corev1.PersistentVolume)
	}{
		{"another template", func(v *corev1.PersistentVolume) { *v = *claims.WithTemplate(v, forged) }},
		{"no template", func(v *corev1.PersistentVolume) { delete(v.Annotations, claims.TemplateAnnotation) }},
	} {
		runWithData(t, tt.name, func(b *bed) {
			was := b.volume("v").Spec
			b.live(trashed("v"))
			disk := b.nodes["n1"]
			described := disk.Deleted[0]
			described.Spec.StorageClassName = "forged"
			described.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("20Gi")}
			described.Annotations[claims.WasReplicated] = "true"
			tt.lie(described)
			// The genuine stamp of another claim passes for a snapshot of any name.
			other := claims.Stamp{Namespace: "shop", NamespaceUID: b.namespace, Claim: "cache", Node: "n1", Class: "forged", Template: "x"}
			snapshot := points.Report{Form: points.Snapshot, Handle: "v", Stamp: other.Sign([]byte(secret)), Time: time.Now()}
			disk.Copies = slices.Insert(disk.Copies, 0, volumedata.CopyProto(snapshot))

			plan, err := b.server.plan(b.Context(), b.user, claimTo(""))
			b.no(err)
			got := plan.Steps[0].Target
			if class := claims.ClassOf(got.Claim); class != was.StorageClassName || len(got.Claim.Annotations) > 0 {
				b.Errorf("got the class %q and the annotations %v, want %q and none", class, got.Claim.Annotations, was.StorageClassName)
			}
			if size := got.Volume.Spec.Capacity.Storage(); got.Replicate || !size.Equal(*was.Capacity.Storage()) {
				b.Errorf("the volume gets %v, and replication is %t", size, got.Replicate)
			}
			if !strings.Contains(fmt.Sprint(plan.Warnings), "node n1 has lost or changed them") {
				b.Errorf("the warnings are %q", plan.Warnings)
			}
		})
	}
}

// A claim that was deleted while pods use it still has the newest data, which are in no point.
func TestPlanForClaimThatIsBeingDeleted(t *testing.T) {
	const endPods = "`wherry -n shop delete pod db-0`"
	deleting := edited(claimsResource, "data", func(c *corev1.PersistentVolumeClaim) { c.DeletionTimestamp = new(metav1.Now()) })
	used := all(backup("data"), inUse(true), deleting)
	beside := claimTo("")
	beside.As = "old"
	checkPlans(t, []planCase{
		{"without any point", all(inUse(true), deleting), claimTo(""), refused, endPods},
		{"its namespace, without any point", all(inUse(true), deleting), namespaceTo(""), refused, endPods},
		{"with a backup", used, claimTo(""), refused, endPods},
		{"to that backup", used, claimTo(points.LastBackup), refused, endPods},
		{"its namespace", used, namespaceTo(""), refused, endPods},
		{"no trash", all(used, annotated("n1", claims.NoTrash, "full")), claimTo(""), refused, "volume export data FILE.tar"},
		{"the pods have ended", all(backup("data"), deleting), claimTo(""), refused, "when it is gone"},
		{"into another claim", used, beside, "old=1@n1", ""},
	})
}

func TestPlanForReplicatedClaim(t *testing.T) {
	saved := all(joined("n3", 30000), replicated(), backup("data"))
	last := claimTo(points.LastBackup)
	noPrimary := all(saved, removed("nodes", "n1"))
	neither := all(noPrimary, removed("nodes", "n2"))
	stale := func(r *claims.Replication) { r.InSync = false }
	failed := func(r *claims.Replication) { r.Failed = true }
	unverified := func(r *claims.Replication) { r.Unverified = 100 }
	inTrash := all(replicated(), copied("v", "n1", points.Trash, ""), copied("v", "n2", points.Trash, claims.ReplicaSuffix))
	awaitsSecondary := all(removed(claimsResource, "data"), changed(func(v *corev1.PersistentVolume) {
		v.DeletionTimestamp = new(metav1.Now())
		v.Finalizers = []string{claims.CopiesFinalizer}
	}))
	checkPlans(t, []planCase{
		{"on the primary", saved, last, "data=1@n1 replacing", ""},
		{"both nodes are gone", neither, last, "data=1@n3", ""},
		{"no node has DRBD", all(neither, annotated("n3", claims.ReplicaSupport, "no")), last, refused, "can hold replicated volumes"},
		{"the secondary takes over", noPrimary, last, refused, "that is in sync"},
		{"a stale secondary", all(noPrimary, replicated(stale)), last, "data=1@n3", "gives that copy up"},
		{"only a person gives its copy up", all(noPrimary, replicated(stale)), claimTo(""), asks, ""},
		{"a failed disk", all(saved, replicated(stale, failed), down("n1")), last, "data=1@n1", ""},
		{"a restored record", all(saved, replicated(unverified)), last, refused, "waits for both its nodes"},
		{"a new volume is replicated", all(saved, purged("v")), last, "data=1@n1 replicating", ""},
		{"the last primary's copy", all(inTrash, purged("v")), claimTo(""), "data=v@n1 replicating", ""},
		{"the secondary's copy", all(inTrash, purged("v")), claimTo("v@n2"), "data=v@n2 replicating", ""},
		{"the secondary's discard is not recorded", all(inTrash, awaitsSecondary), claimTo("v@n1"), "data=v@n1 replicating", ""},
	})
}

func TestPlanForClaimsOfOnePod(t *testing.T) {
	saved := all(bound("logs", "l"), deployed("data", "logs"), backup("data", "logs"))
	lost := all(saved, removed("nodes", "n1"))
	logsOnN2 := edited(volumesResource, "l", func(v *corev1.PersistentVolume) { v.Spec.NodeAffinity = claims.OnHost("n2") })
	last := namespaceTo(points.LastBackup)
	onlyDataTolerates := all(bound("logs", "l"), deployed("data"),
		edited("deployments.apps", "db", func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.Tolerations = []corev1.Toleration{{Operator: corev1.TolerationOpExists}}
		}),
		backup("data", "logs"), removed("nodes", "n1"), joined("n3", 90000),
		edited("nodes", "n3", func(n *corev1.Node) { n.Spec.Taints = []corev1.Taint{{Key: "a", Effect: corev1.TaintEffectNoExecute}} }),
	)
	pinnedTo := func(node string) func(*bed) {
		return edited("deployments.apps", "db", func(d *appsv1.Deployment) {
			d.Spec.Template.Spec.NodeSelector = map[string]string{corev1.LabelHostname: node}
		})
	}
	pinnedToN2 := pinnedTo("n2")
	taintedN2 := edited("nodes", "n2", func(n *corev1.Node) {
		n.Spec.Taints = []corev1.Taint{{Key: "a", Effect: corev1.TaintEffectNoExecute}}
	})
	const onN2 = "restartPolicy: Never, nodeSelector: {kubernetes.io/hostname: n2}, "
	failedJobOnN2 := all(applied("jobs.batch", "metadata: {name: migrate}, spec: {template: {spec: {"+onN2+podSpec("data")+"}}}"),
		edited("jobs.batch", "migrate", func(j *batchv1.Job) {
			j.Status.Conditions = []batchv1.JobCondition{{Type: batchv1.JobFailed, Status: corev1.ConditionTrue}}
		}),
	)
	finishedPodOnN2 := all(applied("pods", "metadata: {name: migrate}, spec: {"+onN2+podSpec("data")+"}"),
		edited("pods", "migrate", func(pod *corev1.Pod) { pod.Status.Phase = corev1.PodSucceeded }),
	)
	checkPlans(t, []planCase{
		{"only a failed Job names a node", all(deployed("data"), failedJobOnN2, trashed("v")), claimTo(""),
			"data=v@n1", never + "volume move"},
		{"only a finished pod names a node", all(deployed("data"), finishedPodOnN2, trashed("v")), claimTo(""),
			"data=v@n1", never + "volume move"},
		{"the pods cannot reach the claim on a tainted node", all(deployed("data"), trashed("v"), pinnedToN2, taintedN2), claimTo(""),
			"data=v@n1", "its pods must run on node n2"},
		{"the pods have left the node of the trash", all(deployed("data"), trashed("v"), pinnedToN2), claimTo(""),
			"data=v@n1", "volume move data n2 --evict"},
		{"their new node is tainted", all(deployed("data"), trashed("v"), pinnedToN2, taintedN2), claimTo(""),
			"data=v@n1", never + "volume move"},
		{"the node of their other claim is tainted", all(bound("logs", "l"), logsOnN2, deployed("data", "logs"), trashed("v"), taintedN2),
			claimTo(""), "data=v@n1", never + "volume move"},
		{"the objects return, but the pods keep their node", all(deployed("data"), pinnedTo("n1"), backup("data"), updated, pinnedToN2),
			last, "data=1@n1 replacing ~login ~db", "volume move data n2 --evict"},
		{"the objects return without a node", all(deployed("data"), backup("data"), pinnedToN2), last,
			"data=1@n1 replacing ~db", never + "volume move"},
		{"room for the present data of both", all(saved, room("n1", 3300)), last, "data=1@n1 replacing logs=2@n1 replacing", ""},
		{"room for each, but not for both", all(saved, room("n1", 3000)), last, refused, "could not be kept"},
		{"one claim alone", all(saved, room("n1", 3000)), claimTo(points.LastBackup),
			"data=1@n1 replacing", "claim logs of deployment/db keeps"},
		{"the point lacks one claim", all(bound("logs", "l"), deployed("data", "logs"), backup("logs"), updated), last,
			"logs=1@n1 replacing ~login ~db", "earlier version than the data of claim data"},
		{"the point lacks one claim, and their workload is gone", all(bound("logs", "l"), backup("logs")), last,
			"logs=1@n1 replacing", "no built-in workload uses claim logs now"},
		{"the point has all claims, and their workload is gone", all(bound("logs", "l"), backup("data", "logs")), last,
			"data=1@n1 replacing logs=2@n1 replacing", never + "workload uses"},
		{"no unrelated claim follows to a tainted node", onlyDataTolerates, last, "data=1@n3 logs=2@n2", ""},
		{"the second follows the first", all(lost, joined("n3", 20001)), last, "data=1@n3 logs=2@n3", ""},
		{"no node has room for both", all(lost, room("n2", 1500), joined("n3", 1400)), last, "data=1@n2 logs=2@n3", "may be unable to run"},
		{"no room for the second", all(lost, room("n2", 1500)), last, refused, "no node"},
		{"the first has left no room", all(lost, logsOnN2, room("n2", 1500), joined("n3", 9000)), claimTo(""),
			"data=1@n3", "volume move data n3"},
		{"the first leaves room for the second", all(saved, namespaceLost, room("n1", 1500)), last,
			"data=1@n2 logs=2@n2 +shop +login +db", ""},
	})
}

func TestPlanForNamespace(t *testing.T) {
	const everything = "data=1@n1 +shop +login +db"
	saved := all(deployed("data"), backup("data"))
	lost := all(saved, namespaceLost)
	missing := namespaceTo("")
	last := namespaceTo(points.LastBackup)
	dataOnly := last
	dataOnly.DataOnly = true
	const bindings = "rolebindings.rbac.authorization.k8s.io"
	granted := applied(bindings, "metadata: {name: jane}, roleRef: {kind: ClusterRole, name: edit}")
	quota := applied("resourcequotas", "metadata: {name: quota}")
	onNFS := changed(func(v *corev1.PersistentVolume) { v.Spec.CSI.Driver = "nfs.example.com" })
	paused := edited("deployments.apps", "db", func(d *appsv1.Deployment) { d.Spec.Paused = true })
	labelled := edited("namespaces", "shop", func(n *corev1.Namespace) { n.Labels = map[string]string{"claims": "one-pod"} })
	lostTwice := all(lost, namespaceCreated, deployed("data"), backup(), namespaceLost)
	checkPlans(t, []planCase{
		{"the order of objects", all(quota, granted, inUse(true), lost), missing, "data=1@n1 +shop +login +quota +jane +db", ""},
		{"a claim without a copy", all(bound("tmp", "t"), lost), missing, "data=1@n1 +shop +login +tmp +db", "claim tmp has no copy"},
		{"its node is down", all(backup(), namespaceLost, down("n1")), missing, refused, "node n1 does not list"},
		{"unserved kinds", all(lost, func(b *bed) { b.backups.Unserved = []string{"widgets"} }), missing,
			everything, "widgets are left out"},
		{"an unreadable state", all(lost, func(b *bed) { b.backups.Unreadable = errors.New("damaged") }), missing, refused, "damaged"},
		{"no backup", trashed("v"), missing, "data=v@n1", "no backup has the objects"},
		{"a claim that was deleted earlier", all(backup("data"), purged("v"), backup(), namespaceLost), missing,
			"+shop", "restore pvc/data`"},
		{"a retained volume on other storage", all(onNFS, backup(), released), missing, "+data=v", ""},
		{"no backup has the namespace", all(trashed("v"), namespaceLost), namespaceTo("v"), "data=v@n1", "without its former labels"},
		{"only the data, without the saved labels", lost, dataOnly, refused, "`wherry create namespace shop`"},
		{"two owners without a backup", all(trashed("v"), namespaceLost, namespaceCreated, bound("logs", "l"), trashed("l"), namespaceLost),
			missing, asks, "several namespaces"},
		{"a claim gets no choices that would fail", all(lost, namespaceCreated, bound("data", "w"), backup("data"), namespaceLost),
			claimTo(points.LastBackup), refused, "`wherry create namespace shop`"},
		{"data of another version", all(deployed("data"), updated, backup("data"), trashed("v"), namespaceLost), missing, asks, "db=db:1"},
		{"a Job of another version", all(trashed("v"), migrating), missing, "data=v@n1", "job/migrate is of another version"},
		{"revoked rights", all(granted, saved, removed(bindings, "jane")), last, "data=1@n1 replacing", "rolebinding/jane is left out"},

		{"nothing is missing", all(saved, updated), missing, asks, "nothing is missing"},
		{"a node that is down may have the data", all(saved, down("n1")), missing, asks, ""},
		{"a removed node", all(saved, updated, removed("nodes", "n1")), missing, "data=1@n2", ""},
		{"a replaced disk", all(saved, wiped("v")), missing, "data=1@n1", ""},
		{"lost data without a copy", all(backup(), wiped("v")), missing, asks, "claim data has lost its data"},
		{"the same beside other data", all(bound("tmp", "t"), saved, removed("nodes", "n1")), missing,
			"data=1@n2", "claim tmp has lost its data"},

		{"one moment", all(saved, updated), last, "data=1@n1 replacing ~login ~db", ""},
		{"only its data", all(saved, updated), dataOnly, "data=1@n1 replacing", ""},
		{"no old version on new data", all(deployed("data"), backup(), updated), last, refused, "no copy of claim data"},
		{"a paused workload", all(saved, updated, paused), last, refused, "rollout resume"},

		{"a former namespace", all(lost, namespaceCreated, deployed("data")), missing, asks, "former namespace"},
		{"its last backup", all(lost, namespaceCreated), last, asks, "former namespace"},
		{"its point by the ID", all(lost, namespaceCreated), namespaceTo("00000001"), "data=1@n1 +login +db", ""},
		{"its labels", all(labelled, lost, namespaceCreated), namespaceTo("00000001"), "data=1@n1 +login +db", "shop claims=one-pod`"},
		{"the successor may have other passwords", lostTwice, missing, asks, "several namespaces"},
		{"the predecessor by the ID", lostTwice, namespaceTo("00000001"), everything, ""},
	})
}

func TestPlanForReplicatedDatabase(t *testing.T) {
	instance := func(name, role string) event {
		return all(bound(name, name), edited(claimsResource, name, func(c *corev1.PersistentVolumeClaim) {
			c.Labels = map[string]string{"cnpg.io/cluster": "pg", "cnpg.io/instanceName": name, "cnpg.io/instanceRole": role}
		}))
	}
	pair := all(purged("v"), instance("a", "primary"), instance("b", "replica"))
	saved := all(pair, backup("a", "b"))
	wal := instance("wal", "primary")
	exists := func(b *bed) { put(b, keyOf("clusters.postgresql.cnpg.io", "pg"), "") }
	missing := namespaceTo("")
	dataOnly := missing
	dataOnly.Point = points.LastBackup
	dataOnly.DataOnly = true
	checkPlans(t, []planCase{
		{"only the primary gets its backup", all(instance("joining", ""), saved, namespaceLost), missing,
			"a=1@n1 +shop", "claim b is left out"},
		{"also without the objects", all(saved, purged("a"), purged("b")), dataOnly, "a=1@n1", "claim b is left out"},
		{"all claims of the primary", all(pair, wal, backup("a", "b", "wal"), namespaceLost), missing, "a=1@n1 wal=3@n1 +shop", ""},
		{"a replica has the only backup", all(pair, backup("b"), namespaceLost), missing, "b=1@n1 +shop +a", ""},
		{"a part of the primary has no backup", all(wal, saved, namespaceLost), missing, "a=1@n1 b=2@n1 +shop +wal", ""},
		{"there was no primary", all(pair, purged("a"), backup("b"), namespaceLost), missing, "b=1@n1 +shop", ""},
		{"the primary comes from the trash", all(saved, trashed("a"), purged("b")), missing, "a=a@n1 b=2@n1", ""},
		{"a replica is in the trash", all(saved, purged("a"), trashed("b")), missing, "a=1@n1", "claim b is left out"},
		{"the primary keeps its data", all(saved, purged("b")), missing, asks, "nothing is missing"},
		{"the database exists", all(saved, purged("a"), purged("b"), exists), missing, refused, "while CloudNativePG's Cluster pg exists"},
		{"a replica has later data", all(saved, purged("a")), missing, refused, "claim b has the data of a replica"},
	})
}

// migrating adds a Job that runs a newer image on the claim data.
func migrating(b *bed) {
	job := &batchv1.Job{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "migrate"}}
	source := corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}
	job.Spec.Template.Spec = corev1.PodSpec{
		RestartPolicy: corev1.RestartPolicyNever,
		Containers:    []corev1.Container{{Name: "db", Image: "db:2", VolumeMounts: []corev1.VolumeMount{{Name: "data", MountPath: "/d"}}}},
		Volumes:       []corev1.Volume{{Name: "data", VolumeSource: source}},
	}
	b.create(job)
}

// The status of an application that keeps crashing changes while the repository is read.
func TestPlanIgnoresLaterWritesToWorkloads(t *testing.T) {
	runWithData(t, "a new status", func(b *bed) {
		b.live(deployed("data"), backup("data"), updated)
		b.server.As = func(api.User) transfers.Objects {
			b.live(edited("deployments.apps", "db", func(d *appsv1.Deployment) { d.Status.Replicas++ }))
			return b.admin
		}
		_, err := b.server.plan(b.Context(), b.user, namespaceTo(points.LastBackup))
		b.no(err)
	})
}

package problems

import (
	"cmp"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// revisionAnnotation numbers the ReplicaSets of a Deployment. The Deployment has the number of its template.
const revisionAnnotation = "deployment.kubernetes.io/revision"

// template is a workload with the labels of its pods.
type template struct {
	workload api.Key
	labels   labels.Set
}

// noteTemplate records the labels of a workload's pods, by which checkServices finds the workload.
func noteTemplate(s *search, workload api.Key, pod *corev1.PodTemplateSpec) {
	s.templates[workload.Namespace] = append(s.templates[workload.Namespace], template{workload, pod.Labels})
}

// replicated is an object of any kind that keeps a number of pods.
type replicated struct {
	// key is the object that gets the finding. For the Job of a CronJob, it is the CronJob.
	key             api.Key
	object          api.Object
	pod             *corev1.PodTemplateSpec
	wanted, present int32
}

// checkWorkloads reports the troubles of workloads that no pod shows.
func checkWorkloads(s *search) {
	for key, d := range each[*appsv1.Deployment](s, deployments, "") {
		checkRollout(s, key, d)
		checkRecord(s, key, d)
		checkReplicas(s, replicated{key, d, &d.Spec.Template, ptr.Deref(d.Spec.Replicas, 1), d.Status.Replicas})
	}
	for key, set := range each[*appsv1.StatefulSet](s, statefulSets, "") {
		checkRecord(s, key, set)
		wanted := ptr.Deref(set.Spec.Replicas, 1)
		checkReplicas(s, replicated{key, set, &set.Spec.Template, wanted, set.Status.Replicas})
	}
	for key, set := range each[*appsv1.DaemonSet](s, daemonSets, "") {
		wanted := max(set.Status.DesiredNumberScheduled, 1)
		checkReplicas(s, replicated{key, set, &set.Spec.Template, wanted, set.Status.CurrentNumberScheduled})
	}
	for r := range s.snap.Scan(replicaSets, "", api.Key{}) {
		if len(r.Index.Owners) > 0 || r.Index.Deleting {
			continue // most are revisions of Deployments, which need no decoding
		}
		if set, err := store.Decode[*appsv1.ReplicaSet](s.snap, r); err == nil {
			wanted := ptr.Deref(set.Spec.Replicas, 1)
			checkReplicas(s, replicated{r.Key, set, &set.Spec.Template, wanted, set.Status.Replicas})
		}
	}
	for key, c := range each[*corev1.ReplicationController](s, replicationControllers, "") {
		pod := cmp.Or(c.Spec.Template, &corev1.PodTemplateSpec{})
		checkReplicas(s, replicated{key, c, pod, ptr.Deref(c.Spec.Replicas, 1), c.Status.Replicas})
	}
}

// checkReplicas reports a workload that lacks pods.
func checkReplicas(s *search, w replicated) {
	noteTemplate(s, w.key, w.pod)
	if node := w.pod.Spec.NodeName; node != "" && !s.exists(nodeKey(node)) && w.wanted > 0 {
		reportUnknownNode(s, w.key, node)
		return
	}
	switch {
	case w.wanted == 0 && s.failure(w.key) == nil:
		s.add(&Finding{
			Key:    w.key,
			Reason: ReasonScaledToZero,
			Cause:  "it is scaled to 0 replicas",
			Advice: "Start it",
			Remedy: s.changing(w.key, remedy.Wherry(w.key.Namespace, "scale %s --replicas=1", target(w.key))),
			Quiet:  true,
		})
	case w.present < w.wanted && w.key.Resource != deployments: // checkRollout reads a condition instead
		checkCreation(s, w)
	}
}

// reportUnknownNode reports a workload whose nodeName is not a node. Its pods are replaced all the time, so
// this replaces what they show, unless that has a cause of its own.
func reportUnknownNode(s *search, workload api.Key, node string) {
	f := Finding{
		Key:      workload,
		Reason:   "Unschedulable",
		Cause:    "its nodeName " + node + " is not a node",
		Advice:   "Correct or remove it",
		Remedy:   s.changing(workload, editObject(workload)),
		Critical: true,
	}
	known := s.failure(workload)
	if known == nil {
		s.add(&f)
	} else if known.Parent == nil {
		*known = f // other findings may point to it
		s.complete(known)
	}
}

// failedCreate is the reason of the Event of a controller whose request the API has refused.
const failedCreate = "FailedCreate"

// checkCreation reports a workload whose pods the API refuses.
func checkCreation(s *search, w replicated) {
	e := s.event(w.object, anyEvent)
	if e.Reason != failedCreate {
		return
	}
	f := s.add(&Finding{
		Key:      w.key,
		Aspect:   refusalAspect(s, w.key),
		Reason:   reasonPodsRefused,
		Since:    e.FirstTimestamp.Time,
		Cause:    "its pods cannot be created",
		Critical: w.present == 0,
	})
	f.quote(e)
	explainRefusal(s, f, e.Message)
}

// refusalAspect returns the aspect under which a refusal of new pods does not hide the trouble of existing pods.
func refusalAspect(s *search, workload api.Key) Aspect {
	if s.failure(workload) != nil {
		return aspectCreation
	}
	return aspectWorking
}

// explainRefusal records why the API refuses what a workload creates, and sets the remedy.
func explainRefusal(s *search, f *Finding, message string) {
	f.refusal = messages.ParseRefusal(message)
	if f.refusal.Quota != "" {
		f.suggest("Adapt the workload's resources, or raise the quota", editQuota(s, f.Key, f.refusal.Quota))
		return
	}
	f.suggest("Create what is missing, or correct the manifest", s.changing(f.Key, editObject(f.Key)))
}

// editQuota returns the command that edits a ResourceQuota in the namespace of an object.
func editQuota(s *search, obj api.Key, quota string) *remedy.Remedy {
	command := remedy.Wherry(obj.Namespace, "edit %s", targetAs("resourcequota", quota))
	return s.changing(keyOf("resourcequotas", obj.Namespace, quota), command)
}

// groupByQuota makes one problem of the workloads that exceed the same quota.
func groupByQuota(s *search) {
	groups := firstOfGroup[types.NamespacedName]{}
	for _, f := range s.Findings {
		if f.Reason == reasonPodsRefused && f.refusal.Exceeded {
			groups.add(types.NamespacedName{Namespace: f.Namespace, Name: f.refusal.Quota}, f)
		}
	}
}

// checkRollout reports what the conditions of a Deployment say.
func checkRollout(s *search, key api.Key, d *appsv1.Deployment) {
	known := s.failure(key)
	record := rollback.RecordOf(d)
	runsRestored := record.Failure != nil && record.Update == nil
	rollsOut := !runsRestored && !record.Pinned // checkRecord knows more
	if known != nil && rollsOut {
		blameRollout(s, known, d)
	}
	refusal, refused := refusalOf(d)
	switch {
	case refused:
		f := s.add(&Finding{
			Key:      key,
			Aspect:   refusalAspect(s, key),
			Reason:   reasonPodsRefused,
			Since:    refusal.LastTransitionTime.Time,
			Cause:    "its pods cannot be created: " + refusal.Message,
			Critical: d.Status.ReadyReplicas == 0,
		})
		explainRefusal(s, f, refusal.Message)
	case known == nil && rollsOut && rolloutTimedOut(d):
		s.add(&Finding{
			Key:    key,
			Reason: "RolloutStuck",
			Since:  deploymentCondition(d, appsv1.DeploymentProgressing).LastTransitionTime.Time,
			Cause:  "its rollout makes no progress",
			Advice: "Go back to the previous revision",
			Remedy: undoRollout(s, key),
		})
	}
}

// refusalOf returns the condition which says that the API refuses a Deployment's ReplicaSet or its pods.
func refusalOf(d *appsv1.Deployment) (appsv1.DeploymentCondition, bool) {
	if c := deploymentCondition(d, appsv1.DeploymentProgressing); c.Reason == "ReplicaSetCreateError" {
		return c, true
	}
	c := deploymentCondition(d, appsv1.DeploymentReplicaFailure)
	return c, c.Status == corev1.ConditionTrue
}

// podsFail reports whether a workload's finding says that its pods keep crashing, or have been unready for too long.
func podsFail(f *Finding) bool {
	staysUnready := f.Reason == reasonNotReady && !f.Quiet
	return f.Reason == reasonCrashLoop || staysUnready
}

// blameRollout turns the finding that a Deployment has from its pods into a stuck rollout, if the new pods
// fail by themselves while the old pods serve.
func blameRollout(s *search, f *Finding, d *appsv1.Deployment) {
	oldPodsServe := d.Status.UpdatedReplicas < d.Status.Replicas && d.Status.ReadyReplicas > 0
	stuck := podsFail(f) || rolloutTimedOut(d)
	if f.Parent != nil || !oldPodsServe || !stuck {
		return
	}
	f.Reason = "RolloutStuck"
	f.Cause = "its rollout is stuck at " + f.Cause
	f.Quiet = false
	f.suggest("The old pods still run. Correct the new revision, or go back", undoRollout(s, f.Key))
}

func rolloutTimedOut(d *appsv1.Deployment) bool {
	return deploymentCondition(d, appsv1.DeploymentProgressing).Reason == "ProgressDeadlineExceeded"
}

func undoRollout(s *search, deployment api.Key) *remedy.Remedy {
	return s.changing(deployment, remedy.Wherry(deployment.Namespace, "rollout undo %s", target(deployment)))
}

// deploymentCondition returns a condition, which is empty if the Deployment lacks it.
func deploymentCondition(d *appsv1.Deployment, t appsv1.DeploymentConditionType) appsv1.DeploymentCondition {
	for _, c := range d.Status.Conditions {
		if c.Type == t {
			return c
		}
	}
	return appsv1.DeploymentCondition{}
}

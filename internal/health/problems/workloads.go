package problems

import (
	"cmp"
	"regexp"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
)

// template is a workload with the labels of its pods.
type template struct {
	key    api.Key
	labels labels.Set
}

// workloads finds the troubles that no pod shows.
func (f *finder) workloads() {
	for key, d := range each[*appsv1.Deployment](f, deployments, "") {
		f.deployment(key, d)
		f.workload(key, d, &d.Spec.Template, ptr.Deref(d.Spec.Replicas, 1), d.Status.Replicas)
	}
	for key, s := range each[*appsv1.StatefulSet](f, statefulSets, "") {
		f.workload(key, s, &s.Spec.Template, ptr.Deref(s.Spec.Replicas, 1), s.Status.Replicas)
	}
	for key, s := range each[*appsv1.DaemonSet](f, daemonSets, "") {
		f.workload(key, s, &s.Spec.Template, max(s.Status.DesiredNumberScheduled, 1), s.Status.CurrentNumberScheduled)
	}
	for r := range f.snap.Scan(replicaSets, "", api.Key{}) {
		if len(r.Index.Owners) > 0 || r.Index.Deleting { // most are revisions of Deployments, which need no decoding
			continue
		}
		if s := get[*appsv1.ReplicaSet](f, r.Key); s != nil {
			f.workload(r.Key, s, &s.Spec.Template, ptr.Deref(s.Spec.Replicas, 1), s.Status.Replicas)
		}
	}
	for key, c := range each[*corev1.ReplicationController](f, replicationControllers, "") {
		f.workload(key, c, cmp.Or(c.Spec.Template, &corev1.PodTemplateSpec{}), ptr.Deref(c.Spec.Replicas, 1), c.Status.Replicas)
	}
}

func (f *finder) workload(key api.Key, obj api.Object, pod *corev1.PodTemplateSpec, wanted, present int32) {
	f.templates[key.Namespace] = append(f.templates[key.Namespace], template{key, pod.Labels})
	_, exists := f.snap.Get(nodeKey(pod.Spec.NodeName))
	switch one := f.find(key, ""); {
	case pod.Spec.NodeName != "" && !exists && wanted > 0 && (one == nil || one.Parent == nil): // its pods are replaced all the time
		if one == nil {
			one = f.record(&Finding{Key: key})
		}
		*one = *f.draft(key, "Unschedulable", time.Time{}, "its nodeName %s is not a node", pod.Spec.NodeName)
		one.critical().fix("Correct or remove it", "edit %s", one.target())
	case one != nil:
	case wanted == 0:
		one := f.add(key, "ScaledToZero", f.event(obj, "").LastTimestamp.Time, "it is scaled to 0 replicas")
		one.fix("Start it", "scale %s --replicas=1", one.target()).Quiet = true
	case present < wanted:
		if e := f.event(obj, ""); e.Reason == "FailedCreate" {
			refused(f.add(key, "PodsRefused", e.FirstTimestamp.Time, "its pods cannot be created").quote(e)).Critical = present == 0
		}
	}
}

var exceeded = regexp.MustCompile(`exceeded quota: [-.\w]+`)

// quotas makes one problem of the workloads that exceed the same quota.
func (f *finder) quotas() {
	first := map[string]*Finding{}
	for _, one := range f.Findings {
		if one.Reason == "PodsRefused" && exceeded.MatchString(one.Cause) {
			quota := one.Namespace + " " + exceeded.FindString(one.Cause)
			first[quota] = cmp.Or(first[quota], one)
			one.under(first[quota])
		}
	}
}

// refused sets the remedy for a workload whose pods the API refuses.
func refused(one *Finding) *Finding {
	if strings.Contains(one.Cause, " quota: ") {
		return one.fix("Adapt the workload's resources, or raise the quota", "edit resourcequota")
	}
	return one.fix("Create what is missing, or correct the manifest", "edit %s", one.target())
}

func (f *finder) deployment(key api.Key, d *appsv1.Deployment) {
	conditions := map[appsv1.DeploymentConditionType]appsv1.DeploymentCondition{}
	for _, c := range d.Status.Conditions {
		conditions[c.Type] = c
	}
	one, failure, progress := f.find(key, ""), conditions[appsv1.DeploymentReplicaFailure], conditions[appsv1.DeploymentProgressing]
	stuck := progress.Reason == "ProgressDeadlineExceeded"
	switch {
	case one == nil && failure.Status == corev1.ConditionTrue:
		refused(f.add(key, "PodsRefused", failure.LastTransitionTime.Time, "its pods cannot be created: %s", failure.Message)).
			Critical = d.Status.ReadyReplicas == 0
	case one == nil && stuck:
		f.add(key, "RolloutStuck", progress.LastTransitionTime.Time, "its rollout makes no progress").
			fix("Go back to the previous revision", "rollout undo deployment/%s", d.Name)
	case one != nil && one.Parent == nil && d.Status.UpdatedReplicas < d.Status.Replicas && d.Status.ReadyReplicas > 0 &&
		(stuck || one.Reason == "CrashLoop" || one.Reason == "NotReady" && !one.Quiet):
		one.Reason, one.Cause, one.Quiet = "RolloutStuck", "its rollout is stuck at "+one.Cause, false
		one.fix("The old pods still run. Correct the new revision, or go back", "rollout undo deployment/%s", d.Name)
	}
}

// outcome returns the condition with which a Job has ended, or nil.
func outcome(j *batchv1.Job) *batchv1.JobCondition {
	for _, c := range j.Status.Conditions {
		if (c.Type == batchv1.JobFailed || c.Type == batchv1.JobComplete) && c.Status == corev1.ConditionTrue {
			return &c
		}
	}
	return nil
}

func (f *finder) jobs() {
	last := map[api.Key]*batchv1.Job{} // of each CronJob, among the Jobs that have ended
	for key, j := range each[*batchv1.Job](f, jobs, "") {
		switch owner := f.workloadOf(key, j); {
		case outcome(j) == nil:
			f.workload(owner, j, &j.Spec.Template, 1, j.Status.Active)
		case owner == key:
			f.templates[key.Namespace] = append(f.templates[key.Namespace], template{key, j.Spec.Template.Labels})
			if one := f.failedJob(key, j, "it"); one != nil {
				one.fix("Remove the cause. Before you run the Job again, delete it", "delete job/%s", j.Name)
			}
		case last[owner] == nil || !j.CreationTimestamp.Before(&last[owner].CreationTimestamp):
			last[owner] = j
		}
	}
	for key, c := range each[*batchv1.CronJob](f, cronJobs, "") {
		f.templates[key.Namespace] = append(f.templates[key.Namespace], template{key, c.Spec.JobTemplate.Spec.Template.Labels})
		if ptr.Deref(c.Spec.Suspend, false) {
			continue
		}
		if j := last[key]; j != nil && !j.CreationTimestamp.Before(c.Status.LastSuccessfulTime) {
			if one := f.failedJob(key, j, "its last run"); one != nil {
				one.fix("Remove the cause, and run it again", "create job NAME --from=cronjob/%s", c.Name)
				f.add(keyOf(jobs, j.Namespace, j.Name), "JobFailed", one.Since, "it has failed").under(one)
			}
		}
		f.missed(key, c)
	}
}

// failedJob returns nil if the Job has succeeded.
func (f *finder) failedJob(key api.Key, j *batchv1.Job, subject string) *Finding {
	c := outcome(j)
	if c.Type != batchv1.JobFailed {
		return nil
	}
	one := f.add(key, "JobFailed", c.LastTransitionTime.Time, "%s has failed: %s", subject, c.Message).about("result")
	for r := range f.snap.OwnedBy(string(j.UID), pods) {
		if p := get[*corev1.Pod](f, r.Key); p != nil && p.Namespace == j.Namespace && logOf(p) != nil && c.Reason != "DeadlineExceeded" {
			one.brief, one.Cause, one.Log, one.sources = one.Cause, clip(subject+" has failed: "+exitOf(p)), logOf(p), []api.Key{r.Key}
			break
		}
	}
	if retry := f.find(key, ""); retry != nil {
		retry.under(one)
	}
	return one
}

func (f *finder) missed(key api.Key, c *batchv1.CronJob) {
	schedule, _ := claims.ParseSchedule(c.Spec.Schedule)
	zone, err := time.LoadLocation(ptr.Deref(c.Spec.TimeZone, "Local"))
	if schedule == nil || err != nil {
		return
	}
	last := ptr.Deref(c.Status.LastScheduleTime, c.CreationTimestamp).In(zone)
	due := schedule.Next(last)
	if due.Format(time.DateTime) == last.Format(time.DateTime) { // at the end of daylight saving time, a job runs only once
		due = schedule.Next(due)
	}
	if f.now.Sub(due) < patience {
		return
	}
	one := f.add(key, "CronJobMissed", due, "it has missed its run at %s", due.Format("2006-01-02 15:04 MST")).about("schedule")
	if pod := f.find(key, ""); pod != nil && !pod.Root().Quiet {
		one.under(pod)
	}
	if len(c.Status.Active) > 0 && c.Spec.ConcurrencyPolicy == batchv1.ForbidConcurrent {
		one.Cause += ", because the previous run has not ended"
		one.fix("If that run hangs, end it", "delete job/%s", c.Status.Active[0].Name).Quiet = f.now.Sub(due) < time.Hour
	} else if e := f.event(c, ""); e.Reason == "FailedCreate" {
		refused(one.quote(e))
	} else {
		one.fix("Let it start late", "patch cronjob/%s -p %s", c.Name, `{"spec":{"startingDeadlineSeconds":null}}`)
	}
}

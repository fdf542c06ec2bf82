package problems

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/messages"
)

// pods gives each workload with pods in trouble one finding, which is that of its worst pod.
func (f *finder) pods() {
	var buffer []byte
	var owners []api.Key
	failing, serving := map[api.Key][]*Finding{}, map[string]bool{}
	for r := range f.snap.Scan(pods, "", api.Key{}) {
		phase := corev1.PodPhase(r.Index.Fields.Get("status.phase"))
		if phase == corev1.PodSucceeded || phase == corev1.PodFailed && len(r.Index.Owners) > 0 {
			continue
		}
		buffer = r.AppendTo(buffer[:0])
		status, down := statusOf(buffer), f.find(nodeKey(r.Index.Fields.Get("spec.nodeName")), "")
		ready := podstate.Ready(status) && down == nil
		if phase != corev1.PodFailed && !r.Index.Deleting {
			f.count(pods, r.Namespace, ready)
		}
		for _, uid := range r.Index.Owners {
			serving[uid] = serving[uid] || ready
		}
		if ready && !slices.ContainsFunc(containers(status), f.crashing) || r.Index.Deleting && down == nil {
			continue
		}
		if p := get[*corev1.Pod](f, r.Key); p != nil {
			owner := f.workloadOf(r.Key, p)
			if failing[owner] == nil {
				owners = append(owners, owner)
			}
			failing[owner] = append(failing[owner], f.record(f.pod(r.Key, p, &Finding{Key: owner}, down)))
		}
	}
	for _, owner := range owners {
		if owner.Resource != pods {
			f.promote(owner, failing[owner]).Critical = !f.serves(owner, serving)
		}
	}
}

// statusOf returns a pod with only the status of an encoded pod. Decoding all pods completely would take four times as long, and
// would displace the controllers' objects from the cache.
func statusOf(message []byte) *corev1.Pod {
	const statusField = 3
	p := &corev1.Pod{}
	for len(message) > 0 {
		number, _, n := protowire.ConsumeTag(message)
		value, m := protowire.ConsumeBytes(message[max(n, 0):])
		if n < 0 || m < 0 || number == statusField && p.Status.Unmarshal(value) != nil {
			break
		}
		message = message[n+m:]
	}
	return p
}

// serves reports whether a workload has a ready pod, or needs none. serving has the UIDs of the owners of ready pods.
func (f *finder) serves(workload api.Key, serving map[string]bool) bool {
	r, _ := f.snap.Get(workload)
	for set := range f.snap.OwnedBy(r.UID, replicaSets) {
		if serving[set.UID] {
			return true
		}
	}
	return serving[r.UID] || workload.Resource == jobs || workload.Resource == cronJobs
}

// workloadOf returns the topmost built-in controller of an object, or the object itself.
func (f *finder) workloadOf(key api.Key, obj api.Object) api.Key {
	for range 2 {
		ref := metav1.GetControllerOfNoCopy(obj)
		if ref == nil {
			break
		}
		next := keyOf(podstate.WorkloadResource(ref.Kind), key.Namespace, ref.Name)
		if obj = f.snap.Lookup(next); obj == nil || obj.GetUID() != ref.UID {
			break
		}
		key = next
	}
	return key
}

// promote makes the workload the cause of its pods' own troubles. If they have none, the workload is a consequence of a pod.
func (f *finder) promote(owner api.Key, list []*Finding) *Finding {
	rank := func(one *Finding) int {
		return slices.Index([]bool{one.Parent == nil && !one.Quiet, !one.Root().Quiet, true}, true)
	}
	worst := slices.MinFunc(list, func(a, b *Finding) int { return cmp.Or(rank(a)-rank(b), a.Since.Compare(b.Since)) })
	summary := fmt.Sprintf("%d of its pods do not work", len(list))
	if len(list) == 1 {
		summary = "one of its pods does not work"
	}
	one := f.add(owner, "PodsUnavailable", worst.Since, "%s", summary)
	if worst.Parent != nil {
		return one.under(worst)
	}
	one.Reason, one.Cause, one.Advice, one.Remedy, one.Log = worst.Reason, "pod "+worst.Name+": "+worst.Cause, worst.Advice, worst.Remedy,
		worst.Log
	one.Quiet, one.sources, one.brief = worst.Quiet, append(slices.Clip(worst.sources), worst.Key), summary
	one.detail = worst
	for _, p := range list {
		p.under(one)
	}
	return one
}

func containers(p *corev1.Pod) []corev1.ContainerStatus {
	return append(slices.Clip(p.Status.InitContainerStatuses), p.Status.ContainerStatuses...)
}

// pod says why a pod does not work. Remedies change its owner. down is the finding about its node, or nil.
func (f *finder) pod(key api.Key, p *corev1.Pod, owner, down *Finding) *Finding {
	since := p.CreationTimestamp.Time
	if c := podstate.Condition(p, corev1.PodReady); c != nil {
		since = later(since, c.LastTransitionTime.Time)
	}
	if p.Status.Phase == corev1.PodFailed {
		one := f.draft(key, "PodFailed", since, "it has failed, and no controller replaces it: %s", cmp.Or(p.Status.Message, exitOf(p)))
		one.Log = logOf(p)
		return one.fix("Delete it when you have seen why", "delete pod/%s", p.Name)
	}
	var claim, full *Finding
	for _, u := range claims.OfPod(p) {
		claim = cmp.Or(claim, f.find(keyOf(claimsKey, p.Namespace, u.Claim), ""))
		if space := f.find(keyOf(claimsKey, p.Namespace, u.Claim), "space"); space != nil && space.Critical {
			full = space
		}
	}
	switch {
	case claim != nil:
		return f.draft(key, "ClaimUnavailable", since, "it needs the claim %s", claim.Name).under(claim)
	case down != nil:
		return f.draft(key, "NodeUnavailable", down.Since, "its node is not available").under(down)
	case p.Spec.NodeName == "":
		return f.unscheduled(key, p, owner).reach(p, owner)
	}
	one := f.unready(key, p, owner, since).reach(p, owner)
	if disk := f.find(nodeKey(p.Spec.NodeName), "disk"); disk != nil && disk.Critical {
		one.under(disk)
	}
	return one.under(full)
}

// failedContainer returns the first container that has ended with an error, or nil.
func failedContainer(p *corev1.Pod) *corev1.ContainerStatus {
	for _, c := range containers(p) {
		if c.State.Terminated != nil && c.State.Terminated.ExitCode != 0 {
			return &c
		}
	}
	return nil
}

func exitOf(p *corev1.Pod) string {
	if c := failedContainer(p); c != nil {
		return fmt.Sprintf("container %s ended with exit code %d (%s)", c.Name, c.State.Terminated.ExitCode, c.State.Terminated.Reason)
	}
	return "its containers were stopped"
}

func logOf(p *corev1.Pod) *wherryv1.ContainerLog {
	if c := failedContainer(p); c != nil {
		return &wherryv1.ContainerLog{Pod: p.Name, Container: clip(c.Name)}
	}
	return nil
}

// crashing reports whether a container keeps ending. Between two crashes it runs, until it has clearly outlived its last run.
func (f *finder) crashing(c corev1.ContainerStatus) bool {
	last := cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)
	switch {
	case last == nil, c.State.Terminated != nil && c.Ready: // an init container that is done
		return false
	case c.State.Waiting != nil:
		return c.State.Waiting.Reason == "CrashLoopBackOff" || c.State.Waiting.Reason == "RunContainerError"
	case last.Reason == "OOMKilled":
		return f.recent(last.FinishedAt.Time, time.Hour)
	}
	ran := last.FinishedAt.Sub(last.StartedAt.Time)
	return c.RestartCount >= 3 && ran < 10*time.Minute && !strings.Contains(last.Reason, "Unknown") &&
		(c.State.Running == nil || f.recent(c.State.Running.StartedAt.Time, 2*ran+moment))
}

// unready says why a pod on a working node is not ready.
func (f *finder) unready(key api.Key, p *corev1.Pod, owner *Finding, since time.Time) *Finding {
	for _, c := range containers(p) {
		if one := f.container(key, p, c, owner); one != nil {
			return one
		}
	}
	e := f.event(p, corev1.EventTypeWarning)
	if e.LastTimestamp.Time.Before(since.Add(-time.Minute)) || e.Reason == "FailedScheduling" || e.Reason == "NodeNotReady" {
		e = &corev1.Event{}
	}
	one, wait := f.draft(key, "NotStarting", since, "it does not start").fix("See what it waits for", "describe pod/%s", p.Name), moment
	switch unready := slices.IndexFunc(containers(p), func(c corev1.ContainerStatus) bool { return c.State.Running != nil && !c.Ready }); {
	case unready >= 0 && p.Status.Phase == corev1.PodRunning:
		c := containers(p)[unready]
		one.Reason, one.Cause, wait = "NotReady", "container "+clip(c.Name)+" runs, but its probe fails", patience
		if spec := specOf(p, c.Name); !ptr.Deref(c.Started, true) && spec.StartupProbe != nil {
			wait += time.Duration(spec.StartupProbe.FailureThreshold) * time.Duration(spec.StartupProbe.PeriodSeconds) * time.Second
		}
		if e.Reason == "Unhealthy" && !hasExecProbe(p) { // the output of a program stays out of alerts, like its log
			one.quote(e)
		}
		one.Log = &wherryv1.ContainerLog{Pod: p.Name, Container: clip(c.Name)}
		one.fix("Compare the probe's port and path with the program's log", "logs %s -c %s", p.Name, c.Name)
	case unready >= 0:
		c := containers(p)[unready]
		one.Cause, wait = "its init container "+clip(c.Name)+" has not finished", 5*patience
		one.fix("See what it waits for", "logs %s -c %s", p.Name, c.Name).Log = &wherryv1.ContainerLog{Pod: p.Name, Container: clip(c.Name)}
	case p.Status.Phase == corev1.PodRunning && e.Reason != "FailedMount" && e.Reason != "FailedCreatePodSandBox" && // as after a reboot
		owner.Resource != jobs && owner.Resource != cronJobs:
		one.Reason, one.Cause, wait = "NotReady", "it is not ready", patience
	case e.Message != "" && e.Reason != "Unhealthy" && !strings.HasSuffix(e.Reason, "Hook") && e.Reason == f.event(p, "").Reason:
		createMissing(one.quote(e))
	default:
		one.Cause, wait = "it is still starting; perhaps its image is large", 10*patience
	}
	one.Quiet = f.recent(since, wait)
	return one
}

func specOf(p *corev1.Pod, name string) corev1.Container {
	all := slices.Concat(p.Spec.InitContainers, p.Spec.Containers, []corev1.Container{{Name: name}})
	return all[slices.IndexFunc(all, func(c corev1.Container) bool { return c.Name == name })]
}

func hasExecProbe(p *corev1.Pod) bool {
	return slices.ContainsFunc(slices.Concat(p.Spec.InitContainers, p.Spec.Containers), func(c corev1.Container) bool {
		return slices.ContainsFunc([]*corev1.Probe{c.StartupProbe, c.ReadinessProbe, c.LivenessProbe},
			func(p *corev1.Probe) bool { return p != nil && p.Exec != nil })
	})
}

var missingObject = regexp.MustCompile(`(configmap|secret) "([a-z0-9][-a-z0-9.]*)" not found`)

// createMissing sets the remedy if the cause names a missing ConfigMap or Secret.
func createMissing(one *Finding) *Finding {
	if m := missingObject.FindStringSubmatch(one.Cause); m != nil {
		one.Reason = "MissingConfig"
		one.fix("Create it", "create "+strings.Replace(m[1], "secret", "secret generic", 1)+" %s --from-literal=KEY=VALUE", m[2])
	}
	return one
}

// container says why a container does not run, or returns nil. A termination message may be the end of a log, and is not quoted.
func (f *finder) container(key api.Key, p *corev1.Pod, c corev1.ContainerStatus, owner *Finding) *Finding {
	spec, since := specOf(p, c.Name), p.CreationTimestamp.Time
	switch w := ptr.Deref(c.State.Waiting, corev1.ContainerStateWaiting{}); {
	case strings.Contains(w.Reason, "Image"):
		_, detail, _ := strings.Cut(w.Message, "ErrImagePull: ")
		detail = cmp.Or(detail, w.Message)
		const advice = "Check the registry and its login, or correct the name"
		for _, v := range p.Spec.Volumes {
			if v.Image != nil && v.Image.Reference != spec.Image && strings.Contains(w.Message, `"`+v.Image.Reference+`"`) {
				return f.draft(key, "ImagePull", since, "the image %s of volume %s cannot be pulled: %s", v.Image.Reference, v.Name,
					detail).fix(advice, "edit %s", owner.target())
			}
		}
		return f.draft(key, "ImagePull", since, "the image %s cannot be pulled: %s", spec.Image, detail).
			fix(advice, "set image %s %s=IMAGE", owner.target(), c.Name)
	case strings.HasPrefix(w.Reason, "CreateContainer"):
		return createMissing(f.draft(key, "InvalidConfig", since, "container %s cannot be created: %s", c.Name,
			messages.WithoutValues(w.Message)).
			fix("Correct the manifest", "edit %s", owner.target()))
	case !f.crashing(c):
		return nil
	}
	last := cmp.Or(c.State.Terminated, c.LastTerminationState.Terminated)
	e := f.event(p, corev1.EventTypeWarning)
	if since = last.FinishedAt.Time; e.Reason == "BackOff" {
		since = e.FirstTimestamp.Time
	}
	one := f.draft(key, "CrashLoop", since, "container %s keeps ending with exit code %d (restarts: %d)", c.Name, last.ExitCode,
		c.RestartCount)
	one.Log = &wherryv1.ContainerLog{Pod: p.Name, Container: clip(c.Name), Previous: c.State.Running != nil}
	one.fix("Its log says why", "logs %s -c %s"+map[bool]string{true: " --previous"}[one.Log.GetPrevious()], p.Name, c.Name)
	switch limit := spec.Resources.Limits.Memory(); {
	case last.Reason == "OOMKilled" && !limit.IsZero():
		one.Reason, one.Cause = "OutOfMemory", fmt.Sprintf("container %s was killed because it needed more than its %s of memory",
			spec.Name, limit)
		one.fix("Raise its limit", setResources, owner.target(), c.Name, "--limits=memory="+doubled(limit))
	case last.Reason == "OOMKilled":
		one.Reason, one.Cause = "OutOfMemory", "container "+spec.Name+" was killed because its pod or its node had no memory left"
		one.fix("Reserve the memory that it needs", setResources, owner.target(), c.Name, "--requests=memory=SIZE")
	case last.Reason == "StartError":
		one.Cause, one.Log = "container "+spec.Name+" cannot start its program, which is missing or not executable", nil
		one.fix("Correct the command or the image; the pod's Events have the details", "edit %s", owner.target())
	case killers(spec) != "" && slices.Contains([]int32{0, 137, 143}, last.ExitCode):
		one.Cause += ", probably because its " + killers(spec) + " fails"
		one.fix("The pod's Events have the details", "events --for pod/%s", p.Name)
	case last.ExitCode == 0:
		one.Cause += "; a program that is meant to end belongs in a Job"
	}
	one.Cause = clip(one.Cause)
	return one
}

// killers names the checks whose failure makes a node stop a container.
func killers(c corev1.Container) string {
	checks := map[string]bool{"liveness probe": c.LivenessProbe != nil, "startup probe": c.StartupProbe != nil,
		"postStart hook": c.Lifecycle != nil && c.Lifecycle.PostStart != nil}
	maps.DeleteFunc(checks, func(_ string, has bool) bool { return !has })
	return strings.Join(slices.Sorted(maps.Keys(checks)), " or ")
}

const setResources = "set resources %s -c %s %s"

// reach completes a remedy that changes the template of a pod's owner, if that alone would not replace the pod.
func (f *Finding) reach(p *corev1.Pod, owner *Finding) *Finding {
	wherry := "wherry -n " + f.Namespace
	switch has := func(verb string) bool { return strings.HasPrefix(f.Remedy, wherry+" "+verb) }; {
	case !has("set") && !has("edit"):
	case owner.Resource == jobs, owner.Resource == pods && !has("set image"):
		f.fix(f.Advice+". It cannot be changed, so delete it before you apply its manifest again", "delete %s", owner.target())
	case owner.Resource == cronJobs:
		f.Remedy += " && " + wherry + " delete job/" + metav1.GetControllerOf(p).Name
	case owner.Resource == replicaSets, owner.Resource == replicationControllers, owner.Resource == statefulSets && !podstate.Ready(p):
		f.Remedy += " && " + wherry + " delete pod/" + p.Name
	}
	return f
}

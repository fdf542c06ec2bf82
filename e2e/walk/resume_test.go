package walk

import (
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
)

var errResumed = errors.New("the user has just started the application")

// resume starts what the user has stopped or deleted. It returns an error if there was anything to do.
func (r *recovery) resume() error {
	v := r.view
	for _, c := range v.claims {
		// Without the capability CAP_SYS_RESOURCE, a volume grows only while no pod uses it.
		pending := func(c corev1.PersistentVolumeClaimCondition) bool {
			return c.Type == corev1.PersistentVolumeClaimFileSystemResizePending
		}
		request := fmt.Sprint(c.Name, c.Spec.Resources.Requests.Storage())
		needsRestart := slices.ContainsFunc(c.Status.Conditions, pending) && r.app.awaitsGrowth(&c)
		if needsRestart && !r.restarted[request] && v.checkReady(r.app) == nil {
			r.restarted[request] = true
			r.stop()
			return errResumed
		}
	}
	if !r.disturbed || v.terminating {
		return nil
	}
	stopped := slices.ContainsFunc(v.workloads, func(w workload) bool { return w.replicas != r.app.replicas() })
	var last result
	switch {
	case r.app.isCompose():
		misplaced := slices.ContainsFunc(v.workloads, func(w workload) bool { return w.node != r.composeNode() })
		if v.isComplete(r.app) && !stopped && !misplaced && !r.composeIsOutdated() {
			return nil
		}
		last = r.composeUp(misplaced)
	case !v.isComplete(r.app):
		last = r.apply("")
	case stopped:
		last = r.wherry("scale %s --replicas %d", r.app.workload, r.app.replicas())
	default:
		return nil
	}
	if !last.ok() {
		time.Sleep(time.Second)
		return fmt.Errorf("the user cannot start it: %v", last)
	}
	return errResumed
}

// composeIsOutdated reports whether the services have different versions, as after a killed `up`.
func (r *recovery) composeIsOutdated() bool {
	return r.view.workloads[0].version != r.view.workloads[1].version
}

// composeNode returns the node for the Compose project: that of its first claim on a node of the cluster.
func (r *recovery) composeNode() string {
	nodes := r.cluster.nodeNames()
	for _, claim := range r.app.claims() {
		if node := r.view.node(claim); slices.Contains(nodes, node) {
			return node
		}
	}
	for _, w := range r.view.workloads {
		if slices.Contains(nodes, w.node) {
			return w.node
		}
	}
	return nodes[0]
}

// composeUp starts the Compose project on one node, as docs/from-compose.md says.
func (r *recovery) composeUp(misplaced bool) result {
	node := r.composeNode()
	elsewhere := slices.DeleteFunc(r.app.claims(), func(claim string) bool { return r.view.node(claim) == "" || r.view.node(claim) == node })
	if misplaced || len(elsewhere) > 0 {
		r.compose("down")
	}
	for _, claim := range elsewhere {
		if moved := r.wherry("volume move %s %s", claim, node); lacksSpace.MatchString(moved.stderr) {
			r.cluster.loosen(r.call)
		}
	}
	return r.apply(" --empty --node " + node)
}

// awaitsGrowth reports whether a claim's pod lacks the requested space. The claim's status can lag a minute behind.
func (a *app) awaitsGrowth(c *corev1.PersistentVolumeClaim) bool {
	const overhead = 6 << 20 // of a small ext4
	wanted := c.Spec.Resources.Requests.Storage().Value()
	if wanted <= c.Status.Capacity.Storage().Value() || wanted == a.refusedSizes[c.Name] || !slices.Contains(a.claims(), c.Name) {
		return false
	}
	return a.writerOf(c.Name).volume(c.Name).Capacity < wanted-overhead
}

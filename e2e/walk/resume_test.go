package walk

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

var errResumed = errors.New("the user has just started the application")

// resume starts what the user has stopped or deleted. It returns an error if there was anything to do.
func (r *recovery) resume() error {
	v := r.view
	for _, p := range v.pods {
		// As with Docker, an interrupted `compose run --rm` leaves its container.
		if p.Labels["compose.wherry.dev/run"] != "" && p.DeletionTimestamp == nil {
			if !r.failed && r.exclusive && slices.Contains(r.actions, "compose-run") { // a restore may bring a pod back
				r.fail(checkRest, "`compose run --rm` has left the container %s", p.Name)
			}
			r.wherry("delete pod %s --wait=false", p.Name)
			return errResumed
		}
	}
	for _, c := range v.claims {
		isAside := !slices.Contains(r.app.claims(), c.Name) && claims.Bound(&c)
		if isLeftByPopulate(&c) || isAside && v.checkReady(r.app) == nil {
			r.wherry("delete pvc %s", c.Name)
			return errResumed
		}
		// Without the capability CAP_SYS_RESOURCE, a volume grows only while no pod uses it.
		pending := func(c corev1.PersistentVolumeClaimCondition) bool {
			return c.Type == corev1.PersistentVolumeClaimFileSystemResizePending
		}
		request := fmt.Sprint(c.Name, c.Spec.Resources.Requests.Storage(), r.freed) // a restart on a full disk was in vain
		needsRestart := slices.ContainsFunc(c.Status.Conditions, pending) && r.app.awaitsGrowth(&c)
		if needsRestart && !r.restarted[request] && v.checkReady(r.app) == nil {
			r.restarted[request] = true
			r.stop()
			return errResumed
		}
	}
	blocked := r.blocked
	r.blocked = time.Time{}
	if !r.disturbed || v.terminating {
		return nil
	}
	stopped := slices.ContainsFunc(v.workloads, func(w workload) bool { return w.replicas != r.app.replicas() })
	var last result
	switch {
	case v.holdsDeletedClaim():
		last = r.wherry("delete pods --all")
	case r.app.isCompose() && slices.ContainsFunc(v.volumes, isSearchedFor): // its node is not known yet
		return nil
	case r.app.isCompose():
		misplaced := slices.ContainsFunc(v.workloads, func(w workload) bool { return w.node != r.composeNode() }) || r.isSplit()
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
	if last.ok() {
		return errResumed
	}
	r.blocked = cmp.Or(blocked, time.Now())
	time.Sleep(time.Second)
	return fmt.Errorf("the user cannot start the application: %v", last)
}

func isSearchedFor(pv corev1.PersistentVolume) bool {
	return claims.HoldOf(&pv).Reason == claims.Searching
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

// composeUp starts the Compose project on one node, as docs/reference/compose.md says.
func (r *recovery) composeUp(misplaced bool) result {
	node := r.composeNode()
	elsewhere := slices.DeleteFunc(r.app.claims(), func(claim string) bool {
		return r.view.node(claim) == "" || r.view.node(claim) == node
	})
	if misplaced || len(elsewhere) > 0 {
		r.compose("down")
	}
	for _, claim := range elsewhere {
		r.freesSpace(r.wherry("volume move %s %s", claim, node).stderr)
	}
	apply := r.apply
	if slices.ContainsFunc(r.view.volumes, func(v corev1.PersistentVolume) bool { return len(claims.HoldOf(&v).Images) > 0 }) {
		apply = r.applyLastVersions // after the restore of the state, no other version starts
	}
	up := apply(" --empty --node " + node)
	for _, gone := range goneClaim.FindAllStringSubmatch(up.stderr, -1) {
		if !r.shell("%s", gone[1]).ok() { // the data may have been purged
			up = apply(" " + gone[2] + " --node " + node)
		}
	}
	r.freesSpace(up.stderr)
	return up
}

// goneClaim matches the command and the flag that `compose up` offers for a deleted claim.
var goneClaim = regexp.MustCompile("bring it back with `(wherry [^`]+)`.* pass (--empty=\\S+)")

// isSplit reports whether the claims of a pod rest on different nodes, or on a node that its template excludes.
func (r *recovery) isSplit() bool {
	if r.view == nil || slices.ContainsFunc(slices.Collect(maps.Values(r.view.transfers())), claims.Transfer.Active) {
		return false
	}
	return slices.ContainsFunc(r.app.writers, func(w *writer) bool {
		nodes := map[string]bool{}
		for _, claim := range w.claims {
			nodes[r.view.node(claim)] = true
		}
		for _, selecting := range r.view.workloads {
			nodes[selecting.node] = true
		}
		delete(nodes, "")
		return len(nodes) > 1
	})
}

// returnToLastVersion edits a workload as status advises after the restore of the state.
func (r *recovery) returnToLastVersion(claim string) {
	if r.app.isCompose() {
		r.applyLastVersions("")
		return
	}
	const replace = `{"op": "replace", "path": "/spec/template/spec/containers/0/%s", "value": "%s"}`
	last, _, _ := r.app.writerOf(claim).state()
	r.wherry("patch %s --type json -p '[%s, %s]'", r.app.workloadOf(claim),
		fmt.Sprintf(replace, "image", imageOf(last.Version)), fmt.Sprintf(replace, "args/1", fmt.Sprint("version-", last.Version)))
	r.wherry("delete pods --field-selector status.phase=Pending")
}

// applyLastVersions runs `compose up` with the versions that have run last. It uses a copy, because the version of the file only grows.
func (r *recovery) applyLastVersions(flags string) result {
	file := r.app.name + "/last.yaml"
	commands := ""
	for _, w := range r.app.writers {
		last, _, _ := w.state()
		commands += fmt.Sprintf("/^  %s:/,/labels:/{%s}; ", w.name, setVersion(fmt.Sprint("version-", last.Version), imageOf(last.Version)))
	}
	r.must(r.shell("sed -E '%s' %s >%s", commands, r.app.file, file))
	return r.shell("%s%s", upCommand(file), flags)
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

// holdsDeletedClaim reports whether a pod keeps a deleted claim from going, as after a deletion that the user has not finished.
func (v *view) holdsDeletedClaim() bool {
	return slices.ContainsFunc(v.pods, func(p corev1.Pod) bool {
		return p.Spec.NodeName != "" && p.DeletionTimestamp == nil && slices.ContainsFunc(claims.OfPod(&p), func(use claims.Use) bool {
			c := v.claim(use.Claim)
			return c != nil && c.DeletionTimestamp != nil
		})
	})
}

package problems

import (
	"bytes"
	"fmt"
	"iter"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/snapshots"
)

// checkDeletions reports the objects that stay Terminating.
func checkDeletions(s *search) {
	var stuck []*Finding
	// A namespace, a definition and an owner each wait for other objects. These maps have one such object.
	contents := map[api.Key]*Finding{}
	dependents := map[ownerID]*Finding{}
	for r, obj := range terminating(s.snap) {
		f := s.add(stuckDeletion(s, r.Key, obj))
		stuck = append(stuck, f)
		contents[namespaceKey(r.Namespace)] = f
		contents[keyOf(definitions, "", r.Resource)] = f
		for _, uid := range r.Index.Owners {
			dependents[ownerID{r.Namespace, uid}] = f
		}
	}
	apiDown := firstWithReason(s, reasonAPIDown)
	alike := firstOfGroup[[2]string]{} // one missing controller holds many objects
	for _, f := range stuck {
		r, _ := s.snap.Get(f.Key)
		f.blame(contents[f.Key])
		f.blame(dependents[ownerID{r.Namespace, r.UID}])
		switch f.Resource {
		case volumeClaims:
			explainHeldClaim(s, f)
		case namespaces:
			f.blame(apiDown) // the namespace's objects in that API cannot be deleted
		}
		if !f.Quiet && f.Parent == nil {
			alike.add([2]string{f.Namespace, f.Cause}, f)
		}
	}
}

// ownerID is an owner as the objects of one namespace refer to it.
type ownerID struct {
	namespace string
	uid       string
}

// maxTerminating limits the objects of one resource and namespace that a search reports. No quota counts Events, and their owners can
// form a chain that each finding follows to its root.
const maxTerminating = 500

// terminating yields the objects of all resources that are being deleted, up to maxTerminating.
func terminating(snap *store.Snapshot) iter.Seq2[*api.Record, api.Object] {
	return func(yield func(*api.Record, api.Object) bool) {
		for _, resource := range slices.Sorted(snap.Resources()) {
			perNamespace := map[string]int{}
			for r := range snap.Raw().Scan(resource, "", api.Key{}) {
				if !r.Index.Deleting || perNamespace[r.Namespace] == maxTerminating {
					continue
				}
				perNamespace[r.Namespace]++
				obj := snap.Lookup(r.Key)
				if obj == nil || obj.GetDeletionTimestamp() == nil {
					continue
				}
				if !yield(r, obj) {
					return
				}
			}
		}
	}
}

func firstWithReason(s *search, reason string) *Finding {
	for _, f := range s.Findings {
		if f.Reason == reason {
			return f
		}
	}
	return nil
}

func stuckDeletion(s *search, key api.Key, obj api.Object) *Finding {
	since := obj.GetDeletionTimestamp().Time
	f := &Finding{
		Key:    key,
		Aspect: aspectDeletion,
		Reason: "StuckTerminating",
		Since:  since,
		Cause:  "it was deleted, but does not go away",
		Advice: "See what it waits for",
		Remedy: describeObject(key),
		Quiet:  s.now.Sub(since) < patience,
	}
	switch o := obj.(type) {
	case *corev1.Pod:
		if s.event(o, messages.FailedKillPod).Message != "" { // not quoted, because bug reports include the cause
			f.Cause = "it was deleted, but its node fails to stop its containers or to release its volumes or devices"
			f.suggest("Its Events say why", remedy.Wherry(key.Namespace, "events --for %s", target(key)))
		}
		explainAbsentDriver(s, f, o)
		f.blame(s.failure(nodeKey(o.Spec.NodeName)))
	case *corev1.PersistentVolume:
		f.blame(s.failure(nodeKey(claims.Home(o))))
	}
	explainFinalizers(f, obj)
	if key.Resource == snapshots.Resource || key.Resource == snapshots.ContentResource {
		explainHeldSnapshot(s, f, obj)
	}
	return f
}

// explainFinalizers names the first finalizer of another controller, or else the last of the cluster's own.
func explainFinalizers(f *Finding, obj api.Object) {
	const waits = "it was deleted, but waits for the finalizer %s, which %s"
	for i, name := range obj.GetFinalizers() {
		if removal, ok := builtinFinalizers[name]; ok {
			f.Cause = fmt.Sprintf(waits, name, removal)
			continue
		}
		patch := remedy.Format(`[{"op":"remove","path":"/metadata/finalizers/%s"}]`, remedy.Index(i))
		f.Cause = fmt.Sprintf(waits, name, controllerOfFinalizer(obj, name)+" should remove")
		f.Advice = "Start that controller. If it is gone for good, skip its clean-up"
		f.Remedy = remedy.Wherry(f.Key.Namespace, "patch %s --type=json -p %s", target(f.Key), patch)
		return
	}
}

// controllerOfFinalizer names the controller that has added a finalizer, as far as the managed fields
// show it.
func controllerOfFinalizer(obj api.Object, finalizer string) string {
	entry := []byte(`v:\"` + finalizer + `\"`)
	for _, m := range slices.Backward(obj.GetManagedFields()) {
		byPerson := strings.HasPrefix(m.Manager, "kubectl")
		if m.FieldsV1 != nil && !byPerson && bytes.Contains(m.FieldsV1.GetRawBytes(), entry) {
			return "the controller " + strconv.Quote(m.Manager)
		}
	}
	return "the controller that added it"
}

// builtinFinalizers says when the cluster removes its own finalizers.
var builtinFinalizers = map[string]string{
	claims.Finalizer:                 "the cluster removes when no pod uses the claim",
	resourcev1.Finalizer:             "the cluster removes when no pod uses the claim's devices",
	claims.VolumeFinalizer:           "the cluster removes when the volume's claim is deleted",
	claims.AttributesFinalizer:       "the cluster removes when no volume and no claim names the class",
	claims.DataFinalizer:             "its node removes when the data are in the trash",
	claims.CopiesFinalizer:           "the cluster removes when all nodes of its move are back",
	metav1.FinalizerDeleteDependents: "the cluster removes when the objects that it owns are gone",

	"customresourcecleanup.apiextensions.k8s.io": "the cluster removes when the objects of its kind are gone",
}

// explainHeldClaim names the pod that keeps a deleted claim.
func explainHeldClaim(s *search, f *Finding) {
	claim := get[*corev1.PersistentVolumeClaim](s, f.Key)
	for _, p := range podsNaming(s, claim) {
		if !claims.InUse(claim, p) {
			continue
		}
		pod := keyOf(pods, p.Namespace, p.Name)
		f.refine(f.Cause+"; pod "+p.Name+" uses it", pod)
		f.blame(s.find(pod, aspectDeletion))
		warning := "The claim's data are deleted as soon as that pod ends"
		if v := localVolume(s, claim); v != nil && claims.HoldOf(v).Unsettled() { // the pod waits for the claim, too
			warning = "The cluster's state was restored. The claim goes when that pod ends, but data that were brought back since stay"
			f.Quiet = s.recent(f.Since, moment)
			if waiting := s.find(pod, aspectWorking); waiting != nil && waiting.Root().Reason == reasonNotStarting {
				waiting.Root().blame(f)
			}
		}
		f.suggest(warning+". If you want that", s.ending(warning, deleteObject(pod), pod))
		return
	}
}

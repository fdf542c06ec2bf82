package problems

import (
	"bytes"
	"cmp"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/store"
)

const reasonResourceNotReady = "ResourceNotReady"

// ofOperator reports whether a resource is a custom resource. The kinds of the Gateway API have their own rules.
func ofOperator(snap *store.Snapshot, resource string) bool {
	kind, served := snap.Codec().Kinds().ByKey(resource)
	return served && kind.Schema != nil && kind.Group != "gateway.networking.k8s.io"
}

// ReportsReadiness reports whether an object is a custom resource with the condition Ready, which checkCustomResources reads.
func ReportsReadiness(snap *store.Snapshot, key api.Key) bool {
	obj := customObject(snap, key)
	return obj != nil && readinessOf(key, obj) != nil
}

// customObject returns a custom resource as it is stored, or nil. Unlike Lookup, it never waits for a conversion webhook, and
// does not displace the controllers' objects from the cache.
func customObject(snap *store.Snapshot, key api.Key) *api.Dynamic {
	r, exists := snap.Get(key)
	obj := &api.Dynamic{}
	if !exists || !ofOperator(snap, key.Resource) || obj.Unmarshal(r.Full()) != nil {
		return nil
	}
	return obj
}

// checkCustomResources reports the custom resources whose condition Ready is not True.
func checkCustomResources(s *search) {
	var buffer []byte
	for resource := range s.snap.Resources() {
		if !ofOperator(s.snap, resource) {
			continue
		}
		worthDecoding := mayBeUnready
		if resource == argoApplications {
			worthDecoding = applicationMayBeUnready
		}
		for r := range s.snap.Scan(resource, "", api.Key{}) {
			buffer = r.AppendTo(buffer[:0])
			if r.Index.Deleting || !worthDecoding(buffer) {
				continue
			}
			if obj := customObject(s.snap, r.Key); obj != nil {
				checkReadiness(s, r.Key, obj)
			}
		}
	}
}

// mayBeUnready reports whether a stored custom resource is worth decoding. Its JSON has sorted keys and no white space, so
// the status of a condition is the last one before its type.
func mayBeUnready(encoded []byte) bool {
	const status = `"status":"`
	for {
		before, after, found := bytes.Cut(encoded, []byte(`"type":"Ready"`))
		if !found {
			return false
		}
		if at := bytes.LastIndex(before, []byte(status)); at < 0 || !bytes.HasPrefix(before[at+len(status):], []byte(`True"`)) {
			return true
		}
		encoded = after
	}
}

// condition is an entry of status.conditions, whose fields may be missing or have any type.
type condition map[string]any

func (c condition) text(field string) string {
	text, _ := c[field].(string)
	return text
}

// readinessOf returns the condition Ready, or nil.
func readinessOf(key api.Key, obj *api.Dynamic) condition {
	if key.Resource == argoApplications {
		return applicationReadiness(obj)
	}
	ready := conditionOf(obj, "Ready")
	// After a remediation, a HelmRelease's Ready says only that the rollback has succeeded. Released has the failure.
	if key.Resource == fluxReleases && ready.text("status") == "False" && strings.HasSuffix(ready.text("reason"), "Succeeded") {
		if released := conditionOf(obj, "Released"); released.text("status") == "False" {
			ready["message"] = clip(released.text("message")) + "; " + ready.text("message")
		}
	}
	return ready
}

// conditionOf returns the condition of a type, or nil.
func conditionOf(obj *api.Dynamic, conditionType string) condition {
	for _, entry := range listAt(obj, "status", "conditions") {
		if c, _ := entry.(map[string]any); c["type"] == conditionType {
			return c
		}
	}
	return nil
}

// listAt returns a list in a custom resource, or nil.
func listAt(obj *api.Dynamic, path ...string) []any {
	value, _, _ := unstructured.NestedFieldNoCopy(obj.Content, path...)
	list, _ := value.([]any)
	return list
}

// checkReadiness reports a custom resource by its condition Ready. Some controllers set the condition to Unknown for each
// attempt, which resets its time. So a failure lasts from the first search that has seen it until the object is ready.
func checkReadiness(s *search, key api.Key, obj *api.Dynamic) {
	c := readinessOf(key, obj)
	if c == nil || c.text("status") == "True" {
		return
	}
	changed, _ := time.Parse(time.RFC3339, c.text("lastTransitionTime")) // the zero time stands for the present
	message := cmp.Or(c.text("message"), c.text("reason"), "no message")
	failure := Failure{Error: clip(withPhase(message, obj)), Since: s.past(changed)}
	earlier, failedEarlier := s.previous.unready[string(obj.UID)]
	fails := c.text("status") == "False"
	f := &Finding{
		Key:    key,
		Reason: reasonResourceNotReady,
		Advice: "Its controller reports this. Its status and its Events have the details",
		Remedy: describeObject(key),
	}
	switch {
	case fails:
		if failedEarlier && earlier.Since.Before(failure.Since) {
			failure.Since = earlier.Since
		}
		f.Cause = "it is not ready: " + failure.Error
	case failedEarlier:
		failure = earlier
		f.Cause = "its controller is trying again after a failure: " + failure.Error
	default:
		f.Cause = "its controller does not know yet whether it is ready: " + failure.Error
	}
	f.Since = failure.Since
	suspended, _, _ := unstructured.NestedBool(obj.Content, "spec", "suspend")
	hasFailed := fails || failedEarlier
	f.Quiet = suspended || !hasFailed
	if !f.Quiet {
		s.unready[string(obj.UID)] = failure
		f.Quiet = s.recent(f.Since, patience)
	}
	s.add(f)
}

// withPhase adds the phase of a custom resource to a message. CloudNativePG's condition says only "Cluster Is Not Ready".
func withPhase(message string, obj *api.Dynamic) string {
	phase, _, _ := unstructured.NestedString(obj.Content, "status", "phase")
	reason, _, _ := unstructured.NestedString(obj.Content, "status", "phaseReason")
	switch {
	case phase == "":
		return message
	case reason == "":
		return message + " (phase: " + phase + ")"
	default:
		return message + " (phase: " + phase + ": " + reason + ")"
	}
}

// blameDependents leads from each custom resource to a problem of an object that it owns, directly or through others.
func blameDependents(s *search) {
	for _, f := range s.Findings { // without those that the loop adds, which the chains cover
		root := f.Root()
		summarizedPod := f.Resource == pods && f.Parent != nil && f.Parent.detail != nil // its workload stands for it
		if f.Aspect != aspectWorking || root.Quiet || summarizedPod {
			continue
		}
		if s.isSilenced(root) {
			continue
		}
		cause := f
		for _, owner := range s.owners(f.Key) {
			if owner.Namespace != f.Namespace {
				break // a tenant must not be able to hide the problem of a cluster-wide object
			}
			if ofOperator(s.snap, owner.Resource) {
				cause = blameDependent(s, owner, cause)
			}
		}
	}
}

// blameDependent makes the finding of an owner, which may be new, a consequence of cause, and returns it.
func blameDependent(s *search, owner api.Key, cause *Finding) *Finding {
	f := s.failure(owner)
	if f == nil {
		f = s.add(&Finding{
			Key:    owner,
			Reason: "DependentFailing",
			Since:  cause.Since,
			Cause:  "a " + strings.ToLower(cause.Kind) + " that it owns does not work",
		})
	}
	f.blame(cause)
	return f
}

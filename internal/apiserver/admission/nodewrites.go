package admission

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/api/equality"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/level"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// NodeWrite is a write that a node may make.
type NodeWrite struct {
	// Resource is the resource as in api.Key, followed by "/" and the subresource if there is one.
	Resource   string
	Operations []string
	// Fields lists the fields that may change, by their names in YAML. "[key]" selects one entry of a map.
	// valueRules limits their values.
	Fields []string
	// check verifies that the object is the node's own, and that the new values are acceptable.
	check func(r *Request) error
}

// NodeWrites returns all writes that a node may make, whatever RBAC grants. The result must not be modified.
func NodeWrites() []NodeWrite { return nodeWrites }

var nodeWrites = func() []NodeWrite {
	in := func(parent, names string) (out []string) {
		for name := range strings.FieldsSeq(names) {
			out = append(out, parent+name)
		}
		return out
	}
	annotations := func(keys ...string) (out []string) {
		for _, key := range keys {
			out = append(out, "metadata.annotations["+key+"]")
		}
		return out
	}
	const leases, csiNodes = "leases.coordination.k8s.io", "csinodes.storage.k8s.io"
	create := []string{Create}
	update := []string{Update}
	put := []string{Create, Update}
	remove := []string{Delete}
	return []NodeWrite{
		{"nodes", create, append(annotations(level.Annotation, assignment.CSINodeIDs), "metadata.labels", "spec.taints"), ownNode},
		{"nodes", update, append(annotations(level.Annotation, assignment.CSINodeIDs), "metadata.labels"), ownNode},
		{"nodes/status", update, slices.Concat(
			annotations(assignment.PortsInUse, assignment.MACAddresses, claims.LocalCapacity, claims.SnapshotCount, claims.NoTrash),
			annotations(claims.UnclaimedAnnotation, claims.ReplicaKey, claims.ReplicaSupport),
			in("status.", "capacity allocatable conditions addresses daemonEndpoints nodeInfo images volumesInUse"),
			in("status.", "declaredFeatures runtimeHandlers features")), ownNode},
		{"pods/status", update, in("status.", `observedGeneration phase conditions message reason hostIP hostIPs podIP podIPs startTime
			initContainerStatuses containerStatuses ephemeralContainerStatuses allocatedResources resources`), ownPod},
		{"pods", remove, nil, ownPod},
		{deviceclaims.Slices, remove, nil, ownSlice},
		{"persistentvolumes", update, append(annotations(claims.HasData), "metadata.finalizers"), ownVolume},
		{"persistentvolumeclaims/status", update, in("status.", "capacity[storage] conditions allocatedResourceStatuses"), ownClaim},
		{leases, put, []string{"metadata.ownerReferences", "spec.holderIdentity", "spec.leaseDurationSeconds",
			"spec.renewTime"}, ownObject},
		{csiNodes, put, []string{"metadata.ownerReferences", "spec.drivers"}, ownObject},
		{"events", put, in("", `metadata.generateName involvedObject reason message source firstTimestamp lastTimestamp count type
			reportingComponent reportingInstance`), ownEvent},
		{"certificatesigningrequests.certificates.k8s.io", create, []string{"metadata.generateName", "spec"}, nil},
		{"podcertificaterequests.certificates.k8s.io", create, in("", "metadata.generateName metadata.ownerReferences spec"),
			ownPodRequest},
		// Only the eviction of a pod makes this write: a node is not authorized to request it.
		{"poddisruptionbudgets.policy/status", update, in("status.", "disruptionsAllowed disruptedPods conditions"), nil},
	}
}()

// serverFields identify an object or are maintained by the server, which checks them for all users.
var serverFields = []string{
	"kind", "apiVersion", "metadata.name", "metadata.namespace", "metadata.uid", "metadata.resourceVersion",
	"metadata.creationTimestamp", "metadata.generation", "metadata.managedFields",
}

func findNodeWrite(resource, operation string) (NodeWrite, bool) {
	i := slices.IndexFunc(nodeWrites, func(w NodeWrite) bool { return w.Resource == resource && slices.Contains(w.Operations, operation) })
	if i < 0 {
		return NodeWrite{}, false
	}
	return nodeWrites[i], true
}

// RestrictNode refuses a write of a node unless NodeWrites allows it. It shortens free text that is too long.
func RestrictNode(r *Request) error {
	if r.Node == "" || r.Kind.Computed {
		return nil
	}
	resource := r.Kind.KeyResource()
	about := r.Object
	if r.Subresource != "" {
		resource += "/" + r.Subresource
	}
	if about == nil {
		about = r.Old
	}
	refuse := func(err error) error {
		return apierr.Forbidden(r.Kind.KeyResource(), about.GetName(), fmt.Errorf("node %q is not allowed to %w", r.Node, err))
	}
	w, ok := findNodeWrite(resource, r.Operation)
	if !ok {
		return refuse(fmt.Errorf("%s %s", strings.ToLower(r.Operation), resource))
	}
	if r.deletesWithFinalizer() {
		return refuse(errors.New("delete with the propagationPolicy Foreground or Orphan"))
	}
	if r.Object != nil {
		old := r.Old
		if old == nil {
			old = r.Kind.New()
		}
		var changed []string
		w.others("", reflect.ValueOf(r.Object).Elem(), reflect.ValueOf(old).Elem(), func(path string, _ func()) {
			changed = append(changed, path)
		})
		if len(changed) > 0 {
			slices.Sort(changed)
			return refuse(fmt.Errorf("modify %s", strings.Join(changed, ", ")))
		}
		if err := w.limitValues(r.Object, r.Old); err != nil {
			return refuse(err)
		}
	}
	if w.check != nil {
		if err := w.check(r); err != nil {
			return refuse(err)
		}
	}
	return nil
}

// RestoreOthers gives obj the values of old in all fields that a node may not update. resource is that of a NodeWrite. The
// objects share memory afterwards.
func RestoreOthers(resource string, obj, old api.Object) {
	w, _ := findNodeWrite(resource, Update)
	w.others("", reflect.ValueOf(obj).Elem(), reflect.ValueOf(old).Elem(), func(_ string, restore func()) { restore() })
}

// others calls found for each changed field at or below path that w does not list.
func (w NodeWrite) others(path string, is, was reflect.Value, found func(path string, restore func())) {
	listed := func(match func(string) bool) bool {
		return slices.ContainsFunc(w.Fields, match) || slices.ContainsFunc(serverFields, match)
	}
	below := func(separator string) bool {
		return listed(func(f string) bool { return strings.HasPrefix(f, path) && strings.HasPrefix(f[len(path):], separator) })
	}
	switch {
	case listed(func(f string) bool { return f == path }):
	case path == "" || below("."):
		for i, f := range fieldsOf(is.Type()) {
			w.others(strings.Trim(path+"."+f.name, "."), is.Field(i), was.Field(i), found)
		}
	case below("["):
		w.otherEntries(path, is, was, found)
	case !equality.Semantic.DeepEqual(is.Addr().Interface(), was.Addr().Interface()):
		found(path, func() { is.Set(was) })
	}
}

// otherEntries is like others, for the entries of a map.
func (w NodeWrite) otherEntries(path string, is, was reflect.Value, found func(path string, restore func())) {
	added := slices.DeleteFunc(is.MapKeys(), func(key reflect.Value) bool { return was.MapIndex(key).IsValid() })
	for _, key := range append(added, was.MapKeys()...) {
		entry := path + "[" + key.String() + "]"
		a := is.MapIndex(key)
		b := was.MapIndex(key)
		if slices.Contains(w.Fields, entry) {
			continue // the node may write this entry
		}
		inBoth := a.IsValid() && b.IsValid()
		if inBoth && equality.Semantic.DeepEqual(a.Interface(), b.Interface()) {
			continue
		}
		found(entry, func() {
			if is.IsNil() {
				is.Set(reflect.MakeMap(is.Type()))
			}
			is.SetMapIndex(key, b)
		})
	}
}

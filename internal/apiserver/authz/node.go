package authz

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/settings"
)

// nodeRules returns the permissions of a node that do not depend on its pods:
// its writes, and reads of the objects that are sent to all nodes. nodeMay
// decides all other requests.
func nodeRules() []rbacv1.PolicyRule {
	rules := []rbacv1.PolicyRule{
		rule("authentication.k8s.io", "tokenreviews", "create"),
		rule("authorization.k8s.io", "localsubjectaccessreviews subjectaccessreviews", "create"),
		rule("", "nodes", "create"),
		rule("", "events", "create", "patch", "update"),
		rule("events.k8s.io", "events", "create", "patch", "update"),
		rule("certificates.k8s.io", "certificatesigningrequests", "create", "get", "list", "watch"),
		rule("certificates.k8s.io", "podcertificaterequests", "create"),
	}
	for _, k := range assignment.Kinds() {
		if k.To == assignment.Everyone {
			r := schema.ParseGroupResource(k.Resource)
			rules = append(rules, rule(r.Group, r.Resource, "get", "list", "watch"))
		}
	}
	return rules
}

// nodeMay returns why a request of a node is refused, or "" if it is allowed.
func (z *Authorizer) nodeMay(a Attributes, node string) string {
	none := fmt.Sprintf("no relationship found between node %q and this object", node)
	if a.Path != "" {
		return none
	}
	for _, r := range z.node {
		if Allows(r, a) {
			return ""
		}
	}
	t := a.Target
	switch t.Group + "/" + t.Resource {
	case "/nodes":
		if t.Name == node && a.Verb != "delete" {
			return ""
		}
		return fmt.Sprintf("node %q is not allowed to modify node %q", node, t.Name)
	case "/pods":
		return z.nodeMayPod(a, node)
	case "coordination.k8s.io/leases":
		if t.Namespace == corev1.NamespaceNodeLease && t.Name == node {
			return ""
		}
		return fmt.Sprintf("can only access node lease with the same name as the requesting node (%q)", node)
	case "storage.k8s.io/csinodes":
		if t.Name == node && t.Subresource == "" {
			return ""
		}
		return fmt.Sprintf("can only access CSINode with the same name as the requesting node (%q)", node)
	case "storage.k8s.io/volumeattachments":
		if a.Verb == "get" && z.isOf(node, api.Key{Resource: "volumeattachments.storage.k8s.io", Name: t.Name}) {
			return ""
		}
		return none
	case "resource.k8s.io/resourceslices":
		getsOrDeletes := a.Verb == "get" || a.Verb == "delete"
		if getsOrDeletes && z.isOf(node, api.Key{Resource: deviceclaims.Slices, Name: t.Name}) {
			return ""
		}
		return "can only get and delete the ResourceSlices of the requesting node"
	}
	key := api.Key{Resource: schema.GroupResource{Group: t.Group, Resource: t.Resource}.String(), Namespace: t.Namespace, Name: t.Name}
	if k := assignment.KindOf(key.Resource); k == nil || k.To != assignment.Users {
		return none
	}
	// Admission checks that a requested token is bound to one of the node's pods.
	token := key.Resource == "serviceaccounts" && t.Subresource == "token" && a.Verb == "create"
	readVerb := a.Verb == "get" || a.Verb == "list" || a.Verb == "watch"
	objectOrStatus := t.Subresource == "" || t.Subresource == "status"
	read := readVerb && objectOrStatus
	write := a.Verb == "patch" || a.Verb == "update"
	readOrWrite := read || write
	isSettings := key == settings.Key || key == settings.LoginsKey
	singleObject := t.Name != "" && t.Subresource == ""
	switch {
	case read && isSettings: // every node needs them, whatever its pods
		return ""
	case singleObject && readOrWrite && z.keeps(node, key): // admission limits what a write may change
		return ""
	case key.Resource == "persistentvolumeclaims" && t.Subresource == "status" && write: // after the node has expanded a volume
		read = true
	}
	switch {
	case !read && !token:
		return "can only read resources of this type"
	case t.Name == "":
		return "can only read individual resources of this type"
	case !z.podsName(node, key):
		return none
	}
	return ""
}

// nodeMayPod decides about a request for a pod: a node may access its own pods,
// one at a time. A request for a missing pod is allowed, so that it is answered
// with 404.
func (z *Authorizer) nodeMayPod(a Attributes, node string) string {
	t := a.Target
	if t.Name == "" {
		return "nodes may read only single pods that are bound to them"
	}
	if nodeMayAskOfPod(a.Verb, t.Subresource) && z.isOf(node, api.Key{Resource: "pods", Namespace: t.Namespace, Name: t.Name}) {
		return ""
	}
	return fmt.Sprintf("node %q may only touch pods bound to itself", node)
}

// nodeMayAskOfPod reports whether a node may make a request for one of its own pods. It may not write the pod itself,
// because the spec decides which Secrets the node may read.
func nodeMayAskOfPod(verb, subresource string) bool {
	switch subresource {
	case "":
		return verb == "get" || verb == "delete"
	case "status", "eviction":
		return true
	}
	return false
}

// isOf reports whether an object's spec.nodeName is node, or the object is missing.
func (z *Authorizer) isOf(node string, key api.Key) bool {
	snap, err := z.snapshot()
	if err != nil {
		return false
	}
	r, ok := snap.Get(key)
	return !ok || r.Index.Fields.Get("spec.nodeName") == node
}

// keeps reports whether an object belongs to the node itself, such as a volume whose data is
// on the node.
func (z *Authorizer) keeps(node string, key api.Key) bool {
	on := assignment.KindOf(key.Resource).On
	if on == nil {
		return false
	}
	snap, err := z.snapshot()
	if err != nil {
		return false
	}
	obj := snap.Lookup(key)
	return obj != nil && slices.Contains(on(obj), node)
}

// podsName reports whether a pod of the node names the object, directly or
// through another object.
func (z *Authorizer) podsName(node string, key api.Key) bool {
	snap, err := z.snapshot()
	if err != nil {
		return false
	}
	seen := map[api.Key]bool{}
	for r := range snap.ByField("pods", "spec.nodeName", node) {
		assignment.Reach(seen, []api.Key{r.Key}, snap.Lookup)
		if seen[key] {
			return true
		}
	}
	return false
}

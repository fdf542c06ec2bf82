package openapi

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/wherry-project/wherry/internal/api"
)

// The media types of bodies.
const (
	mediaJSON     = "application/json"
	mediaYAML     = "application/yaml"
	mediaProtobuf = "application/vnd.kubernetes.protobuf"
)

// media returns the media types of a kind's objects, and of its patches. Clients such as kubectl apply choose the
// type of a patch by this list. Custom resources have neither protobuf nor strategic merge patches.
func media(k *api.Kind) (objects, patches []string) {
	objects = []string{mediaJSON, mediaYAML}
	patches = []string{"application/apply-patch+yaml", "application/json-patch+json", "application/merge-patch+json"}
	if k.Schema == nil {
		return append(objects, mediaProtobuf), append(patches, "application/strategic-merge-patch+json")
	}
	return objects, patches
}

// operation is one method of a path, independent of the OpenAPI version.
type operation struct {
	id, text, action string
	gvk              schema.GroupVersionKind
	params           []param
	// in and out are the models of the request and response bodies. They are empty
	// if there is no body, or if it is a stream.
	in, out string
	media   []string // of the response
	patch   []string // the media types of a patch; nil for other operations
	created bool     // may return 201
}

type param struct{ name, in, typ, text string }

// route is a path with its operations.
type route struct {
	path   string
	params []param
	ops    map[string]*operation // by method
}

// router builds the routes of the kinds.
type router struct {
	s      *shaper
	status string // models
	delete string
	routes []*route
}

func newRouter(s *shaper, kinds []*api.Kind) *router {
	r := &router{s: s}
	r.status = s.body(&metav1.Status{}, schema.GroupVersionKind{Version: "v1", Kind: "Status"})
	r.delete = s.body(&metav1.DeleteOptions{}, optionGVKs(kinds)...)
	s.out[patchModel] = node{
		"type": "object", "description": "Patch is provided to give a concrete name and type to the Kubernetes PATCH request body.",
	}
	for _, k := range kinds {
		r.kind(k)
	}
	return r
}

const patchModel = "io.k8s.apimachinery.pkg.apis.meta.v1.Patch"

// optionGVKs returns the group-version-kinds of DeleteOptions, which clients may
// send in every group and version.
func optionGVKs(kinds []*api.Kind) []schema.GroupVersionKind {
	out := []schema.GroupVersionKind{{Version: "v1", Kind: "DeleteOptions"}}
	seen := map[schema.GroupVersion]bool{{Version: "v1"}: true}
	for _, k := range kinds {
		if gv := k.GVK().GroupVersion(); !seen[gv] {
			seen[gv] = true
			out = append(out, gv.WithKind("DeleteOptions"))
		}
	}
	return out
}

func (r *router) kind(k *api.Kind) {
	model, list := r.s.kind(k)
	root := "/" + groupPath(k) + "/"
	base := "/" + groupPath(k) + "/"
	var inNamespace []param
	if k.Namespaced {
		base += "namespaces/{namespace}/"
		inNamespace = []param{{"namespace", "path", "string", "The namespace of the object."}}
		if slices.Contains(k.Verbs, "list") {
			r.add(&route{path: root + k.Resource, ops: map[string]*operation{"get": r.op(k, "list", "ForAllNamespaces", "", list)}})
		}
	}
	many := &route{path: base + k.Resource, params: inNamespace, ops: map[string]*operation{}}
	named := append([]param{{"name", "path", "string", "The name of the " + k.Kind + "."}}, inNamespace...)
	objectRoute := &route{path: base + k.Resource + "/{name}", params: named, ops: map[string]*operation{}}
	for _, verb := range k.Verbs {
		switch verb {
		case "list":
			many.ops["get"] = r.op(k, "list", "", "", list)
		case "create":
			many.ops["post"] = r.op(k, "post", "", model, model)
		case "deletecollection":
			many.ops["delete"] = r.op(k, "deletecollection", "", r.delete, r.status)
		case "get":
			objectRoute.ops["get"] = r.op(k, "get", "", "", model)
		case "update":
			objectRoute.ops["put"] = r.op(k, "put", "", model, model)
		case "patch":
			objectRoute.ops["patch"] = r.op(k, "patch", "", patchModel, model)
		case "delete":
			gone := r.status
			if k.DeleteAnswersObject {
				gone = model
			}
			objectRoute.ops["delete"] = r.op(k, "delete", "", r.delete, gone)
		}
	}
	r.add(many)
	r.add(objectRoute)
	for _, sub := range k.Subresources {
		r.sub(k, sub, model, objectRoute)
	}
}

// sub adds the route of a subresource. Its operations refer to the kind of their
// body.
func (r *router) sub(k *api.Kind, sub api.Subresource, model string, parent *route) {
	gvk := k.GVK()
	switch {
	case sub.New != nil:
		if sub.Kind != "" {
			gvk = schema.GroupVersionKind{Group: sub.Group, Version: sub.Version, Kind: sub.Kind}
		}
		if gvk.Version == "" {
			gvk.Group = k.Group
			gvk.Version = k.Version
		}
		model = r.s.body(sub.New(), gvk)
	case sub.Kind != "" || sub.Name == "log":
		model = "" // a stream
		if sub.Kind != "" {
			gvk.Kind = sub.Kind
		}
	}
	at := &route{path: parent.path + "/" + sub.Name, params: parent.params, ops: map[string]*operation{}}
	for _, verb := range sub.Verbs {
		var method, action, in string
		switch verb {
		case "get":
			method = "get"
			action = "get"
		case "create":
			method = "post"
			action = "post"
			in = model
		case "update":
			method = "put"
			action = "put"
			in = model
		case "patch":
			method = "patch"
			action = "patch"
			in = patchModel
		default:
			continue
		}
		if model == "" {
			action = "connect"
			if sub.Name == "log" {
				action = "get"
			}
		}
		op := r.op(k, action, title(sub.Name), in, model)
		op.id += "For" + strings.ToUpper(method)
		op.gvk = gvk
		if model == "" {
			op.params = streamParams(sub.Name)
			op.in = ""
		}
		at.ops[method] = op
	}
	r.add(at)
}

func (r *router) add(at *route) {
	if len(at.ops) > 0 {
		r.routes = append(r.routes, at)
	}
}

func (r *router) op(k *api.Kind, action, suffix, in, out string) *operation {
	group := title(strings.TrimSuffix(strings.Split(k.Group, ".")[0], "."))
	if k.Group == "" {
		group = "Core"
	}
	scope := ""
	if k.Namespaced && suffix != "ForAllNamespaces" {
		scope = "Namespaced"
	}
	o := &operation{
		id:     action + group + title(k.Version) + scope + k.Kind + suffix,
		text:   action + " objects of kind " + k.Kind,
		action: action, gvk: k.GVK(), in: in, out: out,
		created: action == "post" || action == "put" || action == "patch",
	}
	objects, patches := media(k)
	o.media = objects
	if action == "patch" {
		o.patch = patches
	}
	o.params = actionParams(action)
	return o
}

func title(s string) string {
	if s == "" {
		return ""
	}
	return strings.ToUpper(s[:1]) + s[1:]
}

// actionParams returns the query parameters of an action.
func actionParams(action string) []param {
	q := func(typ, text, name string) param { return param{name, "query", typ, text} }
	pretty := q("string", "If 'true', then the output is indented.", "pretty")
	dryRun := q("string", "All runs every stage of the request but does not store the result.", "dryRun")
	manager := q("string", "The name of the actor that makes the change; at most 128 printable characters.", "fieldManager")
	validation := q("string", "What to do about unknown and duplicate fields: Ignore, Warn (the default) or Strict.", "fieldValidation")
	grace := q("integer", "Seconds before the object is deleted; zero means at once.", "gracePeriodSeconds")
	policy := q("string", "What becomes of dependents: Orphan, Background or Foreground.", "propagationPolicy")
	lists := []param{
		q("boolean", "Asks for watch events of type BOOKMARK.", "allowWatchBookmarks"),
		q("string", "The token of the last page, to get the next one.", "continue"),
		q("string", "Narrows the objects by their fields.", "fieldSelector"),
		q("string", "Narrows the objects by their labels.", "labelSelector"),
		q("integer", "The greatest number of objects in one answer.", "limit"),
		q("string", "The revision that the answer is measured by.", "resourceVersion"),
		q("string", "How resourceVersion is applied: NotOlderThan or Exact.", "resourceVersionMatch"),
		q("boolean", "Begins a watch with the objects that there are.", "sendInitialEvents"),
		q("integer", "Ends the call after so many seconds.", "timeoutSeconds"),
	}
	switch action {
	case "list":
		return append(append([]param{pretty}, lists...), q("boolean", "Watch instead of list.", "watch"))
	case "post", "put":
		return []param{pretty, dryRun, manager, validation}
	case "patch":
		return []param{pretty, dryRun, manager, validation, q("boolean", "Takes fields from other managers; for apply only.", "force")}
	case "delete":
		return []param{pretty, dryRun, grace, policy, q("boolean", "Deprecated: use propagationPolicy.", "orphanDependents")}
	case "deletecollection":
		return append([]param{pretty, dryRun, grace, policy}, lists...)
	}
	return []param{pretty}
}

// streamParams returns the query parameters of a streaming subresource, which
// are the fields of its options type.
func streamParams(name string) []param {
	var docs map[string]string
	var fields []param
	of := func(typ string, names ...string) {
		for _, n := range names {
			fields = append(fields, param{n, "query", typ, docs[n]})
		}
	}
	switch name {
	case "log":
		docs = corev1.PodLogOptions{}.SwaggerDoc()
		of("string", "container", "sinceTime")
		of("boolean", "follow", "previous", "timestamps")
		of("integer", "limitBytes", "sinceSeconds", "tailLines")
	case "exec":
		docs = corev1.PodExecOptions{}.SwaggerDoc()
		of("string", "command", "container")
		of("boolean", "stderr", "stdin", "stdout", "tty")
	case "attach":
		docs = corev1.PodAttachOptions{}.SwaggerDoc()
		of("string", "container")
		of("boolean", "stderr", "stdin", "stdout", "tty")
	case "portforward":
		docs = corev1.PodPortForwardOptions{}.SwaggerDoc()
		of("integer", "ports")
	}
	return fields
}

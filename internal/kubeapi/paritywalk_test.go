package kubeapi_test

import (
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
)

// walkSteps returns calls with every verb for a missing object of every served
// kind and subresource, whether or not the kind supports the verb.
func walkSteps(kinds *api.Kinds) (out []step) {
	streams := map[string]bool{"log": true, "exec": true, "attach": true, "portforward": true, "proxy": true}
	for _, k := range kinds.All() {
		ns := ""
		if k.Namespaced {
			ns = "demo"
		}
		all := k.Group + "/" + k.Version + "/" + k.Resource + "/" + ns
		missing := all + "/none"
		merge := func(at string) step {
			return step{verb: "patch", at: at, patch: types.MergePatchType, body: `{"metadata":{"labels":{"a":"b"}}}`}
		}
		steps := []step{
			{verb: "get", at: missing}, {verb: "delete", at: missing}, merge(missing),
			{verb: "list", at: all, list: metav1.ListOptions{LabelSelector: "nobody=has"}},
			{verb: "list", at: all, list: metav1.ListOptions{FieldSelector: "spec.nothing=x"}},
			{verb: "list", at: all, list: metav1.ListOptions{ResourceVersionMatch: "Exact"}},
			{verb: "deletecollection", at: all, list: metav1.ListOptions{LabelSelector: "nobody=has"}},
			{verb: "get", at: missing, user: "jane"}, {verb: "list", at: all, user: "jane"}, {verb: "delete", at: missing, user: "jane"},
			{verb: "patch", at: missing, patch: types.ApplyPatchType, body: "a: 1"}, // without a field manager
		}
		for _, sub := range k.Subresources {
			if !streams[sub.Name] {
				steps = append(steps, step{verb: "get", at: missing + "/" + sub.Name}, merge(missing+"/"+sub.Name),
					step{verb: "get", at: missing + "/" + sub.Name, user: "jane"})
			}
		}
		out = append(out, steps...)
	}
	return out
}

// TestFrontendsAgreeOfEveryKind compares the responses over HTTP and gRPC for each
// kind.
func TestFrontendsAgreeOfEveryKind(t *testing.T) {
	a, b := start(t, options{}), start(t, options{})
	http, rpc := &overHTTP{c: a}, dialGRPC(t, b)
	differ := 0
	for _, s := range walkSteps(a.api.Kinds()) {
		x, y := http.do(t, s), rpc.do(t, s)
		x.list.ResourceVersion, y.list.ResourceVersion = "", "" // the clusters have different revisions
		if hx, gx := x.String(), y.String(); hx != gx {
			differ++
			if differ < 8 {
				t.Errorf("%s of %s as %q:\nHTTP answers\n%s\ngRPC answers\n%s", s.verb, s.at, s.user, indented(hx), indented(gx))
			}
		}
	}
	if differ > 0 {
		t.Errorf("%d answers differ", differ)
	}
}

func indented(text string) string { return "    " + strings.ReplaceAll(text, "\n", "\n    ") }

package kubeapi_test

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

// TestFrontendsAgreeOnCustomResources makes the same calls for a custom resource over HTTP and gRPC.
func TestFrontendsAgreeOnCustomResources(t *testing.T) {
	a, b := start(t, options{}), start(t, options{})
	a.define(t)
	b.define(t)
	http, rpc := &overHTTP{c: a}, dialGRPC(t, b)
	const at, widget = "example.com/v1/widgets/demo", "apiVersion: example.com/v1\nkind: Widget\nmetadata: {name: a}\n"
	for _, s := range []step{
		{verb: "create", at: at, object: widget + "spec: {size: 10}", reason: invalid},
		{verb: "create", at: at, object: widget + "spec: {unknown: 1}"},
		{verb: "update", at: at + "/a", object: widget + "spec: {}", reason: invalid},
		{verb: "patch", at: at + "/a", patch: types.ApplyPatchType, body: widget + "spec: {parts: [{name: x}]}"},
		{verb: "patch", at: at + "/a/status", patch: types.MergePatchType, body: `{"status": {"size": 1, "unknown": 1}}`},
		{verb: "patch", at: at + "/a/scale", patch: types.MergePatchType, body: `{"spec": {"replicas": 3}}`},
		{verb: "get", at: "example.com/v1beta1/widgets/demo/a"},
		{verb: "list", at: at, list: metav1.ListOptions{FieldSelector: "spec.size=3"}},
		{verb: "delete", at: at + "/a"},
		{verb: "get", at: at + "/a", reason: notFound},
	} {
		s.write.FieldManager = "tester"
		x, y := http.do(t, s), rpc.do(t, s)
		if x.String() != y.String() || x.status.Reason != s.reason {
			t.Errorf("%s of %s, want reason %q:\nHTTP answers\n%s\ngRPC answers\n%s", s.verb, s.at, s.reason, x, y)
		}
	}
}

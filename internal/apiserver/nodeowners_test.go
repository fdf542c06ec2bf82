package apiserver_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
)

// An apply removes the fields that its manager owned before and omits now, unless another manager owns them too.
func TestNodeCannotSteerAnotherUsersApply(t *testing.T) {
	const trusted = "node-restriction.kubernetes.io/trusted"
	const forged = `{"metadata": {"managedFields": [
		{"manager": "gitops", "operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1",
			"fieldsV1": {"f:spec": {"f:taints": {}}}},
		{"manager": "kubelet", "operation": "Apply", "apiVersion": "v1", "fieldsType": "FieldsV1",
			"fieldsV1": {"f:spec": {"f:podCIDR": {}, "f:podCIDRs": {}}}}]}}`
	wide := `{"status": {"images": [{"names": [` + strings.Repeat(`"a", `, 10_000) + `"a"]}]}}` // too long to track
	manifest := func(labels string) string {
		return `{apiVersion: v1, kind: Node, metadata: {name: n1, labels: {` + labels + `}}}`
	}
	for _, tt := range []struct {
		name, subresource string
		kind              types.PatchType
		patch             string
	}{
		{"forged owners", "", types.MergePatchType, forged},
		{"forged owners in the status", "status", types.MergePatchType, forged},
		{"no owners", "", types.MergePatchType, `{"metadata": {"managedFields": [{}]}}`},
		{"a long list", "status", types.MergePatchType, wide},
		{"shared ownership", "", types.ApplyPatchType, manifest(trusted + ": x")},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c := local(t)
			target := c.at("nodes", "", "n1", "")
			apply := func(labels string) *corev1.Node {
				options := api.WriteOptions{FieldManager: "gitops"}
				v, err := c.api.Patch(t.Context(), admin, target, types.ApplyPatchType, []byte(manifest(labels)), options)
				return c.must(v, err).(*corev1.Node)
			}
			apply("rack: a, " + trusted + ": x")
			wants(t, c.mergeAs(admin, target, `{"spec": {"taints": [{"key": "untrusted", "effect": "NoExecute"}]}}`), nil, "")

			written := c.at("nodes", "", "n1", tt.subresource)
			_, err := c.api.Patch(t.Context(), node("n1"), written, tt.kind, []byte(tt.patch), api.WriteOptions{FieldManager: "kubelet"})
			got := apply("rack: a")
			if len(got.Spec.Taints) != 1 || got.Labels[trusted] != "" {
				t.Errorf("after the node's patch (error: %v), an apply leaves the taints %v and the labels %v, want one taint and only rack",
					err, got.Spec.Taints, got.Labels)
			}
		})
	}
}

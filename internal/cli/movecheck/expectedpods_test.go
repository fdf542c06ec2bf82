package movecheck

import (
	"slices"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
)

func TestLabelsOfAGatewayReplaceNoneOfItsController(t *testing.T) {
	const key = "app.kubernetes.io/name"
	gateway := &api.Dynamic{ObjectMeta: metav1.ObjectMeta{Name: "edge", Labels: map[string]string{key: "chart", "app": "edge"}}}
	pods := expectedPods(&cluster{}, &route{gateway: &object{Dynamic: gateway}})
	if !slices.ContainsFunc(pods, func(p metav1.ObjectMeta) bool { return p.Labels[key] == "envoy" && p.Labels["app"] == "edge" }) {
		t.Errorf("the expected pods are %v, want one with %s=envoy and app=edge", pods, key)
	}
}

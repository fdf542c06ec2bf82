package savedobjects

import "testing"

func TestLimitsReturnBeforeRightsAndPods(t *testing.T) {
	for _, limit := range []string{"LimitRange", "NetworkPolicy.networking.k8s.io", "ResourceQuota"} {
		for _, kind := range []string{"RoleBinding.rbac.authorization.k8s.io", "Pod", "Deployment.apps", "Service.serving.knative.dev"} {
			if rank(limit) >= rank(kind) {
				t.Errorf("a %s is not created before a %s", limit, kind)
			}
		}
	}
}

package savedobjects

import "testing"

func TestLimitsReturnBeforeRightsAndPods(t *testing.T) {
	for _, limit := range []string{"LimitRange", "NetworkPolicy", "ResourceQuota"} {
		for _, kind := range []string{"RoleBinding", "Pod", "Deployment", "Cluster"} {
			if rank(limit) >= rank(kind) {
				t.Errorf("a %s is not created before a %s", limit, kind)
			}
		}
	}
}

package controllers_test

import (
	"fmt"
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/controllers/clusterroles"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
)

// TestRootCA checks that every namespace has the CA certificate, even after the
// ConfigMap was changed or deleted.
func TestRootCA(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.make(&corev1.Namespace{}, `{metadata: {name: fresh}}`)
	good := func() error {
		m, err := get[*corev1.ConfigMap](c, "configmaps", "fresh", "kube-root-ca.crt")
		if err == nil && (len(m.Data) != 1 || m.Data["ca.crt"] != "the certificate") {
			return fmt.Errorf("the object contains %v", m.Data)
		}
		return err
	}
	testkit.Eventually(t, patience, good)
	change(c, "configmaps", "fresh", "kube-root-ca.crt",
		func(m *corev1.ConfigMap) { m.Data = map[string]string{"ca.crt": "forged", "more": "x"} })
	testkit.Eventually(t, patience, good)
	if err := c.admin.Delete(t.Context(), api.Key{Resource: "configmaps", Namespace: "fresh", Name: "kube-root-ca.crt"},
		metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, patience, good)
}

// TestExtensionAuthentication checks that extension API servers always find the
// CA of user certificates and the front proxy that may name a user, and that other
// keys of the ConfigMap are kept.
func TestExtensionAuthentication(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	const name = "extension-apiserver-authentication"
	data := func(want ...string) func() error {
		return func() error {
			m, err := get[*corev1.ConfigMap](c, "configmaps", "kube-system", name)
			if err == nil && (len(m.Data) != len(want)+7 || m.Data["client-ca-file"] != "the certificate" ||
				m.Data["requestheader-allowed-names"] != `["system:wherry:front-proxy"]`) {
				return fmt.Errorf("the object contains %v", m.Data)
			}
			for _, key := range want {
				if err == nil && m.Data[key] == "" {
					return fmt.Errorf("the object contains %v", m.Data)
				}
			}
			return err
		}
	}
	testkit.Eventually(t, patience, data())
	change(c, "configmaps", "kube-system", name,
		func(m *corev1.ConfigMap) { m.Data = map[string]string{"client-ca-file": "forged", "more": "x"} })
	testkit.Eventually(t, patience, data("more"))
	if err := c.admin.Delete(t.Context(), api.Key{Resource: "configmaps", Namespace: "kube-system", Name: name},
		metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	testkit.Eventually(t, patience, data())
	if _, err := c.api.As(api.User{Name: "system:kube-scheduler"}).Update(t.Context(),
		&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: name}}); err == nil {
		t.Error("the scheduler may write it")
	}
}

func hasRule(c *cluster, role, resource string) bool {
	r, err := get[*rbacv1.ClusterRole](c, "clusterroles.rbac.authorization.k8s.io", "", role)
	return err == nil && slices.ContainsFunc(r.Rules, func(p rbacv1.PolicyRule) bool { return slices.Contains(p.Resources, resource) })
}

// TestAggregation checks that a labeled role is added to the aggregated roles
// that select it, directly and indirectly, and is removed again with its label.
func TestAggregation(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	c.make(&rbacv1.ClusterRole{},
		`{metadata: {name: more, labels: {rbac.authorization.k8s.io/aggregate-to-view: "true"}}, rules: [{apiGroups: `+
			`[example.com], resources: [paintings], verbs: [get]}]}`)
	in := func(want bool) {
		t.Helper()
		testkit.Eventually(t, patience, func() error {
			for _, role := range []string{"view", "edit", "admin"} {
				if hasRule(c, role, "paintings") != want {
					return fmt.Errorf("%s has the rule: %v", role, !want)
				}
			}
			return nil
		})
	}
	in(true)
	change(c, "clusterroles.rbac.authorization.k8s.io", "", "more", func(r *rbacv1.ClusterRole) { r.Labels = nil })
	in(false)
}

// TestDefaultRoles checks that a new leader repairs the default roles, keeps
// added rules, and skips roles that opt out.
func TestDefaultRoles(t *testing.T) {
	testkit.Leaks(t)
	c := newCluster(t, nil)
	const roles = "clusterroles.rbac.authorization.k8s.io"
	for _, key := range []api.Key{{Resource: roles, Name: "system:basic-user"},
		{Resource: "clusterrolebindings.rbac.authorization.k8s.io", Name: "system:discovery"}} {
		if err := c.admin.Delete(t.Context(), key, metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	extra := rbacv1.PolicyRule{APIGroups: []string{"example.com"}, Resources: []string{"paintings"}, Verbs: []string{"get"}}
	change(c, roles, "", "system:kube-dns", func(r *rbacv1.ClusterRole) { r.Rules = []rbacv1.PolicyRule{extra} })
	change(c, roles, "", "system:node-proxier", func(r *rbacv1.ClusterRole) {
		r.Rules, r.Annotations[authz.AutoUpdate] = []rbacv1.PolicyRule{extra}, "false"
	})
	defaults := clusterroles.Defaults(c.admin, controllers.Roles())
	testkit.Eventually(t, patience, func() error { // the cluster's own controller may still be writing, and win
		snap, err := c.store.Snapshot(t.Context(), store.At{Level: store.Any})
		if err == nil {
			_, err = defaults.Reconcile(t.Context(), snap, reconcile.Key{})
		}
		return err
	})
	if !hasRule(c, "system:basic-user", "selfsubjectaccessreviews") || !hasRule(c, "system:kube-dns", "endpoints") ||
		!hasRule(c, "system:kube-dns", "paintings") {
		t.Error("the default rules were not restored, or an added rule is missing")
	}
	if hasRule(c, "system:node-proxier", "endpoints") {
		t.Error("a role that is excluded from the update was changed")
	}
	if _, err := get[*rbacv1.ClusterRoleBinding](c, "clusterrolebindings.rbac.authorization.k8s.io", "", "system:discovery"); err != nil {
		t.Error(err)
	}
}

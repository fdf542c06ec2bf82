package authz

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
)

func TestGrants(t *testing.T) {
	own := []rbacv1.PolicyRule{rule("", "pods pods/log", "get", "list"), rule("apps", "*", "*"), paths("/metrics/*")}
	write := rule(Group, "roles rolebindings clusterroles clusterrolebindings", "*")
	write.Verbs = []string{"create", "update"}
	escalate, bind := rule(Group, "roles", "escalate"), rule(Group, "clusterroles", "bind")
	bind.ResourceNames = []string{"big"}
	z := authorizer(newState(t,
		&rbacv1.ClusterRole{ObjectMeta: named("", "own"), Rules: append(own, write)},
		&rbacv1.ClusterRole{ObjectMeta: named("", "escalate"), Rules: []rbacv1.PolicyRule{escalate, bind}},
		&rbacv1.ClusterRole{ObjectMeta: named("", "big"), Rules: everything()},
		&rbacv1.ClusterRole{ObjectMeta: named("", "small"), Rules: []rbacv1.PolicyRule{rule("", "pods", "get")}},
		binding("", "own", "ClusterRole", "own", user("ann"), user("eva")),
		binding("", "escalate", "ClusterRole", "escalate", user("eva")),
	))
	ann, eva := api.User{Name: "ann", Groups: []string{"g"}}, api.User{Name: "eva"}
	role := func(rules ...rbacv1.PolicyRule) api.Object {
		return &rbacv1.Role{ObjectMeta: named("team", "r"), Rules: rules}
	}
	getPods := rule("", "pods", "get")
	getPods.ResourceNames = []string{"x"}
	sum := &rbacv1.ClusterRole{ObjectMeta: named("", "sum"), AggregationRule: &rbacv1.AggregationRule{}}
	for _, c := range []struct {
		name     string
		who      api.User
		obj, old api.Object
		ok       bool
	}{
		{"a verb that ann has", ann, role(rule("", "pods", "get")), nil, true},
		{"a single named pod", ann, role(getPods), nil, true},
		{"one verb too many", ann, role(rule("", "pods", "get", "watch")), nil, false},
		{"all resources", ann, role(rule("", "*", "get")), nil, false},
		{"a subresource that ann has", ann, role(rule("apps", "deployments/scale", "patch")), nil, true},
		{"all API groups", ann, role(rule("*", "deployments", "get")), nil, false},
		{"an update that grants nothing new",
			ann, role(rule("", "secrets", "get")), role(rule("", "secrets", "get")), true},
		{"an update that adds a verb",
			ann, role(rule("", "secrets", "get", "list")), role(rule("", "secrets", "get")), false},
		{"a path below a prefix that ann has",
			ann, &rbacv1.ClusterRole{ObjectMeta: named("", "c"), Rules: []rbacv1.PolicyRule{paths("/metrics/x")}}, nil, true},
		{"the prefix itself",
			ann, &rbacv1.ClusterRole{ObjectMeta: named("", "c"), Rules: []rbacv1.PolicyRule{paths("/metrics")}}, nil, false},
		{"an aggregated role", ann, sum, nil, false},
		{"binding to a role within her rights",
			ann, binding("", "b", "ClusterRole", "small", user("x")), nil, true},
		{"binding to a role beyond her rights",
			ann, binding("", "b", "ClusterRole", "big", user("x")), nil, false},
		{"binding to a missing role", ann, binding("team", "b", "Role", "gone", user("x")), nil, false},
		{"an unchanged binding",
			ann, binding("", "b", "ClusterRole", "big", user("x")), binding("", "b", "ClusterRole", "big", user("x")), true},
		{"a binding gets another subject",
			ann, binding("", "b", "ClusterRole", "big", user("y")), binding("", "b", "ClusterRole", "big", user("x")), false},
		{"eva may escalate roles", eva, role(rule("", "secrets", "get")), nil, true},
		{"eva may bind this role", eva, binding("team", "b", "ClusterRole", "big", user("x")), nil, true},
		{"eva may not bind another role", eva, binding("team", "b", "ClusterRole", "gone", user("x")), nil, false},
		{"eva may not escalate cluster roles",
			eva, &rbacv1.ClusterRole{ObjectMeta: named("", "c"), Rules: everything()}, nil, false},
		{"an administrator binds a missing role",
			api.User{Name: "root", Groups: []string{Masters}}, binding("", "b", "ClusterRole", "gone"), nil, true},
		{"not an RBAC object", ann, pod("p", ""), nil, true},
	} {
		if err := z.MayGrant(c.who, c.obj, c.old); (err == nil) != c.ok {
			t.Errorf("%s: %v, want allowed: %v", c.name, err, c.ok)
		}
	}
	labeled := everythingRole("c")
	labeled.Labels = map[string]string{"rbac.authorization.k8s.io/aggregate-to-view": "true"}
	if err := z.MayGrant(ann, labeled, everythingRole("c")); err == nil {
		t.Error("a user added permissions to an aggregated role that the user does not have")
	}
	sameRules := everythingRole("c")
	sameRules.ResourceVersion, sameRules.Finalizers = "7", []string{"x/y"}
	sameRules.OwnerReferences, sameRules.ManagedFields = []metav1.OwnerReference{{Name: "o"}}, []metav1.ManagedFieldsEntry{{Manager: "m"}}
	if err := z.MayGrant(ann, sameRules, everythingRole("c")); err != nil {
		t.Errorf("a write of the garbage collector was refused: %v", err)
	}
	// Aggregated rules would become the role's own rules.
	was := &rbacv1.ClusterRole{ObjectMeta: named("", "sum"), AggregationRule: &rbacv1.AggregationRule{},
		Rules: []rbacv1.PolicyRule{rule("", "pods", "get")}}
	alone := was.DeepCopy()
	alone.AggregationRule = nil
	if err := z.MayGrant(ann, alone, was); err == nil {
		t.Error("the removal of an aggregationRule was allowed")
	}
	err := z.MayGrant(ann, role(rule("", "secrets pods", "get", "list", "watch")), nil)
	want := `roles.rbac.authorization.k8s.io "r" is forbidden: user "ann" (groups=["g"]) is attempting to grant RBAC permissions not currently held:
{APIGroups:[""], Resources:["pods"], Verbs:["watch"]}
{APIGroups:[""], Resources:["secrets"], Verbs:["get" "list" "watch"]}`
	if err == nil || err.Error() != want {
		t.Errorf("%v\nwant\n%s", err, want)
	}
}

func everythingRole(name string) *rbacv1.ClusterRole {
	return &rbacv1.ClusterRole{ObjectMeta: named("", name), Rules: everything()}
}

// TestDefaults checks that the well-known roles exist and grant what their names
// promise.
func TestDefaults(t *testing.T) {
	p := Defaults(builtin)
	if err := p.Aggregate(); err != nil {
		t.Fatal(err)
	}
	s := newState(t)
	for _, r := range p.ClusterRoles {
		s.put(r)
	}
	for _, b := range p.ClusterRoleBindings {
		s.put(b)
	}
	for _, kind := range []string{"admin", "edit", "view"} {
		s.put(binding("team", kind, "ClusterRole", kind, user(kind)))
	}
	z := authorizer(s)
	someone := func(name string) api.User { return api.User{Name: name, Groups: []string{"system:authenticated"}} }
	nobody := api.User{Name: "system:anonymous", Groups: []string{"system:unauthenticated"}}
	bindings := api.Target{Group: Group, Resource: "rolebindings", Namespace: "team"}
	self := api.Target{Group: "authorization.k8s.io", Resource: "selfsubjectaccessreviews"}
	for _, c := range []struct {
		who  api.User
		verb string
		what api.Target
		path string
		ok   bool
	}{
		{someone("view"), "list", core("pods", "", "team", ""), "", true},
		{someone("view"), "get", core("secrets", "", "team", "s"), "", false},
		{someone("view"), "create", core("pods", "", "team", ""), "", false},
		{someone("view"), "list", core("pods", "", "other", ""), "", false},
		{someone("view"), "get", api.Target{Group: "metrics.k8s.io", Resource: "pods", Namespace: "team", Name: "p"}, "", true},
		{someone("edit"), "list", core("pods", "", "team", ""), "", true},
		{someone("edit"), "get", core("secrets", "", "team", "s"), "", true},
		{someone("edit"), "create", core("pods", "exec", "team", "p"), "", true},
		{someone("edit"), "create", core("serviceaccounts", "token", "team", "default"), "", true},
		{someone("edit"), "create", bindings, "", false},
		{someone("edit"), "update", core("resourcequotas", "", "team", "q"), "", false},
		{someone("admin"), "create", bindings, "", true},
		{someone("admin"), "delete", api.Target{Group: "apps", Resource: "deployments", Namespace: "team", Name: "d"}, "", true},
		{someone("admin"), "delete", core("namespaces", "", "", "team"), "", false},
		{someone("x"), "create", self, "", true},
		{someone("x"), "get", api.Target{}, "/apis/apps/v1", true},
		{someone("x"), "get", api.Target{}, "/metrics", false},
		{someone("x"), "get", api.Target{}, "/openid/v1/jwks", false},
		{nobody, "get", api.Target{}, "/version", true},
		{nobody, "get", api.Target{}, "/livez", true},
		{nobody, "get", api.Target{}, "/api", false},
		{nobody, "create", self, "", false},
		{api.User{Name: "system:serviceaccount:a:b", Groups: []string{"system:serviceaccounts"}}, "get", api.Target{},
			"/openid/v1/jwks", true},
		{api.User{Name: Scheduler}, "create", core("pods", "binding", "team", "p"), "", true},
	} {
		if ok, why := z.Decide(Attributes{User: c.who, Verb: c.verb, Target: c.what, Path: c.path}); ok != c.ok {
			t.Errorf("%s %s %+v %s: allowed is %v (%q), want %v",
				c.who.Name, c.verb, c.what, c.path, ok, why, c.ok)
		}
	}
	second := Defaults(builtin)
	if err := second.Aggregate(); err != nil || len(second.ClusterRoles) != len(p.ClusterRoles) {
		t.Errorf("%v, %d roles", err, len(second.ClusterRoles))
	}
}

// TestDefaultRoles compares the default user roles with those of Kubernetes
// 1.34. Each line has a group, resources, and the verbs that the role grants for
// them.
func TestDefaultRoles(t *testing.T) {
	const (
		reads     = "get list watch"
		writes    = "create delete deletecollection patch update"
		workloads = "daemonsets deployments deployments/scale replicasets replicasets/scale "
		states    = "daemonsets/status deployments/status replicasets/status "
	)
	type grant struct{ group, resources, verbs string }
	want := map[string][]grant{
		"system:aggregate-to-admin": {
			{"authorization.k8s.io", "localsubjectaccessreviews", "create"},
			{"rbac.authorization.k8s.io", "rolebindings roles", reads + " " + writes},
		},
		"system:aggregate-to-edit": {
			{"", "pods/attach pods/exec pods/portforward pods/proxy secrets services/proxy", reads + " " + writes},
			{"", "serviceaccounts", "impersonate " + writes},
			{"", "pods configmaps events persistentvolumeclaims replicationcontrollers replicationcontrollers/scale services", writes},
			{"", "pods/eviction serviceaccounts/token", "create"},
			{"apps", workloads + "deployments/rollback statefulsets statefulsets/scale", writes},
			{"autoscaling", "horizontalpodautoscalers", writes},
			{"batch", "cronjobs jobs", writes},
			{"extensions", workloads + "deployments/rollback ingresses networkpolicies replicationcontrollers/scale", writes},
			{"policy", "poddisruptionbudgets", writes},
			{"networking.k8s.io", "ingresses networkpolicies", writes},
			{"coordination.k8s.io", "leases", reads + " " + writes},
			{"resource.k8s.io", "resourceclaims resourceclaimtemplates", writes},
		},
		"system:aggregate-to-view": {
			{"",
				"configmaps endpoints persistentvolumeclaims persistentvolumeclaims/status pods replicationcontrollers " +
					"replicationcontrollers/scale serviceaccounts services services/status", reads},
			{"",
				"bindings events limitranges namespaces namespaces/status pods/log pods/status replicationcontrollers/status " +
					"resourcequotas resourcequotas/status", reads},
			{"discovery.k8s.io", "endpointslices", reads},
			{"apps", workloads + states + "controllerrevisions statefulsets statefulsets/scale statefulsets/status", reads},
			{"autoscaling", "horizontalpodautoscalers horizontalpodautoscalers/status", reads},
			{"batch", "cronjobs cronjobs/status jobs jobs/status", reads},
			{"extensions", workloads + states + "ingresses ingresses/status networkpolicies replicationcontrollers/scale", reads},
			{"policy", "poddisruptionbudgets poddisruptionbudgets/status", reads},
			{"networking.k8s.io", "ingresses ingresses/status networkpolicies", reads},
			{"resource.k8s.io", "resourceclaims resourceclaims/status resourceclaimtemplates", reads},
		},
	}
	single := func(all map[string]bool, groups, resources, verbs []string) {
		for _, g := range groups {
			for _, r := range resources {
				for _, v := range verbs {
					all[v+" "+r+"."+g] = true
				}
			}
		}
	}
	for _, role := range Defaults(builtin).ClusterRoles {
		grants, ok := want[role.Name]
		if !ok {
			continue
		}
		delete(want, role.Name)
		expected, got := map[string]bool{}, map[string]bool{}
		for _, g := range grants {
			single(expected, []string{g.group}, strings.Fields(g.resources), strings.Fields(g.verbs))
		}
		for _, r := range role.Rules {
			single(got, r.APIGroups, r.Resources, r.Verbs)
		}
		for permission := range got {
			if !expected[permission] {
				t.Errorf("%s may %s; in Kubernetes it may not", role.Name, permission)
			}
		}
		for permission := range expected {
			if !got[permission] {
				t.Errorf("%s may not %s; in Kubernetes it may", role.Name, permission)
			}
		}
	}
	for name := range want {
		t.Errorf("there is no role %s", name)
	}
}

// A small role can stand for billions of permissions, and a refusal repeats the names of each.
func TestCheckOfAGrantIsBounded(t *testing.T) {
	names := func(n int) (list []string) {
		for i := range n {
			list = append(list, strconv.Itoa(i))
		}
		return list
	}
	type rules = []rbacv1.PolicyRule
	apps := func(resources, verbs, objects int) rbacv1.PolicyRule {
		return rbacv1.PolicyRule{
			APIGroups: []string{"apps"}, Resources: names(resources), Verbs: names(verbs), ResourceNames: names(objects),
		}
	}
	z := authorizer(newState(t,
		&rbacv1.ClusterRole{ObjectMeta: named("", "own"), Rules: rules{rule("apps", "*", "*"), apps(200, 200, 0)}},
		binding("", "own", "ClusterRole", "own", user("ann")),
	))
	const tooMany = "more than 10000 permissions"
	for _, c := range []struct {
		name  string
		rules rules
		want  string
	}{
		{"at the limit", rules{apps(100, 100, 0)}, "<nil>"},
		{"a large rule of the user's own role", rules{apps(200, 200, 0)}, "<nil>"},
		{"two rules", rules{apps(100, 100, 0), apps(1, 1, 0)}, tooMany},
		{"names of objects", rules{apps(22, 22, 22)}, tooMany},
		{"paths", rules{{NonResourceURLs: names(101), Verbs: names(100)}}, tooMany},
		{"no verbs", rules{{APIGroups: names(101), Resources: names(100)}}, tooMany},
		{"a long name", rules{{APIGroups: []string{strings.Repeat("x", 4000)}, Resources: names(300), Verbs: names(1)}}, "and 200 more"},
	} {
		got := fmt.Sprint(z.MayGrant(api.User{Name: "ann"}, &rbacv1.Role{ObjectMeta: named("team", "r"), Rules: c.rules}, nil))
		if !strings.Contains(got, c.want) || len(got) > 128<<10 {
			t.Errorf("%s: got %d bytes, %.100q; want at most 128 KiB with %q", c.name, len(got), got, c.want)
		}
	}
}

func TestHasRole(t *testing.T) {
	s := newState(t, binding("shop", "view", "ClusterRole", "view", user("ann"), group("staff"), group("system:authenticated")))
	for _, b := range Defaults(nil).ClusterRoleBindings {
		s.put(b)
	}
	z := authorizer(s)
	pod := api.User{Name: "system:serviceaccount:shop:default", Groups: []string{"system:authenticated", "system:serviceaccounts"}}
	if z.HasRole(pod) {
		t.Error("the default bindings, or a tenant's binding for everyone, count as a role")
	}
	for _, u := range []api.User{{Name: "ann"}, {Groups: []string{"staff"}}, {Groups: []string{Nodes}}} {
		if !z.HasRole(u) {
			t.Errorf("%+v has no role", u)
		}
	}
	s.put(binding("shop", "public", "ClusterRole", "view", user("system:anonymous")))
	if z.HasRole(api.User{Name: "system:anonymous"}) {
		t.Error("a tenant's binding for the anonymous user counts as a role")
	}
	s.put(binding("", "permissive", "ClusterRole", "view", group("system:serviceaccounts")))
	if !z.HasRole(pod) {
		t.Error("an administrator's binding for all service accounts does not count")
	}
}

func TestRepeatedGrantsMultiplyNoRules(t *testing.T) {
	const n = 100
	subjects := slices.Repeat([]rbacv1.Subject{user("ann")}, n)
	z := authorizer(newState(t,
		&rbacv1.Role{ObjectMeta: named("team", "r"), Rules: slices.Repeat([]rbacv1.PolicyRule{rule("", "pods", "get")}, n)},
		binding("team", "a", "Role", "r", subjects...),
		binding("team", "b", "Role", "r", subjects...),
	))
	if rules, err := z.Rules(api.User{Name: "ann"}, "team"); len(rules) != n || err != nil {
		t.Errorf("got %d rules, %v; want %d", len(rules), err, n)
	}
}

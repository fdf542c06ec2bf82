package authz

import (
	"errors"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	rbacv1 "k8s.io/api/rbac/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// state is a store that serves the kinds that authorization reads.
type state struct {
	*store.Local
	t     testing.TB
	kinds *api.Kinds
}

func newState(t testing.TB, objects ...api.Object) *state {
	t.Helper()
	kind := func(group, resource, name string, namespaced bool, empty func() api.Object) *api.Kind {
		return &api.Kind{Group: group, Version: "v1", Kind: name, Resource: resource, Namespaced: namespaced, New: empty}
	}
	pods := kind("", "pods", "Pod", true, func() api.Object { return &corev1.Pod{} })
	pods.Fields = api.Of(func(p *corev1.Pod) map[string]string { return map[string]string{"spec.nodeName": p.Spec.NodeName} })
	attachments := kind("storage.k8s.io", "volumeattachments", "VolumeAttachment", false,
		func() api.Object { return &storagev1.VolumeAttachment{} })
	attachments.Fields = api.Of(func(a *storagev1.VolumeAttachment) map[string]string {
		return map[string]string{"spec.nodeName": a.Spec.NodeName}
	})
	table := api.NewKinds(pods, attachments,
		kind("", "persistentvolumes", "PersistentVolume", false, func() api.Object { return &corev1.PersistentVolume{} }),
		kind("", "persistentvolumeclaims", "PersistentVolumeClaim", true, func() api.Object { return &corev1.PersistentVolumeClaim{} }),
		kind(Group, "roles", "Role", true, func() api.Object { return &rbacv1.Role{} }),
		kind(Group, "clusterroles", "ClusterRole", false, func() api.Object { return &rbacv1.ClusterRole{} }),
		kind(Group, "rolebindings", "RoleBinding", true, func() api.Object { return &rbacv1.RoleBinding{} }),
		kind(Group, "clusterrolebindings", "ClusterRoleBinding", false, func() api.Object { return &rbacv1.ClusterRoleBinding{} }),
	)
	s := &state{store.NewLocal(api.NewCodec(table, 1<<20)), t, table}
	for _, obj := range objects {
		s.put(obj)
	}
	return s
}

func (s *state) put(obj api.Object) {
	s.t.Helper()
	k, ok := s.kinds.Of(obj)
	if !ok {
		s.t.Fatalf("%T is not of the table", obj)
	}
	r, err := k.Record(obj)
	if err != nil {
		s.t.Fatal(err)
	}
	s.commit(store.Change{Op: store.Put, Key: r.Key, Record: r})
}

func (s *state) commit(c store.Change) {
	s.t.Helper()
	if _, err := s.Commit(s.t.Context(), store.Command{Changes: []store.Change{c}}); err != nil {
		s.t.Fatal(err)
	}
}

func pod(name, node string, change ...func(*corev1.Pod)) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Spec: corev1.PodSpec{NodeName: node}}
	for _, c := range change {
		c(p)
	}
	return p
}

func named(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{Namespace: namespace, Name: name}
}

func claim(name, volume string, phase corev1.PersistentVolumeClaimPhase) *corev1.PersistentVolumeClaim {
	return &corev1.PersistentVolumeClaim{
		ObjectMeta: named("default", name), Spec: corev1.PersistentVolumeClaimSpec{VolumeName: volume},
		Status: corev1.PersistentVolumeClaimStatus{Phase: phase},
	}
}

func attachment(name, node string) *storagev1.VolumeAttachment {
	return &storagev1.VolumeAttachment{ObjectMeta: named("", name), Spec: storagev1.VolumeAttachmentSpec{NodeName: node}}
}

func core(resource, sub, namespace, name string) api.Target {
	return api.Target{Version: "v1", Resource: resource, Subresource: sub, Namespace: namespace, Name: name}
}

func TestNodesAndControllers(t *testing.T) {
	z := authorizer(newState(t, pod("mine", "n1", func(p *corev1.Pod) {
		p.Spec.ServiceAccountName = "app"
		p.Spec.Volumes = []corev1.Volume{
			{Name: "s", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "mounted"}}},
			{Name: "c",
				VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}},
			{Name: "w",
				VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "wants"}}},
		}
		p.Spec.Containers = []corev1.Container{{EnvFrom: []corev1.EnvFromSource{
			{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "env"}}},
		}}}
	}), pod("theirs", "n2", func(p *corev1.Pod) {
		p.Spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: "pull"}}
	}), pod("unbound", ""),
		&corev1.PersistentVolume{ObjectMeta: named("", "pv1"),
			Spec: corev1.PersistentVolumeSpec{PersistentVolumeSource: corev1.PersistentVolumeSource{
				CSI: &corev1.CSIPersistentVolumeSource{NodeStageSecretRef: &corev1.SecretReference{Namespace: "drivers", Name: "login"}},
			}}},
		attachment("mine", "n1"), attachment("theirs", "n2"),
		claim("data", "pv1", corev1.ClaimBound), claim("wants", "pv2", corev1.ClaimPending), claim("unused", "pv3", corev1.ClaimBound),
	))
	admin := api.User{Name: "kubernetes-admin", Groups: []string{Masters}}
	node := api.User{Name: NodePrefix + "n1", Groups: []string{Nodes}}
	fake := api.User{Name: NodePrefix + "n1"} // without the group
	replicas := api.User{Name: replicaSetUser}
	at := func(resource, name, sub string) api.Target { return core(resource, sub, "default", name) }
	lease := func(name string) api.Target {
		return api.Target{Group: "coordination.k8s.io", Version: "v1", Resource: "leases", Namespace: "kube-node-lease", Name: name}
	}
	stored := func(resource, name string) api.Target {
		return api.Target{Group: "storage.k8s.io", Version: "v1", Resource: resource, Name: name}
	}
	for _, c := range []struct {
		who  api.User
		verb string
		what api.Target
		ok   bool
	}{
		{admin, "delete", at("pods", "mine", ""), true},
		{node, "update", at("pods", "mine", "status"), true},
		{node, "delete", at("pods", "mine", ""), true},
		{node, "create", at("pods", "mine", "eviction"), true},
		{node, "update", at("pods", "theirs", "status"), false},
		{node, "delete", at("pods", "theirs", ""), false},
		{node, "get", at("pods", "theirs", ""), false},
		{node, "update", at("pods", "unbound", "status"), false},
		{node, "update", at("pods", "mine", ""), false},
		{node, "create", at("pods", "mine", "exec"), false},
		{node, "update", at("pods", "gone", "status"), true}, // answered with 404
		{node, "list", at("pods", "", ""), false},
		{fake, "update", at("pods", "mine", "status"), false},
		{node, "update", core("nodes", "status", "", "n1"), true},
		{node, "update", core("nodes", "status", "", "n2"), false},
		{node, "delete", core("nodes", "", "", "n1"), false},
		{node, "get", core("nodes", "proxy", "", "n2"), false},
		{node, "get", core("nodes", "log", "", "n2"), false},
		{node, "get", core("nodes", "metrics", "", "n2"), false},
		{node, "get", core("nodes", "stats", "", "n2"), false},
		{node, "get", at("pods", "theirs", "log"), false},
		{node, "get", at("pods", "gone", "exec"), false}, // another node may get a pod of that name
		{node, "get", at("pods", "mine", "exec"), false},
		{node, "get", at("secrets", "mounted", ""), true},
		{node, "get", at("secrets", "pull", ""), false},
		{node, "list", at("secrets", "", ""), false},
		{node, "update", at("secrets", "mounted", ""), false},
		{node, "get", core("secrets", "", "other", "mounted"), false},
		{node, "get", at("configmaps", "env", ""), true},
		{node, "get", at("configmaps", "other", ""), false},
		{node, "get", at("persistentvolumeclaims", "data", ""), true},
		{node, "get", core("persistentvolumes", "", "", "pv1"), true},
		{node, "get", core("persistentvolumes", "", "", "pv2"), false}, // requested by the claim, but not bound to it
		{node, "get", core("persistentvolumes", "", "", "pv3"), false},
		{node, "create", at("serviceaccounts", "app", "token"), true},
		{node, "create", at("serviceaccounts", "other", "token"), false},
		{node, "create", core("serviceaccounts", "token", "kube-system", "app"), false},
		{node, "list", api.Target{Version: "v1", Resource: "services"}, true},
		{node, "create", at("events", "", ""), true},
		{node, "get", core("secrets", "", "drivers", "login"), true}, // named by the pod's volume
		{node, "get", core("secrets", "", "drivers", "other"), false},
		{node, "create", stored("csinodes", "n1"), true},
		{node, "patch", stored("csinodes", "n2"), false},
		{node, "get", stored("volumeattachments", "mine"), true},
		{node, "get", stored("volumeattachments", "theirs"), false},
		{node, "update", stored("volumeattachments", "mine"), false},
		{node, "update", lease("n1"), true},
		{node, "update", lease("n2"), false},
		{replicas, "create", at("pods", "", ""), true},
		{replicas, "create", at("pods", "mine", "binding"), false},
		{replicas, "delete", api.Target{Group: "apps", Version: "v1", Resource: "replicasets", Namespace: "default", Name: "x"}, false},
		{api.User{Name: "eve"}, "get", at("pods", "mine", ""), false},
	} {
		err := z.Authorize(Attributes{User: c.who, Verb: c.verb, Target: c.what})
		if (err == nil) != c.ok {
			t.Errorf("%s %s %+v: %v; want allowed %v", c.who.Name, c.verb, c.what, err, c.ok)
		}
		if err != nil && !errors.Is(err, apierr.ErrForbidden) {
			t.Errorf("%s %s: %v is not Forbidden", c.who.Name, c.verb, err)
		}
	}
}

func TestRefusalText(t *testing.T) {
	z := authorizer(newState(t))
	for want, a := range map[string]Attributes{
		`pods is forbidden: User "u" cannot list resource "pods" in API group "" in the namespace "default"`: {Verb: "list",
			Target: core("pods", "", "default", "")},
		`deployments.apps "d" is forbidden: User "u" cannot update resource "deployments/scale" in API group "apps" at the cluster scope`: {
			Verb: "update", Target: api.Target{Group: "apps", Version: "v1", Resource: "deployments", Name: "d", Subresource: "scale"}},
		`forbidden: User "u" cannot get path "/metrics"`: {Verb: "get", Path: "/metrics"},
	} {
		a.User = api.User{Name: "u"}
		if err := z.Authorize(a); err == nil || err.Error() != want {
			t.Errorf("Authorize(%+v) = %v, want %s", a, err, want)
		}
	}
}

func binding(namespace, name, kind, role string, subjects ...rbacv1.Subject) api.Object {
	ref := rbacv1.RoleRef{APIGroup: Group, Kind: kind, Name: role}
	if namespace == "" {
		return &rbacv1.ClusterRoleBinding{ObjectMeta: named("", name), RoleRef: ref, Subjects: subjects}
	}
	return &rbacv1.RoleBinding{ObjectMeta: named(namespace, name), RoleRef: ref, Subjects: subjects}
}

// TestRBAC compares decisions with Kubernetes' RBAC authorizer.
func TestRBAC(t *testing.T) {
	only := rule("", "configmaps", "get", "update")
	only.ResourceNames = []string{"one", "two"}
	z := authorizer(newState(t,
		&rbacv1.ClusterRole{ObjectMeta: named("", "reader"), Rules: []rbacv1.PolicyRule{rule("", "pods pods/log", "get", "list")}},
		&rbacv1.ClusterRole{ObjectMeta: named("", "scaler"), Rules: []rbacv1.PolicyRule{rule("*", "*/scale", "update")}},
		&rbacv1.ClusterRole{ObjectMeta: named("", "all-of-apps"), Rules: []rbacv1.PolicyRule{rule("apps", "*", "*")}},
		&rbacv1.ClusterRole{ObjectMeta: named("", "paths"), Rules: []rbacv1.PolicyRule{paths("/metrics", "/debug/*")}},
		&rbacv1.Role{ObjectMeta: named("team", "named"), Rules: []rbacv1.PolicyRule{only, paths("/team")}},
		binding("", "readers", "ClusterRole", "reader", group("readers")),
		binding("", "scalers", "ClusterRole", "scaler", user("sam")),
		binding("", "monitors", "ClusterRole", "paths", rbacv1.Subject{Kind: "ServiceAccount", Namespace: "mon", Name: "prom"}),
		binding("team", "apps", "ClusterRole", "all-of-apps", user("tina"), rbacv1.Subject{Kind: "ServiceAccount", Name: "robot"}),
		binding("team", "named", "Role", "named", user("tina")),
		&rbacv1.ClusterRole{ObjectMeta: named("", "spaces"), Rules: []rbacv1.PolicyRule{rule("", "namespaces", "*")}},
		binding("team", "spaces", "ClusterRole", "spaces", user("tina")),
		binding("team", "dangling", "Role", "not-there", user("dan")),
		binding("other", "named-elsewhere", "Role", "named", user("olaf")), // Role named is of team
		binding("team", "odd", "ClusterRole", "reader", rbacv1.Subject{Kind: "Robot", Name: "odd"}),
	))
	ray := api.User{Name: "ray", Groups: []string{"readers"}}
	tina, sam, dan := api.User{Name: "tina"}, api.User{Name: "sam"}, api.User{Name: "dan"}
	prom := api.User{Name: "system:serviceaccount:mon:prom"}
	robot := api.User{Name: "system:serviceaccount:team:robot"}
	deploy := func(namespace, sub string) api.Target {
		return api.Target{Group: "apps", Version: "v1", Resource: "deployments", Subresource: sub, Namespace: namespace, Name: "d"}
	}
	for _, c := range []struct {
		who  api.User
		verb string
		what api.Target
		path string
		ok   bool
	}{
		{tina, "get", core("namespaces", "", "", "team"), "", true},
		{tina, "get", core("namespaces", "", "", "other"), "", false},
		{tina, "patch", core("namespaces", "", "", "team"), "", false}, // stricter than Kubernetes
		{ray, "get", core("pods", "", "default", "p"), "", true},
		{ray, "list", core("pods", "", "", ""), "", true},
		{ray, "get", core("pods", "log", "default", "p"), "", true},
		{ray, "get", core("pods", "exec", "default", "p"), "", false},
		{ray, "watch", core("pods", "", "default", ""), "", false},
		{ray, "get", api.Target{Group: "metrics.k8s.io", Resource: "pods", Namespace: "default", Name: "p"}, "", false},
		{api.User{Name: "readers"}, "get", core("pods", "", "default", "p"), "", false},
		{sam, "update", deploy("x", "scale"), "", true},
		{sam, "update", deploy("x", ""), "", false},
		{sam, "update", deploy("x", "status"), "", false},
		{tina, "delete", deploy("team", ""), "", true},
		{tina, "update", deploy("team", "scale"), "", true}, // * includes subresources
		{tina, "delete", deploy("other", ""), "", false},
		{tina, "list", api.Target{Group: "apps", Resource: "deployments"}, "", false},
		{robot, "delete", deploy("team", ""), "", true},
		{api.User{Name: "system:serviceaccount:other:robot"}, "delete", deploy("team", ""), "", false},
		{tina, "get", core("configmaps", "", "team", "one"), "", true},
		{tina, "get", core("configmaps", "", "team", "three"), "", false},
		{tina, "get", core("configmaps", "", "team", ""), "", false},
		{tina, "create", core("configmaps", "", "team", "one"), "", false},
		{tina, "get", api.Target{}, "/team", false}, // a Role cannot grant non-resource paths
		{dan, "get", core("configmaps", "", "team", "one"), "", false},
		{api.User{Name: "olaf"}, "get", core("configmaps", "", "team", "one"), "", false},
		{api.User{Name: "olaf"}, "get", core("configmaps", "", "other", "one"), "", false},
		{api.User{Name: "odd"}, "get", core("pods", "", "team", "p"), "", false},
		{prom, "get", api.Target{}, "/metrics", true},
		{prom, "post", api.Target{}, "/metrics", false},
		{prom, "get", api.Target{}, "/metrics/slis", false},
		{prom, "get", api.Target{}, "/debug/pprof/heap", true},
		{prom, "get", api.Target{}, "/debug", false},
		{dan, "get", api.Target{}, "/readyz/raft", true}, // health checks are always allowed
		{dan, "get", api.Target{}, "/version", false},
	} {
		ok, reason := z.Decide(Attributes{User: c.who, Verb: c.verb, Target: c.what, Path: c.path})
		if ok != c.ok {
			t.Errorf("%s %s %+v %s: allowed is %v (%q), want %v",
				c.who.Name, c.verb, c.what, c.path, ok, reason, c.ok)
		}
	}
	_, reason := z.Decide(Attributes{User: tina, Verb: "delete", Target: deploy("team", "")})
	if want := `RBAC: allowed by RoleBinding "apps/team" of ClusterRole "all-of-apps" to User "tina"`; reason != want {
		t.Errorf("reason %q; want %q", reason, want)
	}
	if rules, err := z.Rules(dan, "team"); err == nil || !strings.Contains(err.Error(), `"not-there" not found`) || len(rules) > 0 {
		t.Errorf("rules of a dangling binding: %v, %v", rules, err)
	}
}

// TestIndexFollows checks that grants take effect as soon as they are stored and
// end when their objects are deleted, and that other writes do not rebuild the
// index.
func TestIndexFollows(t *testing.T) {
	s := newState(t)
	z := authorizer(s)
	may := func() bool {
		ok, _ := z.Decide(Attributes{User: api.User{Name: "u"}, Verb: "get", Target: core("pods", "", "default", "p")})
		return ok
	}
	if may() {
		t.Fatal("allowed without a grant")
	}
	s.put(&rbacv1.ClusterRole{ObjectMeta: named("", "r"), Rules: []rbacv1.PolicyRule{rule("", "pods", "get")}})
	if may() {
		t.Error("allowed without a binding")
	}
	s.put(binding("default", "b", "ClusterRole", "r", user("u")))
	if !may() {
		t.Error("not allowed after the grant")
	}
	before := z.index.Load().grants
	for range 3 {
		s.put(pod("p", "n"))
		if !may() {
			t.Error("not allowed after another's write")
		}
	}
	before["default"]["u:mark"] = nil
	if _, same := z.index.Load().grants["default"]["u:mark"]; !same {
		t.Error("a write of a pod rebuilt the index")
	}
	s.commit(store.Change{Op: store.Delete, Key: api.Key{Resource: roleBindingsKey, Namespace: "default", Name: "b"}})
	if may() {
		t.Error("allowed after the binding was deleted")
	}
}

func BenchmarkAuthorize(b *testing.B) {
	s := newState(b)
	p := Defaults(builtin)
	for _, r := range p.ClusterRoles {
		s.put(r)
	}
	for _, o := range p.ClusterRoleBindings {
		s.put(o)
	}
	s.put(binding("team", "b", "ClusterRole", "view", user("u")))
	z := authorizer(s)
	a := Attributes{User: api.User{Name: "u", Groups: []string{"system:authenticated"}}, Verb: "get", Target: core("pods", "", "team", "p")}
	for b.Loop() {
		z.Decide(a)
	}
}

const replicaSetUser = "system:serviceaccount:kube-system:replicaset-controller"

var builtin = Roles{Scheduler: {rule("", "pods/binding", "create")}, replicaSetUser: {rule("", "pods", "create", "update", "delete")}}

func authorizer(src Source) *Authorizer { return New(src, builtin) }

package authz

import (
	"maps"
	"slices"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// These labels and annotations mark the default roles and bindings.
const (
	// DefaultsLabel, with the value DefaultsValue, marks a default object.
	DefaultsLabel = "kubernetes.io/bootstrapping"
	DefaultsValue = "rbac-defaults"
	// AutoUpdate is the annotation that, with the value "false", excludes a
	// default object from the update when a leader starts.
	AutoUpdate = "rbac.authorization.kubernetes.io/autoupdate"
	// aggregate is the prefix of the labels that add a role to an aggregated role.
	aggregate = "rbac.authorization.k8s.io/aggregate-to-"
)

// Policy holds the roles and bindings that every cluster has.
type Policy struct {
	ClusterRoles        []*rbacv1.ClusterRole
	ClusterRoleBindings []*rbacv1.ClusterRoleBinding
	Roles               []*rbacv1.Role
	RoleBindings        []*rbacv1.RoleBinding
}

// Defaults returns the default policy, including a ClusterRole and a binding for each built-in role.
func Defaults(builtin Roles) *Policy {
	p := &Policy{}
	p.users()
	p.discovery()
	p.daemons()
	p.own(builtin)
	p.namespaced()
	return p
}

func meta(namespace, name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Namespace: namespace, Name: name,
		Labels:      map[string]string{DefaultsLabel: DefaultsValue},
		Annotations: map[string]string{AutoUpdate: "true"},
	}
}

func (p *Policy) clusterRole(name string, rules ...rbacv1.PolicyRule) *rbacv1.ClusterRole {
	r := &rbacv1.ClusterRole{ObjectMeta: meta("", name), Rules: rules}
	p.ClusterRoles = append(p.ClusterRoles, r)
	return r
}

func (p *Policy) clusterBinding(name, role string, to ...rbacv1.Subject) {
	p.ClusterRoleBindings = append(p.ClusterRoleBindings, &rbacv1.ClusterRoleBinding{
		ObjectMeta: meta("", name), Subjects: to,
		RoleRef: rbacv1.RoleRef{APIGroup: Group, Kind: "ClusterRole", Name: role},
	})
}

func group(name string) rbacv1.Subject {
	return rbacv1.Subject{APIGroup: Group, Kind: rbacv1.GroupKind, Name: name}
}

func user(name string) rbacv1.Subject {
	return rbacv1.Subject{APIGroup: Group, Kind: rbacv1.UserKind, Name: name}
}

func account(name string) rbacv1.Subject {
	return rbacv1.Subject{Kind: rbacv1.ServiceAccountKind, Namespace: metav1.NamespaceSystem, Name: name}
}

func rule(group, resources string, verbs ...string) rbacv1.PolicyRule {
	return rbacv1.PolicyRule{APIGroups: []string{group}, Resources: strings.Fields(resources), Verbs: verbs}
}

func paths(list ...string) rbacv1.PolicyRule {
	return rbacv1.PolicyRule{NonResourceURLs: list, Verbs: []string{"get"}}
}

const (
	readVerbs  = "get list watch"
	writeVerbs = "create delete deletecollection patch update"
)

func read(group, resources string) rbacv1.PolicyRule {
	return rule(group, resources, strings.Fields(readVerbs)...)
}

func write(group, resources string) rbacv1.PolicyRule {
	return rule(group, resources, strings.Fields(writeVerbs)...)
}

// users adds the roles for users. view, edit and admin are aggregated, so that
// add-ons can extend them with labeled roles.
func (p *Policy) users() {
	p.clusterRole("cluster-admin", everything()...)
	p.clusterBinding("cluster-admin", "cluster-admin", group(Masters))
	for _, r := range []struct{ name, also string }{{"admin", ""}, {"edit", "admin"}, {"view", "edit"}} {
		role := p.clusterRole(r.name)
		role.AggregationRule = &rbacv1.AggregationRule{ClusterRoleSelectors: []metav1.LabelSelector{
			{MatchLabels: map[string]string{aggregate + r.name: "true"}},
		}}
		if r.also != "" {
			role.Labels[aggregate+r.also] = "true"
		}
	}
	part := func(of string, rules ...rbacv1.PolicyRule) {
		p.clusterRole("system:aggregate-to-"+of, rules...).Labels[aggregate+of] = "true"
	}
	const (
		apps      = "daemonsets deployments deployments/scale replicasets replicasets/scale statefulsets statefulsets/scale"
		rollbacks = " deployments/rollback"
		old       = "replicationcontrollers replicationcontrollers/scale"
		core      = "configmaps persistentvolumeclaims " + old + " services"
		network   = "ingresses networkpolicies"
	)
	part("admin",
		rule("authorization.k8s.io", "localsubjectaccessreviews", "create"),
		rule(Group, "roles rolebindings", append(strings.Fields(readVerbs), strings.Fields(writeVerbs)...)...))
	part("edit",
		read("", "pods/attach pods/exec pods/portforward pods/proxy secrets services/proxy"),
		rule("", "serviceaccounts", "impersonate"),
		write("", "pods pods/attach pods/exec pods/portforward pods/proxy"),
		rule("", "pods/eviction", "create"),
		// Write access to endpoints is not included: with it, a user could redirect
		// the traffic of a service to pods in other namespaces (CVE-2021-25740).
		write("", core+" events secrets serviceaccounts services/proxy"),
		rule("", "serviceaccounts/token", "create"),
		write("apps", apps+rollbacks),
		write("autoscaling", "horizontalpodautoscalers"),
		write("batch", "cronjobs jobs"),
		write("extensions", "daemonsets deployments deployments/rollback deployments/scale ingresses networkpolicies replicasets "+
			"replicasets/scale replicationcontrollers/scale"),
		write("policy", "poddisruptionbudgets"),
		write("networking.k8s.io", network),
		rule("coordination.k8s.io", "leases", "create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"),
		write("resource.k8s.io", "resourceclaims resourceclaimtemplates"))
	part("view",
		read("", core+" endpoints persistentvolumeclaims/status pods replicationcontrollers/status serviceaccounts services/status"),
		read("", "bindings events limitranges namespaces/status pods/log pods/status resourcequotas resourcequotas/status"),
		read("", "namespaces"),
		read("discovery.k8s.io", "endpointslices"),
		read("apps", apps+" controllerrevisions daemonsets/status deployments/status replicasets/status statefulsets/status"),
		read("autoscaling", "horizontalpodautoscalers horizontalpodautoscalers/status"),
		read("batch", "cronjobs cronjobs/status jobs jobs/status"),
		read("extensions", "daemonsets daemonsets/status deployments deployments/scale deployments/status ingresses ingresses/status "+
			"networkpolicies replicasets replicasets/scale replicasets/status replicationcontrollers/scale"),
		read("policy", "poddisruptionbudgets poddisruptionbudgets/status"),
		read("networking.k8s.io", network+" ingresses/status"),
		read("resource.k8s.io", "resourceclaims resourceclaims/status resourceclaimtemplates"))
	p.clusterRole("system:aggregate-metrics-reader", read("metrics.k8s.io", "nodes pods")).Labels[aggregate+"view"] = "true"
	// Contents and statuses say where data are, so only administrators and controllers write them.
	p.clusterRole("system:wherry:snapshots-view", read(claims.SnapshotGroup, "volumesnapshots")).Labels[aggregate+"view"] = "true"
	p.clusterRole("system:wherry:snapshots-edit", write(claims.SnapshotGroup, "volumesnapshots")).Labels[aggregate+"edit"] = "true"
}

// discovery adds the roles for the public parts of the API, for authenticated
// and for anonymous users.
func (p *Policy) discovery() {
	const authenticated, nobody = "system:authenticated", "system:unauthenticated"
	p.clusterRole("system:basic-user",
		rule("authorization.k8s.io", "selfsubjectaccessreviews selfsubjectrulesreviews", "create"),
		rule("authentication.k8s.io", "selfsubjectreviews", "create"))
	p.clusterBinding("system:basic-user", "system:basic-user", group(authenticated))
	p.clusterRole("system:discovery",
		paths("/api", "/api/*", "/apis", "/apis/*", "/healthz", "/livez", "/openapi", "/openapi/*", "/readyz", "/version", "/version/"))
	p.clusterBinding("system:discovery", "system:discovery", group(authenticated))
	p.clusterRole("system:public-info-viewer", paths("/healthz", "/livez", "/readyz", "/version", "/version/"))
	p.clusterBinding("system:public-info-viewer", "system:public-info-viewer", group(authenticated), group(nobody))
	p.clusterRole("system:service-account-issuer-discovery",
		paths("/.well-known/openid-configuration", "/.well-known/openid-configuration/", "/openid/v1/jwks", "/openid/v1/jwks/"))
	p.clusterBinding("system:service-account-issuer-discovery", "system:service-account-issuer-discovery", group("system:serviceaccounts"))
	p.clusterRole("system:cluster-trust-bundle-discovery", read("certificates.k8s.io", "clustertrustbundles"))
	p.clusterBinding("system:cluster-trust-bundle-discovery", "system:cluster-trust-bundle-discovery", group("system:serviceaccounts"))
	p.clusterRole("system:monitoring",
		paths("/healthz", "/healthz/*", "/livez", "/livez/*", "/metrics", "/metrics/slis", "/readyz", "/readyz/*"))
	p.clusterBinding("system:monitoring", "system:monitoring", group("system:monitoring"))
}

// daemons adds roles that Kubernetes add-ons expect; users bind them to the
// accounts of these programs.
func (p *Policy) daemons() {
	p.clusterRole("system:auth-delegator",
		rule("authentication.k8s.io", "tokenreviews", "create"), rule("authorization.k8s.io", "subjectaccessreviews", "create"))
	p.clusterRole("system:heapster", read("", "events namespaces nodes pods"), read("extensions", "deployments"))
	p.clusterRole("system:kube-dns", rule("", "endpoints services", "list", "watch"))
	p.clusterRole("system:kubelet-api-admin",
		rule("", "nodes", "get", "list", "watch", "proxy"), rule("", "nodes/log nodes/metrics nodes/proxy nodes/stats", "*"),
		rule("", "nodes/configz nodes/healthz nodes/pods", "*"))
	p.clusterRole("system:node-bootstrapper", rule("certificates.k8s.io", "certificatesigningrequests", "create", "get", "list", "watch"))
	p.clusterRole("system:node-problem-detector", rule("", "nodes", "get"), rule("", "nodes/status", "patch"),
		rule("", "events", "create", "patch", "update"), rule("events.k8s.io", "events", "create", "patch", "update"))
	p.clusterRole("system:node-proxier", rule("", "endpoints services", "list", "watch"), read("", "nodes"),
		rule("", "events", "create", "patch", "update"), rule("discovery.k8s.io", "endpointslices", "list", "watch"))
	p.clusterRole("system:persistent-volume-provisioner", rule("", "persistentvolumes", "create", "delete", "get", "list", "watch"),
		rule("", "persistentvolumeclaims", "get", "list", "update", "watch"), read("storage.k8s.io", "storageclasses"),
		rule("", "events", "watch", "create", "update", "patch"))
	p.clusterRole("system:certificates.k8s.io:certificatesigningrequests:nodeclient",
		rule("certificates.k8s.io", "certificatesigningrequests/nodeclient", "create"))
	p.clusterRole("system:certificates.k8s.io:certificatesigningrequests:selfnodeclient",
		rule("certificates.k8s.io", "certificatesigningrequests/selfnodeclient", "create"))
	for _, signer := range []struct{ role, name string }{
		{"kube-apiserver-client", "kubernetes.io/kube-apiserver-client"}, {"kube-apiserver-client-kubelet",
			"kubernetes.io/kube-apiserver-client-kubelet"},
		{"kubelet-serving", "kubernetes.io/kubelet-serving"}, {"legacy-unknown", "kubernetes.io/legacy-unknown"},
	} {
		r := rule("certificates.k8s.io", "signers", "approve")
		r.ResourceNames = []string{signer.name}
		p.clusterRole("system:certificates.k8s.io:"+signer.role+"-approver", r)
	}
	// The permissions of nodes depend on their pods and are decided in nodeMay.
	// This role shows only the part that does not depend on pods, and its binding
	// has no subjects.
	p.clusterRole("system:node", nodeRules()...)
	p.clusterBinding("system:node", "system:node")
}

// own adds the roles of the cluster's own components. The built-in copies apply
// even if these objects are changed or deleted, so that the controllers always
// work.
func (p *Policy) own(all Roles) {
	for _, who := range slices.Sorted(maps.Keys(all)) {
		controller := strings.TrimPrefix(who, "system:serviceaccount:kube-system:")
		name := "system:controller:" + controller
		to := account(controller)
		if controller == who {
			name = who
			to = user(who)
		}
		p.clusterRole(name, all[who]...)
		p.clusterBinding(name, name, to)
	}
}

// namespaced adds the roles that programs need in the system namespaces.
func (p *Policy) namespaced() {
	const reader = "extension-apiserver-authentication-reader"
	r := rule("", "configmaps", "get", "list", "watch")
	r.ResourceNames = []string{"extension-apiserver-authentication"}
	p.Roles = append(p.Roles, &rbacv1.Role{ObjectMeta: meta(metav1.NamespaceSystem, reader), Rules: []rbacv1.PolicyRule{r}})
	p.RoleBindings = append(p.RoleBindings, &rbacv1.RoleBinding{
		ObjectMeta: meta(metav1.NamespaceSystem, "system::"+reader),
		Subjects:   []rbacv1.Subject{user("system:kube-controller-manager"), user(Scheduler)},
		RoleRef:    rbacv1.RoleRef{APIGroup: Group, Kind: "Role", Name: reader},
	})
}

// Aggregated returns the rules of an aggregated role, collected from all cluster
// roles in the order of their names. ok is false if the role has no
// aggregationRule.
func Aggregated(role *rbacv1.ClusterRole, all []*rbacv1.ClusterRole) (rules []rbacv1.PolicyRule, ok bool, err error) {
	if role.AggregationRule == nil {
		return nil, false, nil
	}
	sorted := slices.Clone(all)
	slices.SortFunc(sorted, func(a, b *rbacv1.ClusterRole) int { return strings.Compare(a.Name, b.Name) })
	seen := map[string]bool{}
	for i := range role.AggregationRule.ClusterRoleSelectors {
		sel, err := metav1.LabelSelectorAsSelector(&role.AggregationRule.ClusterRoleSelectors[i])
		if err != nil {
			return nil, true, err
		}
		for _, part := range sorted {
			if part.Name == role.Name || !sel.Matches(labelsOf(part)) {
				continue
			}
			for _, r := range part.Rules {
				if key := compact(r); !seen[key] {
					seen[key] = true
					rules = append(rules, *r.DeepCopy())
				}
			}
		}
	}
	return rules, true, nil
}

func labelsOf(r *rbacv1.ClusterRole) labels.Set { return r.Labels }

// Aggregate fills in the aggregated roles of the policy. It repeats this until
// nothing changes, because an aggregated role can be part of another.
func (p *Policy) Aggregate() error {
	for range len(p.ClusterRoles) {
		changed := false
		for _, r := range p.ClusterRoles {
			rules, ok, err := Aggregated(r, p.ClusterRoles)
			if err != nil {
				return err
			}
			if ok && len(rules) != len(r.Rules) {
				r.Rules = rules
				changed = true
			}
		}
		if !changed {
			return nil
		}
	}
	return nil
}

package authz

import (
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"
)

// Controller returns the user name of a controller.
func Controller(name string) string { return ControllerPrefix + name + "-controller" }

func rule(group, resources string, verbs ...string) rbacv1.PolicyRule {
	return rbacv1.PolicyRule{APIGroups: []string{group}, Resources: strings.Fields(resources), Verbs: verbs}
}

// roles returns the rules of the built-in identities. They contain hardly
// any reads, because these components read store snapshots in the same process.
func roles() map[string][]rbacv1.PolicyRule {
	events := rule("", "events", "create", "update", "patch")
	return map[string][]rbacv1.PolicyRule{
		Scheduler: {
			rule("", "pods/binding", "create"), rule("", "pods/status", "update", "patch"), rule("", "pods", "delete"),
			rule("", "persistentvolumes persistentvolumeclaims", "update"), events,
		},
		Controller("persistent-volume-binder"): {
			rule("", "persistentvolumes", "create", "update", "delete"), rule("", "persistentvolumeclaims", "update"),
			rule("", "persistentvolumes/status persistentvolumeclaims/status", "update"), events,
		},
		Controller("ephemeral-volume"): {
			rule("", "persistentvolumeclaims", "create"), events,
		},
		Controller("service"): {
			rule("", "services services/status", "update"), events,
		},
		Controller("service-cidrs"): {
			rule("networking.k8s.io", "servicecidrs", "update"), rule("networking.k8s.io", "ipaddresses", "create", "delete"),
		},
		Controller("attachdetach-controller"): {
			rule("storage.k8s.io", "volumeattachments", "create", "delete"), events,
		},
		Controller("volume-mover"): {rule("", "persistentvolumes", "update"), events},
		Controller("deployment"): {
			rule("apps", "deployments/status", "update"), rule("apps", "deployments", "update"),
			rule("apps", "replicasets", "create", "update", "delete"), events,
		},
		Controller("config-rollout"): {
			rule("apps", "deployments statefulsets daemonsets", "update"), events,
		},
		Controller("replicaset"): {
			rule("apps", "replicasets/status", "update"), rule("", "pods", "create", "update", "delete"), events,
		},
		Controller("replication-controller"): {
			rule("", "replicationcontrollers/status", "update"), rule("", "pods", "create", "update", "delete"), events,
		},
		Controller("daemon-set"): {
			rule("apps", "daemonsets/status", "update"), rule("apps", "controllerrevisions", "create", "update", "delete"),
			rule("", "pods", "create", "update", "delete"), events,
		},
		Controller("job"): {
			rule("batch", "jobs/status", "update"), rule("", "pods", "create", "update", "delete"), events,
		},
		Controller("cronjob"): {
			rule("batch", "cronjobs/status", "update"), rule("batch", "jobs", "create", "delete"), events,
		},
		Controller("ttl-after-finished"): {
			rule("batch", "jobs", "delete"),
		},
		Controller("statefulset"): {
			rule("apps", "statefulsets/status", "update"), rule("apps", "controllerrevisions", "create", "update", "delete"),
			rule("", "pods", "create", "update", "delete"), rule("", "persistentvolumeclaims", "create", "update"), events,
		},
		Controller("disruption"): {
			rule("policy", "poddisruptionbudgets/status", "update"), rule("", "pods/status", "update"), events,
		},
		Autoscaler: {
			rule("autoscaling", "horizontalpodautoscalers/status", "update"), rule("*", "*/scale", "update"),
			rule("metrics.k8s.io", "pods", "list"),
			rule("custom.metrics.k8s.io", "*", "get"), rule("external.metrics.k8s.io", "*", "list"), events,
		},
		Controller("endpointslice"): {
			rule("discovery.k8s.io", "endpointslices", "create", "update", "delete"), events,
		},
		Controller("endpoint"): {
			rule("", "endpoints", "create", "update", "delete"),
		},
		Controller("endpointslicemirroring"): {
			rule("discovery.k8s.io", "endpointslices", "create", "update", "delete"),
		},
		Controller("apiendpoints"): {
			rule("discovery.k8s.io", "endpointslices", "create", "update"), rule("", "endpoints", "create", "update"),
		},
		Controller("namespace"): {
			rule("*", "*", "list", "delete", "deletecollection"), rule("", "namespaces/status namespaces/finalize", "update"),
		},
		Controller("node"): {
			rule("", "nodes nodes/status", "update"), rule("", "pods", "delete"), rule("", "pods/status", "update"), events,
		},
		Controller("generic-garbage-collector"): {
			rule("*", "*", "update", "delete"), events,
		},
		Controller("pod-garbage-collector"): {
			rule("", "pods", "delete"), rule("", "pods/status", "update"),
		},
		Controller("service-account"): {
			rule("", "serviceaccounts", "create"),
		},
		Controller("root-ca-cert-publisher"): {
			rule("", "configmaps", "create", "update"),
		},
		Controller("clusterrole-aggregation"): {
			rule("rbac.authorization.k8s.io", "clusterroles", "escalate", "update"),
		},
		Controller("token"): {
			rule("", "secrets", "update", "delete"), rule("", "serviceaccounts", "update"),
		},
		Controller("certificate"): {
			rule("certificates.k8s.io", "certificatesigningrequests", "delete"),
			rule("certificates.k8s.io", "certificatesigningrequests/status", "update"),
			{APIGroups: []string{"certificates.k8s.io"}, Resources: []string{"signers"},
				ResourceNames: []string{"kubernetes.io/kube-apiserver-client"}, Verbs: []string{"sign"}},
		},
		Controller("resourcequota"): {
			rule("", "resourcequotas/status", "update"),
		},
		Controller("ttl"): {
			rule("", "events", "delete"),
		},
	}
}

package problems

import "github.com/wherry-project/wherry/internal/api"

// Members is the resource in the keys of members. The key without a name stands for the cluster.
const Members = "members"

// Directories is the resource in the keys of the nodes' directories, whose names are NODE:PATH.
const Directories = "directories"

// The resources that the rules read.
const (
	pods                   = "pods"
	nodes                  = "nodes"
	namespaces             = "namespaces"
	services               = "services"
	secrets                = "secrets"
	configMaps             = "configmaps"
	events                 = "events"
	volumeClaims           = "persistentvolumeclaims"
	volumes                = "persistentvolumes"
	replicationControllers = "replicationcontrollers"
	deployments            = "deployments.apps"
	replicaSets            = "replicasets.apps"
	statefulSets           = "statefulsets.apps"
	daemonSets             = "daemonsets.apps"
	jobs                   = "jobs.batch"
	cronJobs               = "cronjobs.batch"
	autoscalers            = "horizontalpodautoscalers.autoscaling"
	migrations             = "storageversionmigrations.storagemigration.k8s.io"
	storageClasses         = "storageclasses.storage.k8s.io"
	apiServices            = "apiservices.apiregistration.k8s.io"
	definitions            = "customresourcedefinitions.apiextensions.k8s.io"
	mutatingWebhooks       = "mutatingwebhookconfigurations.admissionregistration.k8s.io"
	validatingWebhooks     = "validatingwebhookconfigurations.admissionregistration.k8s.io"
)

// clusterKey is the key of findings about the cluster as a whole.
var clusterKey = api.Key{Resource: Members}

func keyOf(resource, namespace, name string) api.Key {
	return api.Key{Resource: resource, Namespace: namespace, Name: name}
}

func memberKey(name string) api.Key { return keyOf(Members, "", name) }

func nodeKey(name string) api.Key { return keyOf(nodes, "", name) }

func namespaceKey(name string) api.Key { return keyOf(namespaces, "", name) }

func volumeKey(name string) api.Key { return keyOf(volumes, "", name) }

func claimKey(namespace, name string) api.Key { return keyOf(volumeClaims, namespace, name) }

func directoryKey(namespace, name string) api.Key { return keyOf(Directories, namespace, name) }

func serviceKey(namespace, name string) api.Key { return keyOf(services, namespace, name) }

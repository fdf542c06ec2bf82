package problems

import (
	"cmp"
	"strings"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// joinNode and joinMember return the remedies for a missing node and a missing member.
func joinNode() *remedy.Remedy {
	return remedy.Local("wherry cluster token create --role node --print-join-command")
}

func joinMember() *remedy.Remedy {
	return remedy.Local("wherry cluster token create --role control --print-join-command")
}

func describeObject(key api.Key) *remedy.Remedy {
	return remedy.Wherry(key.Namespace, "describe %s", target(key))
}

func editObject(key api.Key) *remedy.Remedy {
	return remedy.Wherry(key.Namespace, "edit %s", target(key))
}

func deleteObject(key api.Key) *remedy.Remedy {
	return remedy.Wherry(key.Namespace, "delete %s", target(key))
}

// inspect returns the closest valid command that shows an object. It replaces a remedy with an invalid value.
func inspect(key api.Key) *remedy.Remedy {
	if key.Resource == Members {
		return remedy.Local("wherry cluster members list")
	}
	if key.Resource == Directories {
		return listPoints(key.Namespace)
	}
	list := remedy.Wherry(key.Namespace, "get %s", remedy.Resource(key.Resource))
	for _, command := range []*remedy.Remedy{describeObject(key), list} {
		if command.Valid() {
			return command
		}
	}
	return remedy.Local("wherry status -o json")
}

// target returns an object as an argument of wherry, such as "pvc/data".
func target(object api.Key) remedy.Value {
	if object.Resource == Directories {
		d, _ := hostdirs.Parse(object.Name)
		return remedy.Format("%s:%s", remedy.Machine(d.Node), remedy.Path(d.Path))
	}
	return targetAs(cmp.Or(shortNames[object.Resource], object.Resource), object.Name)
}

// targetAs is like target for a given kind or resource.
func targetAs(kind, name string) remedy.Value {
	return remedy.Format("%s/%s", remedy.Resource(strings.ToLower(kind)), remedy.Name(name))
}

var shortNames = map[string]string{
	pods:                   "pod",
	nodes:                  "node",
	services:               "service",
	volumeClaims:           "pvc",
	volumes:                "pv",
	deployments:            "deployment",
	statefulSets:           "statefulset",
	daemonSets:             "daemonset",
	jobs:                   "job",
	cronJobs:               "cronjob",
	replicaSets:            "replicaset",
	replicationControllers: "rc",
	autoscalers:            "hpa",
	migrations:             "storageversionmigration",
	view.Ingresses:         "ingress",
	view.Classes:           "ingressclass",
}

// doubled returns twice a number of bytes, in the same notation.
func doubled(q *resource.Quantity) remedy.Value {
	return remedy.Quantity(resource.NewQuantity(2*claims.Bytes(q), q.Format))
}

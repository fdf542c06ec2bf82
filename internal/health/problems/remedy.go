package problems

import (
	"cmp"
	"fmt"
	"strings"
	"unicode"

	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// shell formats a command. It quotes the arguments, since users and nodes choose them.
func shell(format string, args ...string) string {
	var quoted []any
	for _, arg := range args {
		quoted = append(quoted, shellQuote(arg))
	}
	return fmt.Sprintf(format, quoted...)
}

func shellQuote(arg string) string {
	special := func(r rune) bool { return !unicode.IsLetter(r) && !strings.ContainsRune("0123456789-_./:=,", r) }
	if arg != "" && !strings.ContainsFunc(arg, special) {
		return arg
	}
	return "'" + strings.ReplaceAll(clip(arg), "'", `'\''`) + "'"
}

// wherry is like shell for a command of wherry in the namespace of an object.
func wherry(object api.Key, format string, args ...string) string {
	if object.Namespace == "" {
		return "wherry " + shell(format, args...)
	}
	return "wherry -n " + object.Namespace + " " + shell(format, args...)
}

// The remedies for a missing node and a missing member.
const (
	joinNode   = "wherry cluster token create --role node --print-join-command"
	joinMember = "wherry cluster token create --role control --print-join-command"
)

// target returns an object as an argument of wherry, such as "pvc/data".
func target(object api.Key) string {
	return cmp.Or(shortNames[object.Resource], object.Resource) + "/" + object.Name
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
}

// doubled returns twice a number of bytes, in the same notation.
func doubled(q *resource.Quantity) string {
	return resource.NewQuantity(2*claims.Bytes(q), q.Format).String()
}

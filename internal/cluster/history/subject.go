package history

import (
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cluster/restoreplan"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

const (
	claimsResource = "persistentvolumeclaims"
	claimKind      = "PersistentVolumeClaim"
	directoryKind  = "Directory"
)

// targetOf returns the object that a subject names.
func targetOf(namespace string, subject *wherryv1.HistorySubject) (api.Target, error) {
	t := api.Target{Version: "v1", Namespace: namespace, Name: subject.GetName(), Resource: strings.ToLower(subject.GetKind()) + "s"}
	switch subject.GetKind() {
	case claimKind, "Pod":
	case "Deployment", "StatefulSet", "DaemonSet":
		t.Group = appsv1.GroupName
	case "CronJob", "Job":
		t.Group = batchv1.GroupName
	default:
		return t, apierr.BadField("subject.kind",
			"must be %s, Directory, Deployment, StatefulSet, DaemonSet, CronJob, Job or Pod, not %q", claimKind, subject.GetKind())
	}
	if t.Name == "" {
		return t, apierr.BadField("subject.name", "must name the %s", subject.GetKind())
	}
	return t, nil
}

// claimsOf returns a function that reports whether a claim or a directory belongs to a subject, or nil for the zero key.
func claimsOf(snap *store.Snapshot, subject api.Key) (func(claim string) bool, error) {
	switch subject.Resource {
	case "":
		return nil, nil
	case restoreplan.DirectoryResource:
		return func(name string) bool {
			d, _ := hostdirs.Parse(name)
			return name == subject.Name || d.Path == subject.Name
		}, nil
	case claimsResource:
		return func(claim string) bool { return claim == subject.Name }, nil
	}
	workload := snap.Lookup(subject)
	if workload == nil {
		return nil, apierr.New(apierr.ErrNotFound, "%s %q not found: for a deleted workload, name one of its claims, "+
			"or only the namespace", subject.Resource, subject.Name)
	}
	return func(claim string) bool { return savedobjects.Uses(workload, claim) }, nil
}

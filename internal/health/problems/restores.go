package problems

import (
	"cmp"
	"slices"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// checkRestores reports the restores that have failed or are stuck: for each of their claims and directories, or else for their namespace.
func checkRestores(s *search) {
	for stored := range s.snap.Scan(restorerecord.Resource, "", api.Key{}) {
		log, err := restorerecord.Load(s.snap, stored.Name)
		if err != nil {
			log.Restores = []*restorerecord.Restore{{Phase: restorerecord.Preparing, Problem: err.Error()}}
		}
		open := slices.DeleteFunc(log.Restores, (*restorerecord.Restore).Closed)
		for _, r := range open {
			if r.Problem != "" {
				reportRestore(s, stored.Name, r, open)
			}
		}
		for _, r := range open {
			noteFences(s, stored.Name, r)
		}
	}
}

// reportRestore reports one restore. Beside other open restores, the remedy names a claim or directory if the restore has any.
func reportRestore(s *search, namespace string, r *restorerecord.Restore, open []*restorerecord.Restore) {
	isOnly := len(open) == 1
	// Even a remedy that names a claim cancels every restore of that claim, so the warning depends on all open restores.
	warning := ""
	if r.Phase != restorerecord.Cancelling && slices.ContainsFunc(open, mayMixMoments) {
		warning = points.MixtureWarning
	}
	var first *Finding
	for _, name := range r.Names() {
		key := dataKey(namespace, name)
		if key.Resource != Directories && !s.exists(key) {
			continue
		}
		cancel := cancelRestoreOf(key)
		if isOnly && !cancel.Valid() {
			cancel = cancelRestores(namespace)
		}
		f := restoreFinding(key, r, cancel)
		f.Advice += warning
		f.Parent = first
		first = cmp.Or(first, s.add(f))
	}
	if first != nil {
		return
	}
	f := s.add(restoreFinding(namespaceKey(namespace), r, cancelRestores(namespace)))
	f.Aspect = aspectRestore + Aspect(r.ID)
	switch {
	case isOnly, r.Phase == restorerecord.Cancelling:
	case len(r.Names()) > 0:
		f.Remedy = cancelRestoreOf(dataKey(namespace, r.Names()[0]))
	default:
		f.Advice += ", and also to end the other restores of the namespace"
	}
	f.Advice += warning
}

// mayMixMoments reports whether the cancellation of a restore may start pods on volumes of different moments. Restore.Mixed is not
// enough, because one of several transfers may finish between the report and the cancellation.
func mayMixMoments(r *restorerecord.Restore) bool {
	return len(r.Fences()) > 0 && (r.Mixed || len(r.Names()) > 1)
}

// dataKey returns the key of a claim, or of a directory with the name NODE:PATH.
func dataKey(namespace, name string) api.Key {
	if _, isDirectory := hostdirs.Parse(name); isDirectory {
		return directoryKey(namespace, name)
	}
	return claimKey(namespace, name)
}

func restoreFinding(key api.Key, r *restorerecord.Restore, cancel *remedy.Remedy) *Finding {
	f := &Finding{Key: key, Reason: "RestoreFailed", Since: r.Since, Critical: len(r.Fences()) > 0}
	switch {
	case r.Phase == restorerecord.Cancelling:
		f.Cause = "the cancellation of its restore waits"
		f.suggest("Remove the cause, and the cancellation finishes. The Events may say more",
			remedy.Wherry(cmp.Or(key.Namespace, key.Name), "events"))
	case r.Running():
		f.Cause = "its restore does not go on"
		f.suggest("The cluster keeps trying. Remove the cause, or restore another point. To give up", cancel)
	case f.Critical:
		f.Cause = "its restore has failed halfway, so its pods stay stopped"
		f.suggest("Remove the cause, and restore this point or another. To start the pods on the data as they are", cancel)
	default:
		f.Aspect = aspectRestore
		f.Cause = "its last restore has failed"
		f.suggest("Remove the cause, and repeat the restore. To go on with the data that it has now", cancel)
	}
	// The problem may quote the repository or other objects, and only administrators may read every resource.
	f.refine(f.Cause+": "+r.Problem, api.Key{Resource: restorerecord.Resource, Name: cmp.Or(key.Namespace, key.Name)})
	return f
}

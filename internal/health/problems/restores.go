package problems

import (
	"cmp"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// checkRestores reports the restores that have failed or are stuck: for each of their claims, or else for their namespace.
func checkRestores(s *search) {
	for stored := range s.snap.Scan(restorerecord.Resource, "", api.Key{}) {
		log, err := restorerecord.Load(s.snap, stored.Name)
		if err != nil {
			log.Restores = []*restorerecord.Restore{{Phase: restorerecord.Preparing, Problem: err.Error()}}
		}
		for _, r := range log.Restores {
			if !r.Closed() && r.Problem != "" {
				reportRestore(s, stored.Name, r)
			}
		}
	}
}

func reportRestore(s *search, namespace string, r *restorerecord.Restore) {
	var first *Finding
	for _, claim := range r.Names() {
		if key := claimKey(namespace, claim); s.exists(key) {
			f := restoreFinding(key, r, cancelRestoreOf(key))
			f.Parent = first
			first = cmp.Or(first, s.add(f))
		}
	}
	if first == nil {
		s.add(restoreFinding(api.Key{Resource: "namespaces", Name: namespace}, r, cancelRestores(namespace)))
	}
}

func restoreFinding(key api.Key, r *restorerecord.Restore, cancel *remedy.Remedy) *Finding {
	f := &Finding{Key: key, Reason: "RestoreFailed", Since: r.Since, Critical: len(r.Fences()) > 0}
	switch {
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

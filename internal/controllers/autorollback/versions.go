package autorollback

import (
	"slices"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// maxEarlier limits Update.Earlier. It is the default revisionHistoryLimit, beyond which a revision has no template to compare.
const maxEarlier = 10

// downgrades reports whether the template would put an older version on a newer version's data.
func (o *observation) downgrades(r rollback.Record) bool {
	return o.returnsToOld(r) || o.returnsToEarlier(r)
}

// returnsToOld reports whether the template is the old version of an update whose snapshots exist.
func (o *observation) returnsToOld(r rollback.Record) bool {
	u := r.Update
	if len(u.Snapshots()) > 0 && len(u.Started) > 0 && rollback.Downgrades(o.template(u.To), o.Template, o.template(u.From)) {
		return true
	}
	return len(r.Last.Snapshots()) > 0 && rollback.Downgrades(o.template(r.Current), o.Template, o.template(r.Last.From))
}

// returnsToEarlier reports whether the template has the images of a predecessor. A return to earlier settings alone is an update.
func (o *observation) returnsToEarlier(r rollback.Record) bool {
	hasImages := func(revision string) bool {
		t := o.template(revision)
		return t != nil && projects.VersionOf(t) == projects.VersionOf(o.Template)
	}
	return len(r.Last.Snapshots()) > 0 && !hasImages(r.Current) && slices.ContainsFunc(o.predecessors(r), hasImages)
}

// predecessors returns the revisions that ran on the data before the current revision, the oldest first. They are unknown once the
// snapshots of the last update are gone, and while a restore or a person has chosen another version than that update's.
func (o *observation) predecessors(r rollback.Record) []string {
	if r.Last == nil || !o.same(r, r.Current, r.Last.To) {
		return nil
	}
	all := append(slices.Clone(r.Last.Earlier), r.Last.From)
	return all[max(len(all)-maxEarlier, 0):]
}

// same reports whether two revisions are the same version. With data, a restart is no new version.
func (o *observation) same(r rollback.Record, a, b string) bool {
	if a == b {
		return true
	}
	return r.Data && rollback.SameVersion(o.template(a), o.template(b))
}

// isWanted reports whether the template is the version of a revision.
func (o *observation) isWanted(r rollback.Record, name string) bool {
	if name != "" && name == o.wanted {
		return true
	}
	return r.Data && rollback.SameVersion(o.template(name), o.Template) // with data, a restart is no new version
}

package autorollback

import "github.com/wherry-project/wherry/internal/volumestate/rollback"

// downgrades reports whether the template would put the old version of an update on the new version's data.
func (o *observation) downgrades(r rollback.Record) bool {
	u := r.Update
	if len(u.Snapshots()) > 0 && len(u.Started) > 0 && rollback.Downgrades(o.template(u.To), o.Template, o.template(u.From)) {
		return true
	}
	return len(r.Last.Snapshots()) > 0 && rollback.Downgrades(o.template(r.Current), o.Template, o.template(r.Last.From))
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

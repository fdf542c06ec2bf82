package backupcatalog

import (
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// Found is a backup of a claim or a directory that the repository has now.
type Found struct {
	Series     Series
	Generation Generation
	// Warnings has the signs that the backup is unsound, or that somebody has tampered with the repository.
	Warnings []string
}

// NamespaceQuery selects the newest backup of the state in which a namespace exists, and is not being deleted.
type NamespaceQuery struct {
	Name string
	// UID, if set, excludes other namespaces with the name.
	UID types.UID
	// LatestID or LatestTime, if set, excludes later backups.
	LatestID   string
	LatestTime time.Time
}

// Namespace is a namespace as a backup of the state has it.
type Namespace struct {
	// ID and Time are those of the backup.
	ID   string
	Time time.Time
	// Objects begins with the namespace.
	Objects []api.Object
	// Unserved has the resources whose objects are left out, because the cluster no longer serves them.
	Unserved []string
}

// Copy returns a generation of a claim or a directory as a part of a restore point.
func (s *Series) Copy(g Generation) points.Copy {
	c := points.Copy{
		ID:           g.ID,
		Namespace:    s.Namespace(),
		NamespaceUID: s.NamespaceUID,
		Chosen:       s.Chosen,
		Form:         points.Backup,
		Reason:       g.Reason(),
		Node:         s.Node,
		Handle:       s.Name,
		Time:         g.Time,
		Descent:      claims.Descent{Generation: g.Stamp},
		Images:       g.Images,
		Bytes:        g.Bytes,
		Inconsistent: !g.Consistent,
		Unrecorded:   g.Found,
	}
	if s.Directory != nil {
		c.Directory = s.Directory.Path
	} else {
		c.Claim = s.Claim.Name
		c.ClaimUID = s.Claim.UID
		c.Capacity = claims.Bytes(s.Claim.Spec.Resources.Requests.Storage())
	}
	if !g.Due.IsZero() {
		c.Batch = g.Due.UTC().Format(time.RFC3339)
	}
	return c
}

// Reason returns the reason of the occasion's restore point.
func (o Occasion) Reason() points.Reason {
	if o.Requested {
		return points.Requested
	}
	return points.Scheduled
}

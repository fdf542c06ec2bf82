package restoreplan

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// The claims of a replicated database are on different nodes, so their backups are from different moments. A replica
// whose backup is newer than the primary's has transactions that the primary lacks, and cannot follow it. So only the
// primary gets a backup, and the operator clones the replicas. These are CloudNativePG's names.
const (
	databaseResource = "clusters.postgresql.cnpg.io"
	databaseLabel    = "cnpg.io/cluster"
	instanceLabel    = "cnpg.io/instanceName"
	roleLabel        = "cnpg.io/instanceRole"
)

// databaseOf returns the name of the database to whose instance a claim belongs, or "".
func databaseOf(claim *corev1.PersistentVolumeClaim) string {
	if claim.Labels[instanceLabel] == "" {
		return ""
	}
	return claim.Labels[databaseLabel]
}

// ofReplica reports whether a claim belongs to a replica. An instance that is still being cloned has no role.
func ofReplica(claim *corev1.PersistentVolumeClaim) bool {
	return databaseOf(claim) != "" && claim.Labels[roleLabel] != "primary"
}

// primaryData says which data the primary of a database has after a restore.
type primaryData int

const (
	// primaryOther stands for no data, or for the data from its deletion, of which no replica is ahead. Its replicas
	// are restored like other claims.
	primaryOther primaryData = iota
	primaryPresent
	primaryFromBackup
)

// primaries returns the data of each database's primary. If the claims of a primary differ, the lowest value counts, so that no
// replica is left out that may have the only data.
func primaries(ctx context.Context, p *planner, described []*corev1.PersistentVolumeClaim) (map[string]primaryData, error) {
	all := map[string]primaryData{}
	for _, claim := range described {
		if databaseOf(claim) == "" || ofReplica(claim) {
			continue
		}
		has, err := hasData(ctx, p, claim.Name)
		if err != nil {
			return nil, err
		}
		data := primaryOther
		if c, restored := (points.Point{Copies: p.copies}).Of(claim.Name); c.Form == points.Backup {
			data = primaryFromBackup
		} else if has && !restored {
			data = primaryPresent
		}
		if earlier, seen := all[databaseOf(claim)]; seen {
			data = min(data, earlier)
		}
		all[databaseOf(claim)] = data
	}
	return all, nil
}

// describedClaims returns the claims with their labels. If a namespace returns without its objects, the backups describe them.
func describedClaims(ctx context.Context, p *planner) ([]*corev1.PersistentVolumeClaim, error) {
	if len(p.saved) > 0 || !p.forNamespace() {
		return savedClaims(p), nil
	}
	var all []*corev1.PersistentVolumeClaim
	for _, c := range p.copies {
		if c.Form != points.Backup || c.Directory != "" {
			continue
		}
		found, err := p.Repository.FindBackup(ctx, p.Namespace, c.Claim, c.ID)
		if err != nil {
			return nil, fmt.Errorf("backup %s of claim %s: %w", c.ID, c.Claim, err)
		}
		all = append(all, found.Series.Claim)
	}
	return all, nil
}

// omitReplicas leaves out the claims of the replicas that the operator has to clone.
func omitReplicas(ctx context.Context, p *planner) error {
	described, err := describedClaims(ctx, p)
	if err != nil {
		return err
	}
	data, err := primaries(ctx, p, described)
	if err != nil {
		return err
	}
	for _, claim := range described {
		primary := data[databaseOf(claim)]
		if !ofReplica(claim) || primary == primaryOther {
			continue
		}
		if p.exists(claim.Name) && primary == primaryFromBackup {
			return cmp.Or(checkDatabaseGone(p, claim), error(transfers.Refuse(transfers.InUse, "claim %s has the data of a replica, "+
				"which could not follow the restored primary: `wherry -n %s delete pvc %[1]s` moves them to the trash",
				claim.Name, p.Namespace)))
		}
		p.omitted = append(p.omitted, claim.Name)
		p.copies = slices.DeleteFunc(p.copies, func(c points.Copy) bool { return c.Claim == claim.Name })
		if !p.exists(claim.Name) {
			p.ops.Warn("claim %s is left out: CloudNativePG clones this replica from the primary", claim.Name)
		}
	}
	return nil
}

// checkDatabaseGone refuses to give data to a claim whose database exists. The operator adopts claims only before it has
// created a database's first instance. Later it ignores them, or moves their data aside to initialize that instance.
func checkDatabaseGone(p *planner, claim *corev1.PersistentVolumeClaim) error {
	name := databaseOf(claim)
	if _, exists := p.State.Get(api.Key{Resource: databaseResource, Namespace: p.Namespace, Name: name}); !exists {
		return nil
	}
	return transfers.Refuse(transfers.InUse, "claim %s cannot be restored while CloudNativePG's Cluster %s exists: suspend any tool that "+
		"would create it again, run `wherry -n %s delete %s %[2]s --cascade=foreground`, which moves its data to the trash, "+
		"and restore the namespace", claim.Name, name, p.Namespace, databaseResource)
}

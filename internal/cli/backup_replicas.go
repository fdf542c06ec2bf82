package cli

import (
	"context"
	"fmt"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// The claims of a replicated database are on different nodes, so their backups are from different moments. A replica
// whose backup is newer than the primary's has transactions that the primary lacks, and cannot follow it. So only the
// primary gets a backup, and the operator clones the replicas. These are CloudNativePG's names.
const (
	databaseKind  = "Cluster.postgresql.cnpg.io"
	databaseLabel = "cnpg.io/cluster"
	instanceLabel = "cnpg.io/instanceName"
	roleLabel     = "cnpg.io/instanceRole"
)

// databaseOf returns the name of the database to whose instance a claim belongs, or "".
func databaseOf(claim *backupObject) string {
	if claim.GetLabels()[instanceLabel] == "" {
		return ""
	}
	return claim.GetLabels()[databaseLabel]
}

// ofReplica reports whether a claim belongs to a replica. An instance that is still being cloned has no role.
func ofReplica(claim *backupObject) bool {
	return databaseOf(claim) != "" && claim.GetLabels()[roleLabel] != "primary"
}

// claimsAmong returns the claims among objects, those of replicas last.
func claimsAmong(objects []*backupObject) []*backupObject {
	var first, last []*backupObject
	for _, o := range objects {
		switch {
		case o.GetKind() != claimKind:
		case ofReplica(o):
			last = append(last, o)
		default:
			first = append(first, o)
		}
	}
	return append(first, last...)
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

// dataWithoutPoint returns the data of a claim that gets no recovery point.
func dataWithoutPoint(c *recoveryPoints) primaryData {
	if c.present == nil || c.presentLost {
		return primaryOther
	}
	return primaryPresent
}

// primaries has the data of each database's primary, by the name of the database.
type primaries map[string]primaryData

// record notes the data that a claim will have. If the claims of a primary differ, the lowest value counts, so that no
// replica is left out that may have the only data.
func (p primaries) record(claim *backupObject, data primaryData) {
	database := databaseOf(claim)
	if database == "" || ofReplica(claim) {
		return
	}
	if earlier, seen := p[database]; seen {
		data = min(data, earlier)
	}
	p[database] = data
}

// recordPlan is record for a claim that gets a recovery point.
func (p primaries) recordPlan(claim *backupObject, planned *restoration) {
	if planned.request.Kind == claims.Restore {
		p.record(claim, primaryFromBackup)
		return
	}
	p.record(claim, primaryOther)
}

// clones reports whether a claim belongs to a replica that the operator has to clone from its primary.
func (p primaries) clones(claim *backupObject) bool {
	return ofReplica(claim) && p[databaseOf(claim)] != primaryOther
}

// omitReplica leaves out the claim of a replica.
func (r *restorer) omitReplica(c *recoveryPoints, claim *backupObject, primary primaryData) error {
	claim.omitted = true
	switch {
	case c.present != nil && primary == primaryFromBackup:
		return fmt.Errorf("claim %s has the data of a replica, which could not follow the restored primary: "+
			"`wherry -n %s delete pvc %[1]s` moves them to the trash", c.claim, r.volumes.namespace)
	case c.present != nil:
		return nil
	}
	fmt.Fprintf(r.volumes.out, "claim %s is left out: CloudNativePG clones this replica from the primary\n", c.claim)
	if inTrash := c.ofDeletedClaims(); len(inTrash) > 0 && r.flags.at == "" {
		r.warn("the cluster still has the replica's claim " + r.describeDeleted(inTrash[0].deleted))
	}
	return nil
}

// checkDatabaseGone refuses to give a recovery point to a claim whose database exists. The operator adopts claims only before it has
// created a database's first instance. Later it ignores them, or moves their data aside to initialize that instance.
func (r *restorer) checkDatabaseGone(ctx context.Context, claim *backupObject, objects []*backupObject) error {
	name := databaseOf(claim)
	i := slices.IndexFunc(objects, func(o *backupObject) bool {
		return o.GroupVersionKind().GroupKind().String() == databaseKind && o.GetName() == name
	})
	if i < 0 {
		return nil
	}
	_, err := objects[i].client.Get(ctx, name, metav1.GetOptions{})
	switch {
	case apierrors.IsNotFound(err):
		return nil
	case err != nil:
		return fmt.Errorf("%v: %w", objects[i], err)
	default:
		return fmt.Errorf("claim %s cannot be restored while CloudNativePG's Cluster %s exists: suspend any tool that would "+
			"create it again, run `wherry -n %s delete clusters.postgresql.cnpg.io %[2]s --cascade=foreground`, "+
			"which moves its data to the trash, and select the backup with --at", claim.GetName(), name, r.volumes.namespace)
	}
}

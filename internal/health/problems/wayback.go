package problems

import (
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// This file has all remedies that bring data back, or give them up.

// restoreBackup gives a claim its newest backup.
func restoreBackup(claim api.Key) *remedy.Remedy {
	return remedy.Wherry(claim.Namespace, "restore %s --to "+points.LastBackup, target(claim))
}

// listBackups shows the backups of a claim, among its other restore points.
func listBackups(claim api.Key) *remedy.Remedy {
	return remedy.Wherry(claim.Namespace, "history %s", target(claim))
}

// listAllVolumes shows the data of all namespaces, including the trash.
func listAllVolumes() *remedy.Remedy { return remedy.Local("wherry volume list -A") }

// undeleteClaim gives a claim that was deleted, or has lost its volume, its newest data.
func undeleteClaim(claim api.Key) *remedy.Remedy {
	return remedy.Wherry(claim.Namespace, "restore %s", target(claim))
}

// undeleteData gives data back to the claim that they had, whether or not that exists again.
func undeleteData(d claims.UnclaimedData) *remedy.Remedy {
	return undeleteClaim(claimKey(d.Namespace, d.Claim)).With("--to %s", remedy.Name(d.Volume))
}

// adoptData gives data to a new claim.
func adoptData(d claims.UnclaimedData) *remedy.Remedy {
	return remedy.Wherry(d.Namespace, "restore CLAIM --to %s", remedy.Name(d.Volume))
}

// adoptChoice gives a held claim one of the copies among which a person must choose.
func adoptChoice(claim api.Key, c claims.Choice) *remedy.Remedy {
	return undeleteClaim(claim).With("--to %s@%s", remedy.Name(c.Volume), remedy.Machine(c.Node))
}

// cancelRestores ends the unfinished and failed restores of a namespace.
func cancelRestores(namespace string) *remedy.Remedy {
	return remedy.Wherry(namespace, "restore --cancel")
}

// cancelRestoreOf ends the unfinished or failed restore of a claim.
func cancelRestoreOf(claim api.Key) *remedy.Remedy {
	return remedy.Wherry(claim.Namespace, "restore %s --cancel", target(claim))
}

// acceptData lets pods start on the present data of a held volume.
func acceptData(v *corev1.PersistentVolume) *remedy.Remedy {
	return remedy.Wherry("", "annotate %s %s-", target(volumeKey(v.Name)), remedy.Key(claims.HoldAnnotation))
}

// purgeData removes data from the trash for good, or moves retained data to the trash. It names the node, which might otherwise
// report the name of another node's data.
func purgeData(d unclaimedData) *remedy.Remedy {
	return remedy.Wherry(d.Namespace, "volume purge %s@%s", remedy.Name(d.Volume), remedy.Machine(d.node))
}

// acknowledgeTransfer ends the report of a volume's failed transfer. It names the transfer, so it hides no later failure.
func acknowledgeTransfer(v *corev1.PersistentVolume) *remedy.Remedy {
	return remedy.Wherry("", "annotate --overwrite %s "+claims.Acknowledged+"=%s", target(volumeKey(v.Name)), remedy.Word(transferID(v)))
}

// transferID returns the ID of a volume's last transfer in lower case, since a word in capitals is a placeholder.
func transferID(v *corev1.PersistentVolume) string { return strings.ToLower(claims.TransferOf(v).ID) }

package problems

import (
	"cmp"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
)

// This file has all remedies that bring data back, or give them up.

// Restore is what a remedy asks of the planner of restores. Point and Node may be empty.
type Restore struct {
	Subject     api.Key
	Point, Node string
}

// offer returns the command for a restore, and records its request for Report.CheckRestores.
func offer(s *search, subject api.Key, point, node remedy.Value) *remedy.Remedy {
	request := Restore{Subject: subject, Point: point.String(), Node: node.String()}
	command := remedy.Wherry(subject.Namespace, "restore")
	if subject.Resource != "" {
		command = command.With("%s", target(subject))
	}
	if request.Point != "" {
		command = command.With("--to %s", point)
	}
	if request.Node != "" {
		command = command.With("--node %s", node)
	}
	s.restores[command.String()] = request
	return command
}

// restoreTo returns a claim, a workload or, by a key without a resource, a namespace to a point.
func restoreTo(s *search, subject api.Key, point remedy.Value) *remedy.Remedy {
	return offer(s, subject, point, remedy.Value{})
}

// restoreOn brings the directory of a removed node back on another node.
func restoreOn(s *search, directory api.Key, node string) *remedy.Remedy {
	return offer(s, directory, remedy.Value{}, remedy.Machine(node))
}

// restoreBackup gives a claim its newest backup.
func restoreBackup(s *search, claim api.Key) *remedy.Remedy {
	return restoreTo(s, claim, remedy.Format(points.LastBackup))
}

// undoWithData returns the command for a rollback with data. It also holds if a tool applies the undone template again.
func undoWithData(s *search, workload api.Key) *remedy.Remedy {
	if s.part(workload).project != nil && autoupdate.Requested(metadataOf(s.snap, workload)) {
		workload = api.Key{Namespace: workload.Namespace}
	}
	return restoreTo(s, workload, remedy.Format(points.LastUpdate))
}

// listPoints shows the restore points of a namespace.
func listPoints(namespace string) *remedy.Remedy { return remedy.Wherry(namespace, "history") }

// listBackups shows the backups of a claim, among its other restore points.
func listBackups(claim api.Key) *remedy.Remedy {
	return remedy.Wherry(claim.Namespace, "history %s", target(claim))
}

// listAllVolumes shows the data of all namespaces, including the trash.
func listAllVolumes() *remedy.Remedy { return remedy.Local("wherry volume list -A") }

// undeleteClaim gives a claim that was deleted, or has lost its volume, its newest data.
func undeleteClaim(s *search, claim api.Key) *remedy.Remedy {
	return restoreTo(s, claim, remedy.Value{})
}

// volumeOn returns VOLUME@NODE. A node chooses the names that it reports, so a bare name could select another node's data, or a point.
func volumeOn(volume, node string) remedy.Value {
	return remedy.Format("%s@%s", remedy.Name(volume), remedy.Machine(node))
}

// undeleteData gives data back to the claim that they had, whether or not that exists again.
func undeleteData(s *search, d unclaimedData) *remedy.Remedy {
	return restoreTo(s, claimKey(d.Namespace, d.Claim), volumeOn(d.Volume, d.node))
}

// adoptData gives data to a new claim. The user chooses its name, so the planner gets the volume's name in its place.
func adoptData(s *search, d unclaimedData) *remedy.Remedy {
	point := volumeOn(d.Volume, d.node)
	command := remedy.Wherry(d.Namespace, "restore CLAIM --to %s", point)
	claim := claimKey(cmp.Or(d.Namespace, corev1.NamespaceDefault), d.Volume)
	s.restores[command.String()] = Restore{Subject: claim, Point: point.String()}
	return command
}

// adoptChoice gives a held claim one of the copies among which a person must choose.
func adoptChoice(s *search, claim api.Key, c claims.Choice) *remedy.Remedy {
	return restoreTo(s, claim, volumeOn(c.Volume, c.Node))
}

// cancelRestores ends the unfinished and failed restores of a namespace.
func cancelRestores(namespace string) *remedy.Remedy {
	return remedy.Wherry(namespace, "restore --cancel")
}

// cancelRestoreOf ends the unfinished or failed restore of a claim or a directory.
func cancelRestoreOf(data api.Key) *remedy.Remedy {
	return remedy.Wherry(data.Namespace, "restore %s --cancel", target(data))
}

// acceptData lets pods start on the present data of a held volume.
func acceptData(v *corev1.PersistentVolume) *remedy.Remedy {
	return remedy.Wherry("", "annotate %s %s-", target(volumeKey(v.Name)), remedy.Key(claims.HoldAnnotation))
}

// purgeData removes data from the trash for good, or moves retained data to the trash.
func purgeData(d unclaimedData) *remedy.Remedy {
	return remedy.Wherry(d.Namespace, "volume purge %s", volumeOn(d.Volume, d.node))
}

// acknowledgeTransfer ends the report of a volume's failed transfer. It names the transfer, so it hides no later failure.
func acknowledgeTransfer(v *corev1.PersistentVolume) *remedy.Remedy {
	return remedy.Wherry("", "annotate --overwrite %s "+claims.Acknowledged+"=%s", target(volumeKey(v.Name)), remedy.Word(transferID(v)))
}

// transferID returns the ID of a volume's last transfer in lower case, since a word in capitals is a placeholder.
func transferID(v *corev1.PersistentVolume) string { return strings.ToLower(claims.TransferOf(v).ID) }

package problems

import (
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// checkBackups reports the problems that the catalog of backups records, or that backups are not set up.
func checkBackups(s *search) {
	catalog, err := s.catalog()
	if err != nil {
		s.add(&Finding{
			Key:    clusterKey,
			Aspect: aspectBackup,
			Reason: backupcatalog.BackupFailed,
			Cause:  fmt.Sprintf("the catalog of backups cannot be read: %v", err),
			Advice: "Check the members' versions",
			Remedy: remedy.Local("wherry cluster upgrade"),
		})
		return
	}
	if catalog == nil {
		checkNoBackups(s)
		return
	}
	dateBackups(s, catalog)
	host, _ := catalog.Location.Directory()
	for _, entry := range catalog.Entries {
		key := clusterKey
		name := entry.Name
		if entry.Claim != nil {
			key = claimKey(entry.Claim.Namespace, entry.Claim.Name)
			name = entry.Claim.Name
		} else if entry.Directory != nil {
			key = directoryKey(entry.Namespace(), entry.DataName())
			noteEmptiedDirectory(s, key, entry, catalog.Directories())
		}
		for _, p := range catalog.Problems(entry, s.now) {
			f := s.add(&Finding{Key: key, Reason: p.Reason, Since: p.Since, Cause: p.Message})
			classifyBackupProblem(f, name)
			if f.Reason != backupcatalog.BackupNotConsistent {
				blameBackupProblem(s, f, nodeKey(host))
				if entry.Directory != nil {
					f.blame(s.failure(nodeKey(entry.Node)))
				}
			} else {
				// Separate backups of a pod's claims would be separate restore points.
				f.Remedy = remedy.Wherry(key.Namespace, "backup now")
			}
		}
	}
}

// dateBackups records how far back the backups of the state, the claims and the directories reach.
func dateBackups(s *search, catalog *backupcatalog.Catalog) {
	s.LastBackup = catalog.State().Backup.Succeeded
	for _, entry := range catalog.Data() {
		if !entry.Current() || entry.OptedOut() {
			continue
		}
		switch last := catalog.LastBackup(entry); {
		case last.IsZero() && entry.Directory != nil:
			s.DirectoriesWithoutBackup++
		case last.IsZero():
			s.ClaimsWithoutBackup++
		case last.Before(s.LastBackup):
			s.LastBackup = last
		}
	}
}

// classifyBackupProblem sets the aspect and the remedy by the reason. name is the backup in commands.
func classifyBackupProblem(f *Finding, name string) {
	switch f.Reason {
	case backupcatalog.DrillFailed, backupcatalog.DrillOverdue:
		f.Aspect = aspectDrill
		f.Advice = "If data are damaged, first run `wherry backup now CLAIM --new`. Try again"
		if f.Resource == Directories {
			f.Advice = "If data are damaged, first run `wherry backup now DIRECTORY --new`. Try again"
		}
		f.Remedy = remedy.Wherry(f.Key.Namespace, "backup drill %s", remedy.Name(name))
	case backupcatalog.RetentionFailed:
		f.Aspect = aspectRetention
		f.Advice = "For an append-only server, set backup-retention to false"
		f.Remedy = remedy.Wherry(f.Key.Namespace, "backup list")
	default:
		f.Aspect = aspectBackup
		f.Advice = "Remove the cause, and try again"
		f.Remedy = remedy.Wherry(f.Key.Namespace, "backup now %s", remedy.Name(name))
		if f.Key == clusterKey {
			f.Remedy = remedy.Local("wherry backup now")
		}
	}
}

// blameBackupProblem looks for a common cause. host is the node that has the repository, if any.
func blameBackupProblem(s *search, f *Finding, host api.Key) {
	f.blame(s.failure(host))
	// If the cluster's state fails too, the repository is the cause.
	f.blame(s.find(clusterKey, aspectBackup))
	f.blame(s.find(clusterKey, f.Aspect))
	// The owner of a damaged claim must learn that its backups have trouble too.
	if claim := s.failure(f.Key); claim != nil && claim.Reason != reasonClaimDamaged {
		f.blame(claim)
	}
}

// checkNoBackups reports missing backups once there are data to lose.
func checkNoBackups(s *search) {
	what := "claims"
	created := directoriesWantedSince(s)
	if len(created) > 0 {
		what = "applications"
	}
	for _, c := range each[*corev1.PersistentVolumeClaim](s, volumeClaims, "") {
		if v := localVolume(s, c); v != nil && wantsBackups(s, c) {
			created = append(created, v.CreationTimestamp.Time)
		}
	}
	if len(created) == 0 || settings.Read(s.snap).Backup.Schedule == claims.Never {
		return
	}
	s.add(&Finding{
		Key:     clusterKey,
		Aspect:  aspectBackup,
		Reason:  "NoBackups",
		Since:   slices.MinFunc(created, time.Time.Compare),
		Cause:   "no backups are set up, so the data of its " + what + " would be lost with a disk",
		Advice:  "Set them up",
		Remedy:  remedy.Local("wherry backup configure REPOSITORY"),
		Routine: true,
	})
}

// directoriesWantedSince returns the creation times of the pods that name directories for backups. As in the catalog, a template
// alone does not count.
func directoriesWantedSince(s *search) (created []time.Time) {
	for at, users := range backupcatalog.Named(s.snap, "") {
		if metadataOf(s.snap, namespaceKey(at.Namespace)).GetAnnotations()[claims.BackupSchedule] == claims.Never {
			continue
		}
		for _, pod := range users {
			created = append(created, pod.CreationTimestamp.Time)
		}
	}
	return created
}

// wantsBackups reports whether a claim outlives its pods, and neither it nor its namespace has opted out.
func wantsBackups(s *search, c *corev1.PersistentVolumeClaim) bool {
	return !claims.ForPod(c) && backupcatalog.AnnotatedSchedule(s.snap, c) != claims.Never
}

package problems

import (
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
)

// Report is the result of Find.
type Report struct {
	Observations
	Findings     []*Finding
	Certificates []*wherryv1.ServedCertificate
	// Projects has the Compose projects, by namespace.
	Projects map[string]*wherryv1.ComposeProject
	// Counts has the numbers of nodes, pods and claims, by keys without a name.
	Counts map[api.Key]*wherryv1.Count
	// LastBackup is the oldest among the last backups of the state and of the data, or zero if the state has
	// none. It leaves out the claims and directories without a backup.
	LastBackup               time.Time
	ClaimsWithoutBackup      int32
	DirectoriesWithoutBackup int32
	// unready has the custom resources that have failed and have not been ready since, by UID.
	unready map[string]Failure
	// of has the findings by object.
	of map[api.Key][]*Finding
	// ignored has the Warnings by object.
	ignored map[api.Key][]*Finding
	// restores has the requests of the remedies that begin a restore, by their commands.
	restores map[string]Restore
}

// continueFindings dates the findings whose beginning no object records: they keep their time from the previous report.
func continueFindings(s *search) {
	for _, f := range s.Findings {
		for _, old := range s.previous.of[f.Key] {
			if f.Since.Equal(s.now) && old.Reason == f.Reason && old.Since.Before(s.now) {
				f.Since = old.Since
			}
		}
	}
}

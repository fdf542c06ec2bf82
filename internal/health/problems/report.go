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

// continueFindings gives a finding its time from the previous report if no object records its beginning, or if its time comes from
// another namespace, which could renew that time for ever.
func continueFindings(s *search) {
	for _, f := range s.Findings {
		if !f.Since.Equal(s.now) && !blamesOtherNamespace(f) {
			continue
		}
		for _, old := range s.previous.of[f.Key] {
			if old.Reason == f.Reason && old.Since.Before(f.Since) {
				f.Since = old.Since
			}
		}
	}
}

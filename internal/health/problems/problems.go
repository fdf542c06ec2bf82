// Package problems finds what is wrong with a cluster. Find is a pure function; `wherry status`,
// `wherry why`, the alerts and the web page only show its result.
//
// Each object in trouble gets a Finding, which points to the finding that causes it. A finding without such a
// parent is a problem. The findings come from the rules, each of which is in the file named for its subject.
//
// A problem comes from the present state. An Event serves only where no object has the fact, and only while
// its source keeps repeating it: see eventLife.
//
// To test a rule, add its fault to testdata/cases.yaml, and its rarer branches to testdata/edges.yaml. Then run
// the tests with WHERRY_UPDATE=1, and read what has changed in the golden files. A new reason also needs a
// scenario in ../scenarios_test.go, which runs its remedy. A remedy that edits or deletes an object has to pass
// through search.changing or search.ending. A command within an advice also comes from package remedy.
package problems

import (
	"slices"
	"time"

	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/store"
)

// rules lists all rules. A rule may refer to the findings of earlier rules, so causes precede consequences.
var rules = []func(*search){
	findProjects,
	checkNodes,
	nameClaimsAtRisk,
	checkMembers,
	checkUnlistedMachines,
	checkMemberCount,
	checkFailover,
	checkClocks,
	checkUpgrade,
	checkRestores,
	checkLostDirectories,
	checkClaims,
	checkClaimSpace,
	checkRetainedData,
	checkSnapshots,
	checkPods,
	checkWorkloads,
	checkJobs,
	groupByQuota,
	checkAutoscalers,
	checkServices,
	blameAwaitedServices,
	checkIngresses,
	checkWebhooks,
	checkAPIServices,
	checkMigrations,
	checkCustomResources,
	checkChallenges,
	blameDependents,
	blameIssuance,
	checkDeletions,
	checkBackups,
	checkReceivers,
	checkIgnored,
	speakCompose,
	redirectRemedies,
}

// Examines reports whether a rule looks at the objects of a resource. A stuck deletion is noticed for all.
func Examines(resource string) bool {
	switch resource {
	case Members, Directories, nodes, pods, volumeClaims, services, view.Ingresses, view.Classes, autoscalers, migrations,
		deployments, replicaSets, replicationControllers, statefulSets, daemonSets, jobs, cronJobs,
		apiServices, mutatingWebhooks, validatingWebhooks:
		return true
	default:
		return slices.Contains(gatewayResources, resource)
	}
}

// Find returns the findings in a snapshot.
func Find(snap *store.Snapshot, observed Observations, now time.Time) *Report {
	s := newSearch(snap, observed, now)
	if observed.NoLeader { // the snapshot may be outdated, so no other rule applies
		s.add(noLeader(observed.Members))
		continueFindings(s)
		return s.Report
	}
	for _, rule := range rules {
		rule(s)
	}
	for _, f := range s.Findings {
		if f.Critical {
			f.Root().Critical = true
		}
	}
	continueFindings(s)
	limitQuiet(s)
	applySilence(s)
	return s.Report
}

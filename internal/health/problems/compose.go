package problems

import (
	"cmp"

	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// composeReasons replaces the reasons that have Kubernetes' nouns.
var composeReasons = map[string]string{
	"JobFailed":       "Exited",
	"PodFailed":       "Exited",
	"PodsUnavailable": "ContainersUnavailable",
	reasonPodsRefused: "ContainersRefused",
}

// fileAdvice says for a reason what to do before the next `up`.
var fileAdvice = map[string]string{
	"ClaimOfOtherVersion": "`wherry compose history` shows the older version's backups. Or put the newer `image` into the Compose file",
	"ImagePull":           "Remove that cause, or correct `image` in the Compose file",
	"MissingConfig":       "If the Compose file calls it `external`, create it",
	"NoAddress":           "Choose other `ports` in the Compose file, or set load-balancer-addresses",
	"OutOfMemory":         "Raise `mem_limit` or `mem_reservation` in the Compose file",
	"Unschedulable":       "Make room on the node, or ask for less in the Compose file",
	"WaitingForService":   "Repair that service, or take it out of `depends_on` in the Compose file",
	reasonCrashLoop:       "Correct `command`, `entrypoint` or `image` in the Compose file",
}

// speakCompose gives the findings of Compose projects the words and the commands of Compose. If the cluster runs nothing else,
// the findings of its machines get those words too.
func speakCompose(s *search) {
	onlyProjects := s.ComposeContainers(Everything) != nil
	for _, f := range s.Findings {
		ofMachines := f.Resource == nodes || f.Resource == Members
		switch {
		case f.part.project != nil:
			suggestCompose(s, f)
			f.Reason = cmp.Or(composeReasons[f.Reason], f.Reason)
		case !ofMachines || !onlyProjects:
			continue
		}
		f.Cause = report.InComposeTerms(f.Cause)
		f.brief = report.InComposeTerms(f.brief)
		f.Advice = report.InComposeTerms(f.Advice)
	}
}

// suggestCompose replaces a remedy that the next `up` would undo, or for which Compose has a command. Remedies for what the
// file does not describe stay, such as the size of a claim.
func suggestCompose(s *search, f *Finding) {
	compose := composeCommand(f.part.project)
	service := f.part.service(f.container)
	forService := func(command *remedy.Remedy) *remedy.Remedy {
		if service.Name == "" {
			return command
		}
		return command.With("%s", remedy.Name(service.Name))
	}
	runs := f.Resource == pods || f.Resource == deployments || f.Resource == jobs
	switch verb := f.Remedy.Verb(); {
	case verb == "":
	case verb == "restore", verb == "history":
		command := f.Remedy.Below(compose)
		if request, planned := s.restores[f.Remedy.String()]; planned {
			s.restores[command.String()] = request
		}
		f.Remedy = command
	case f.Reason == ReasonScaledToZero:
		f.Cause = "it is stopped"
		f.Remedy = forService(compose.With("start"))
	case f.Reason == reasonClaimDamaged:
		f.Remedy = compose.With("restart")
	case f.Aspect == aspectDeletion && f.Resource == volumeClaims && verb == "delete":
		f.Remedy = compose.With("stop")
	case f.Reason == "PodFailed": // the command of `run` has failed, and its user has got the exit code
		f.Quiet = true
		f.suggest("See the project's containers", compose.With("ps -a"))
	case changesFile(s, f):
		// The record has the file's path, but a tenant could choose there which file the administrator runs.
		advice := cmp.Or(fileAdvice[f.Reason], "Remove that cause, or correct the Compose file")
		f.suggest(advice+". Then run, in the project's directory", compose.With("up -d"))
	case verb == "logs" && service.Container != f.container: // `compose logs` shows neither hooks nor `run`
	case verb == "logs":
		f.suggest(f.Advice+". After a change of the Compose file, repeat `up`. To read the log", forService(compose.With("logs")))
	case verb == "get", runs && verb == "describe", runs && verb == "events":
		f.suggest("See how far it is", forService(compose.With("ps -a")))
	}
}

// changesFile reports whether a remedy changes an object that `up` writes.
func changesFile(s *search, f *Finding) bool {
	c, changes := s.changes[f.Remedy]
	return changes && c.object.Resource != volumeClaims && s.exists(c.object) && s.part(c.object).project != nil
}

package report

import (
	"regexp"
	"strings"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// nameInProject is Name for a part of a Compose project.
func nameInProject(s *wherryv1.Subject) string {
	project := "project " + quoteOdd(s.GetProject())
	switch {
	case s.GetService() != "":
		return "service " + quoteOdd(s.GetService()) + " of " + project
	case s.GetKind() == "Namespace":
		return project
	case s.GetKind() == "PersistentVolumeClaim":
		return "volume " + quoteOdd(s.GetName()) + " of " + project
	default:
		return InComposeTerms(strings.ToLower(s.GetKind())) + " " + quoteOdd(s.GetName()) + " of " + project
	}
}

var composeTerms = map[string]string{
	"pod": "container", "pods": "containers", "Pod": "Container", "Pods": "Containers",
	"deployment": "service", "deployments": "services", "Deployment": "service", "Deployments": "services",
	"Job": "service", "Service": "service", "Services": "services", "workload": "service",
	"namespace": "project", "namespaces": "projects", "Namespace": "Project",
}

// objectTerms has the kinds that messages write as KIND/NAME.
var objectTerms = map[string]string{"deployment": "service", "job": "service", "pod": "container", "namespace": "project"}

// wordOrQuote matches a command, a quotation, or a word with all that makes it a name or a path.
var wordOrQuote = regexp.MustCompile("`[^`]*`" + `|"[^"]*"|Pod Security|Service Unavailable|[-\w/]+(?:[.:=@][-\w/]+)*`)

// InComposeTerms replaces Kubernetes' nouns by Compose's, in a message whose author does not know that it is about a project.
// Commands, quotations and longer names stay as they are.
func InComposeTerms(message string) string {
	return wordOrQuote.ReplaceAllStringFunc(message, func(word string) string {
		if term, known := composeTerms[word]; known {
			return term
		}
		if kind, name, named := strings.Cut(word, "/"); named && objectTerms[kind] != "" {
			return objectTerms[kind] + " " + name
		}
		return word
	})
}

package remedy

import (
	"slices"
	"strings"
)

// Compose returns `wherry compose` with the flags that select a project. created means that Compose has created the namespace.
func Compose(project, namespace string, created bool) *Remedy {
	const longestUnhashed = 45
	command := Local("wherry compose -p %s", Name(project))
	if created && namespace == strings.ReplaceAll(project, "_", "-") && len(namespace) <= longestUnhashed {
		return command
	}
	return command.With("-n %s", Namespace(namespace))
}

// namespaceArguments is the length of "-n NAMESPACE".
const namespaceArguments = 2

// Verb returns the subcommand of a remedy that [Wherry] has made for a namespace, and otherwise "".
func (r *Remedy) Verb() string {
	if r == nil {
		return ""
	}
	first := r.steps[0]
	if first.program != "wherry" || len(first.arguments) <= namespaceArguments || first.arguments[0].String() != "-n" {
		return ""
	}
	return first.arguments[namespaceArguments].String()
}

// Below returns r as a subcommand of the result of [Compose]. r must have a Verb.
func (r *Remedy) Below(compose *Remedy) *Remedy {
	steps := slices.Clone(r.steps)
	steps[0].arguments = slices.Concat(compose.steps[0].arguments, steps[0].arguments[namespaceArguments:])
	return &Remedy{steps: steps}
}

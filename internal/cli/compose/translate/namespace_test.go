package translate

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/cli/compose/names"
	"github.com/wherry-project/wherry/internal/report/remedy"
)

// Package remedy may not import this package, and so repeats a part of Namespace.
func TestRemediesLeadToTheProject(t *testing.T) {
	longest := strings.Repeat("a", names.MaxLength)
	for _, project := range []string{"shop", "my_shop", longest, longest + "a"} {
		namespace := strings.ReplaceAll(project, "_", "-")
		command := remedy.Compose(project, namespace, true).String()
		if needsFlag := Namespace(project) != namespace; strings.Contains(command, " -n ") != needsFlag {
			t.Errorf("got %q, want -n: %v", command, needsFlag)
		}
	}
}

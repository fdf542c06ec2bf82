package cli

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"k8s.io/cli-runtime/pkg/genericiooptions"

	"github.com/wherry-project/wherry/internal/testkit/reference"
)

// TestCommandsAndCalls checks the table in docs/reference/grpc-api.md: each command has one row, and each row has a call or a reason.
func TestCommandsAndCalls(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	page, err := os.ReadFile(filepath.Join(reference.Root(t), "docs", "reference", "grpc-api.md"))
	if err != nil {
		t.Fatal(err)
	}
	call := regexp.MustCompile("`([A-Z][a-z]+\\.[A-Z]\\w+)`")
	for _, m := range call.FindAllStringSubmatch(string(page), -1) {
		d, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName("wherry.v1." + m[1]))
		if _, ok := d.(protoreflect.MethodDescriptor); !ok {
			t.Errorf("docs/reference/grpc-api.md names the call %s, which does not exist", m[1])
		}
	}

	missing := commandsWithRows(New("", genericiooptions.NewTestIOStreamsDiscard(), []string{"wherry"}))
	_, table, _ := strings.Cut(string(page), "\n## Commands and calls\n")
	for _, row := range regexp.MustCompile("(?m)^\\| (`.*?) \\| (.*) \\|$").FindAllStringSubmatch(table, -1) {
		if !call.MatchString(row[2]) && !strings.HasPrefix(row[2], "none: ") {
			t.Errorf("docs/reference/grpc-api.md: the row of %s needs a call, or \"none: \" and the reason", row[1])
		}
		for name := range strings.SplitSeq(strings.ReplaceAll(row[1], "`", ""), ", ") {
			if i := slices.Index(missing, name); i >= 0 {
				missing = slices.Delete(missing, i, i+1)
			} else {
				t.Errorf("docs/reference/grpc-api.md: %q is no command, or has several rows", name)
			}
		}
	}
	for _, name := range missing {
		t.Errorf("docs/reference/grpc-api.md: the table of commands and calls has no row for %q", name)
	}
}

// commandsWithRows returns the commands below c. The commands of kubectl and the testbed stand for their subcommands.
func commandsWithRows(c *cobra.Command) (names []string) {
	for _, sub := range c.Commands() {
		name := strings.TrimPrefix(sub.CommandPath(), "wherry ")
		first, _, _ := strings.Cut(name, " ")
		switch {
		case !sub.IsAvailableCommand():
		case sub.HasAvailableSubCommands() && isOwn(first) && first != "testbed":
			names = append(names, commandsWithRows(sub)...)
		default:
			names = append(names, name)
		}
	}
	return names
}

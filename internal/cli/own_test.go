package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/kuberc"

	"github.com/wherry-project/wherry/internal/cli/startup"
)

func TestOwnCommandsHaveTheirNames(t *testing.T) {
	streams := genericiooptions.NewTestIOStreamsDiscard()
	for _, own := range ownCommands("") {
		if got := own.build(newSession(newConsole(streams), configFlags(streams))).Name(); got != own.name {
			t.Errorf("the entry %s creates the command %s", own.name, got)
		}
	}
}

func TestWhatNeedsKubectlDoesNotRunAlone(t *testing.T) {
	t.Setenv("HOME", t.TempDir())
	defer func(file string) { kuberc.RecommendedKubeRCFile = file }(kuberc.RecommendedKubeRCFile)
	kuberc.RecommendedKubeRCFile = filepath.Join(t.TempDir(), "missing")
	const config = "compose -p shop -f - config --services"
	for _, c := range []struct{ line, preferences, want string }{
		{line: config, want: "web\n"},
		{line: config + " -n other --v=0", want: "web\n"},
		{line: config, preferences: "kuberc"},
		{line: config + " --warnings-as-errors"},
		{line: config + " --help"},
		{line: "compose"},
		{line: "compose exec"},
		{line: "image lod"},
		{line: "get pods"},
		{line: ""},
	} {
		t.Setenv("KUBERC", c.preferences)
		streams, in, out, errOut := genericiooptions.NewTestIOStreams()
		in.WriteString("services: {web: {image: web}}")
		ran, err := runAlone("", streams, strings.Fields("wherry "+c.line))
		if got := out.String() + errOut.String(); got != c.want || ran != (c.want != "") {
			t.Errorf("%q with KUBERC=%q: ran is %v, with %q and the error %v; want the output %q",
				c.line, c.preferences, ran, got, err, c.want)
		}
	}
}

// TestMain is `wherry compose` if its arguments say so. Only a new process shows what package startup does to that command.
func TestMain(m *testing.M) {
	if startup.RunsCompose() {
		Main("", os.Args)
	}
	m.Run()
}

func TestComposeHasHelpWithoutKubectlsTexts(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "/proc/self/exe", "compose", "up", "--help").CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--force-recreate") {
		t.Errorf("got %v and %s, want the flags of up", err, out)
	}
}

func TestComposeUsesOnlyRegisteredGroups(t *testing.T) {
	out, err := exec.CommandContext(t.Context(), "bash", "-o", "pipefail", "-c",
		`grep -rhoE '\.[A-Z][A-Za-z]+V[0-9]\w*\(\)' compose* history.go restore.go restore_print.go volume.go | sort -u`).Output()
	if want := ".AppsV1()\n.BatchV1()\n.CoreV1()\n"; err != nil || string(out) != want {
		t.Errorf("the typed clients are %q, %v; want %q, or check that package composeinit keeps the others", out, err, want)
	}
}

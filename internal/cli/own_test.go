package cli

import (
	"path/filepath"
	"strings"
	"testing"

	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/kuberc"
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
			t.Errorf("%q with KUBERC=%q: ran is %v, with %q and the error %v; want the output %q", c.line, c.preferences, ran, got, err, c.want)
		}
	}
}

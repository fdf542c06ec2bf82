package shared

import (
	"errors"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestMistakes makes common mistakes of new users. Each must yield a one-line error
// that says what to do instead.
func TestMistakes(t *testing.T) {
	token := strings.TrimSpace(harness.Wherry(t, "cluster", "token", "create", "--role", "node"))
	if err := harness.Shared.WriteFile(testbed.Client, "/run/token", []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	join := []string{"--token-file", "/run/token", "--name", "stranger", "--advertise-address", "10.98.0.2", "--data-dir", "/run/mistakes",
		"--config", "/run/mistakes.yaml"}
	nobody := []string{"env", "HOME=/nonexistent", "setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"}
	for _, tt := range []struct {
		name, host string
		argv       []string
		want       string
	}{
		{"no kubeconfig on a node", "n1", []string{"wherry", "get", "nodes"}, "this machine is only a node: run wherry on "},
		{"no kubeconfig on a node, over gRPC", "n1", []string{"wherry", "cluster", "members"},
			"this machine is only a node: run wherry on "},
		{"no root on a controld", "c1", append(nobody, "wherry", "get", "nodes"),
			"only root can read /etc/wherry/admin.kubeconfig; use sudo"},
		{"a server that does not run", testbed.Client, []string{"wherry", "get", "nodes", "--server", "https://127.0.0.1:9"},
			"was refused - did you specify the right host or port?"},
		{"join at the port of the Kubernetes API", testbed.Client, append([]string{"noded", "join", "c1:6443"}, join...),
			"6443 is the port of the Kubernetes API, and machines join at 7443"},
		{"join at an unknown host", testbed.Client, append([]string{"noded", "join", "c9:7443"}, join...),
			`cannot resolve the host name "c9"`},
		{"join where no controld is", testbed.Client, append([]string{"noded", "join", "n1:7443"}, join...), "is controld running there?"},
		{"join without root", testbed.Client, append(append(nobody, "noded", "join", "c1:7443"), join...), "noded must run as root"},
		{"make a cluster without root", testbed.Client, append(nobody, "controld", "init"), "run it as root"},
		{"a second noded", "n1", []string{"noded"}, "noded already runs on this machine"},
		{"a second controld", "c1", []string{"controld"}, "another program has this port: is controld running already?"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			out, err := harness.On(t.Context(), tt.host, "", tt.argv...)
			harness.CheckRefused(t, out, err, tt.want)
			var exit *testbed.ExitError
			if errors.As(err, &exit) && strings.Count(strings.TrimSpace(exit.Stderr), "\n") > 0 {
				t.Errorf("the error has more than one line:\n%s", exit.Stderr)
			}
		})
	}
}

package shared

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
)

// TestUsers gives a person access at one member, and revokes it at another while the person has a shell open.
func TestUsers(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	name, file := "alice-"+ns, filepath.Join(t.TempDir(), "kubeconfig")
	harness.Apply(t, ns, harness.PodYAML("box", "n1", harness.BusyboxImage, `command: [sleep, "3600"]`))
	harness.Refused(t, "", []string{"user", "add", name, "--role", "edit", "-n", ""}, "the namespace is empty")
	kubeconfig := harness.Wherry(t, "user", "add", name, "--role", "edit", "-n", ns)
	if err := os.WriteFile(file, []byte(kubeconfig), 0o600); err != nil {
		t.Fatal(err)
	}
	if list := strings.Join(strings.Fields(harness.Wherry(t, "user", "list")), " "); !strings.Contains(list, name+" edit "+ns) {
		t.Errorf("the list lacks %s: %s", name, list)
	}
	as := func(args ...string) []string {
		return append([]string{"--kubeconfig", file, "--context", "wherry-" + harness.Members[0]}, args...)
	}
	harness.Says(t, "pod/box", as("get", "pods", "-o", "name")...)
	harness.Refused(t, "", as("get", "pods", "-n", "kube-system"), `User "`+name+`" cannot list`)
	harness.Refused(t, "", as("user", "list"), `user "`+name+`" may not list users`)
	token := harness.Wherry(t, as("config", "view", "--raw", "-o", "jsonpath={.users[0].user.token}")...)
	const version = "client.authentication.k8s.io/v1"
	login := filepath.Join(filepath.Dir(file), "login.json") // the output of a login plug-in
	credential := fmt.Appendf(nil, `{"apiVersion": %q, "kind": "ExecCredential", "status": {"token": %q}}`, version, token)
	if err := os.WriteFile(login, credential, 0o600); err != nil {
		t.Fatal(err)
	}
	harness.Wherry(t, "--kubeconfig", file, "config", "set-credentials", "plugin", "--exec-command=cat", "--exec-arg="+login,
		"--exec-interactive-mode=Never", "--exec-api-version="+version)
	harness.Refused(t, "", as("--user", "plugin", "user", "list"), `user "`+name+`" may not list users`)
	harness.AwaitReady(t, ns, "box")

	ended := make(chan error, 1)
	go func() {
		_, err := harness.TryWherry(t, "", as("exec", "box", "--", "sleep", "4242")...)
		ended <- err
	}()
	shellRuns := func(want bool) {
		t.Helper()
		harness.Eventually(t, func() error {
			out, err := harness.TryWherry(t, "", "-n", ns, "exec", "box", "--", "ps")
			if err == nil && strings.Contains(out, "sleep 4242") != want {
				err = fmt.Errorf("the processes are\n%s", out)
			}
			return err
		})
	}
	shellRuns(true)
	harness.Wherry(t, "user", "revoke", name, "--grpc-address", harness.Members[len(harness.Members)-1]+":7443")
	harness.Refused(t, "", as("get", "--raw", "/api"), "logged in")
	shellRuns(false)
	t.Logf("the shell ended with %v", <-ended)
}

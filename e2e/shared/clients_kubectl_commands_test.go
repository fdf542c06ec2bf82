package shared

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestKubectlCommands runs each kubectl command as a user would type it in a shell,
// with the embedded kubectl. Commands that use special protocols also run with the
// machine's kubectl, if it has one. The commands go to each member in turn. The groups
// are independent of one another.
func TestKubectlCommands(t *testing.T) {
	stock := hasKubectl(t)
	groups := []struct {
		name string
		both bool
		run  func(k *shell)
	}{
		{"discover", true, discovers}, {"get", true, gets}, {"create", false, creates}, {"change", false, changes},
		{"delete", false, removes}, {"rollout", false, rollouts}, {"logs", true, logs}, {"exec", true, execs}, {"copy", false, copies},
		{"forward", true, forwards}, {"proxy", false, proxies}, {"debug", false, debugs}, {"nodes", false, tendsNodes}, {"top", true, tops},
		{"auth", false, authorizes}, {"local", false, locals}, {"run", false, runs}, {"resize", false, resizes},
		{"certificate", false, certifies},
	}
	n := 0
	for _, g := range groups {
		for _, program := range []string{"wherry", "kubectl"} {
			if program == "kubectl" && (!g.both || !stock) {
				continue
			}
			member := harness.Members[n%len(harness.Members)]
			n++
			t.Run(g.name+"-"+program, func(t *testing.T) {
				t.Parallel()
				ns := harness.Namespace(t)
				g.run(&shell{t: t, ns: ns, dir: "/run/" + ns, program: program, member: member})
			})
		}
	}
}

// hasKubectl reports whether the machine has its own kubectl.
func hasKubectl(t *testing.T) bool {
	_, err := harness.On(t.Context(), testbed.Client, "", "sh", "-c", "command -v kubectl")
	return err == nil
}

// shell runs bash scripts on the client host, in its own directory. In the
// scripts, $K is the program with its server and namespace flags, and $N is the
// namespace.
type shell struct {
	t                        testing.TB
	ns, dir, program, member string
}

// run runs a script and returns its combined output and its exit code. If the script succeeds,
// the output does not contain kubectl's log.
func (k *shell) run(script string) (out string, code int) {
	k.t.Helper()
	ctx, cancel := context.WithTimeout(k.t.Context(), 10*time.Minute)
	defer cancel()
	head := fmt.Sprintf("N=%s; K='%s --server https://%s:6443 -n '$N; mkdir -p %s && cd %s || exit 99; exec 2>&1; ", k.ns, k.program,
		k.member, k.dir, k.dir)
	// timeout kills everything that the shell has started.
	out, err := harness.On(ctx, testbed.Client, "", "timeout", "-k", "1", "540", "bash", "-c", head+script)
	if exit := (*testbed.ExitError)(nil); errors.As(err, &exit) {
		return out, exit.Code
	}
	if err != nil {
		k.t.Fatalf("%s: %v\n%s", script, err, out)
	}
	return kubectlLog.ReplaceAllString(out, ""), 0
}

// kubectlLog matches the lines of kubectl's own log. On a busy machine it says that a request had
// to wait.
var kubectlLog = regexp.MustCompile(`(?m)^[IWE]\d{4} \d\d:\d\d:\d\d.*\n`)

// does runs a script that must succeed, and checks that its output contains each text;
// a text that begins with ! must be absent.
func (k *shell) does(script string, want ...string) string {
	k.t.Helper()
	out, code := k.run(script)
	k.check(script, out, code, 0, want)
	return out
}

// fails runs a script that must exit with the given code.
func (k *shell) fails(code int, script string, want ...string) {
	k.t.Helper()
	out, got := k.run(script)
	k.check(script, out, got, code, want)
}

func (k *shell) check(script, out string, code, want int, texts []string) {
	k.t.Helper()
	if code != want {
		k.t.Errorf("%s\nended with %d, want %d:\n%s", script, code, want, out)
		return
	}
	for _, w := range texts {
		if !has(out, w) {
			k.t.Errorf("%s\nprinted\n%s\nwant %q", script, out, w)
		}
	}
}

// has reports whether out contains the text. A leading ! negates the result.
func has(out, text string) bool {
	no, absent := strings.CutPrefix(text, "!")
	return strings.Contains(out, no) != absent
}

// is runs a script that must print exactly this text, apart from surrounding white
// space.
func (k *shell) is(script, want string) {
	k.t.Helper()
	if got := strings.TrimSpace(k.does(script)); got != want {
		k.t.Errorf("%s\nprinted %q, want %q", script, got, want)
	}
}

// until repeats a script until it succeeds and prints all the texts, for delayed
// effects of controllers and nodes.
func (k *shell) until(script string, want ...string) {
	k.t.Helper()
	harness.EventuallyWithin(k.t, 2*harness.Patience, func() error {
		out, code := k.run(script)
		if code != 0 || slices.ContainsFunc(want, func(w string) bool { return !has(out, w) }) {
			return fmt.Errorf("%s\nends with %d and prints\n%s\nwant %q", script, code, out, want)
		}
		return nil
	})
}

// has writes a file into the shell's directory.
func (k *shell) has(name, text string) {
	k.t.Helper()
	if err := harness.Shared.WriteFile(testbed.Client, k.dir+"/"+name, []byte(text), 0o644); err != nil {
		k.run("true") // creates the directory
		if err := harness.Shared.WriteFile(testbed.Client, k.dir+"/"+name, []byte(text), 0o644); err != nil {
			k.t.Fatal(err)
		}
	}
}

// sleeper returns the manifest of a pod that runs command and then sleeps.
func sleeper(name, labels, command string) string {
	return fmt.Sprintf(`apiVersion: v1
kind: Pod
metadata: {name: %s, labels: {%s}}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: main
    image: %s
    command: [sh, -c, "%s; trap exit TERM; sleep 3600 & wait"]
    resources: {requests: {cpu: 1m, memory: 8Mi}, limits: {memory: 64Mi}}
---
`, name, labels, harness.BusyboxImage, command)
}

// deployment returns the manifest of a Deployment of the hello image.
func deployment(name string, replicas int) string {
	return fmt.Sprintf(`apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s, labels: {app: %[1]s}}
spec:
  replicas: %[2]d
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - {name: main, image: %[3]s, ports: [{name: http, containerPort: 8080}], readinessProbe: {httpGet: {path: /healthz, port: http}, periodSeconds: 1, timeoutSeconds: 10}}
---
`, name, replicas, harness.HelloImage)
}

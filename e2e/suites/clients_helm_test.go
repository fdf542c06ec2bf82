package suites

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestHelm takes a chart with a definition and hooks through the life of a release: once undisturbed, and then
// with the leader killed at a random moment of each command. Every command must succeed. helm is connected to
// a member that survives, because it does not repeat a write whose connection breaks.
func TestHelm(t *testing.T) {
	program, home := operatorFile(t, "helm"), t.TempDir()
	chart, err := filepath.Abs("../testdata/chart")
	if err != nil {
		t.Fatal(err)
	}
	harness.Breaks(t)
	ns := harness.Namespace(t)
	t.Cleanup(func() { harness.CleanUp(t, "", "delete", "crd", "notes.helm.example.com") })
	helm := func(member string, args ...string) (string, error) {
		return harness.On(t.Context(), testbed.Client, "", append([]string{"env", "HOME=" + home, program, "--namespace", ns,
			"--kubeconfig=/root/.kube/config", "--kube-apiserver=https://" + member + ":6443",
			"--kube-tls-server-name=" + testbed.ServerName}, args...)...)
	}
	steps := []struct {
		args                  []string
		prints, history, note string
	}{
		{[]string{"install", "r", chart, "--set=text=first", "--wait"}, "STATUS: deployed", "[{deployed}]", "first"},
		{[]string{"upgrade", "r", chart, "--set=text=second", "--wait"}, "REVISION: 2", "[{superseded} {deployed}]", "second"},
		{[]string{"rollback", "r", "1", "--wait"}, "success", "[{superseded} {superseded} {deployed}]", "first"},
		{[]string{"test", "r", "--logs"}, "first", "[{superseded} {superseded} {deployed}]", "first"},
		{[]string{"uninstall", "r", "--wait"}, "uninstalled", "[]", ""},
	}
	took := make([]time.Duration, len(steps))
	for round := range 3 {
		for i, s := range steps {
			member := harness.Follower(t)
			var out string
			run := func() { out, err = helm(member, s.args...) }
			if begun := time.Now(); round == 0 {
				run()
				took[i] = time.Since(begun)
			} else {
				delay := rand.N(took[i])
				t.Logf("%s: the leader is killed after %v of about %v", s.args[0], delay, took[i])
				killLeaderDuring(t, member, delay, run)
			}
			if err != nil || !strings.Contains(out, s.prints) {
				t.Fatalf("%q: %v, want %q in\n%s", s.args, err, s.prints, out)
			}
			var history []struct{ Status string }
			if out, err = helm(member, "history", "r", "--output=json"); err == nil {
				err = json.Unmarshal([]byte(out), &history)
			}
			if err != nil && !strings.Contains(err.Error(), "release: not found") || fmt.Sprint(history) != s.history {
				t.Fatalf("history after %s: %v, %v; want %s", s.args[0], history, err, s.history)
			}
			if got := harness.Wherry(t, "-n", ns, "get", "notes.helm.example.com", "-o", "jsonpath={.items[*].text}"); got != s.note {
				t.Errorf("after %s the note is %q, want %q", s.args[0], got, s.note)
			}
		}
		if left := harness.Wherry(t, "-n", ns, "get", "deployments,services,jobs,secrets", "-o", "name"); left != "" {
			t.Errorf("left after uninstall:\n%s", left)
		}
		harness.Wherry(t, "delete", "crd", "notes.helm.example.com")
	}
}

// killLeaderDuring calls f and kills the leader after a delay, unless the spared member has become the leader.
// It starts the leader again when f has returned.
func killLeaderDuring(t *testing.T, spared string, delay time.Duration, f func()) {
	t.Helper()
	victim := harness.Leader(t)
	if victim == spared {
		f()
		return
	}
	killed := make(chan error, 1)
	time.AfterFunc(delay, func() { killed <- harness.Shared.Kill(t.Context(), victim, "") })
	f()
	if err := <-killed; err != nil {
		t.Fatal(err)
	}
	if err := harness.Shared.Start(t.Context(), victim, ""); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, func() error { return harness.CheckMembers(t.Context()) })
}

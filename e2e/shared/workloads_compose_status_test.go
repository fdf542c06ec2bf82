package shared

import (
	"regexp"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestComposeUserRepairsByStatus installs an application, breaks it in three ways and mends it, as somebody who knows only Compose.
func TestComposeUserRepairsByStatus(t *testing.T) {
	t.Parallel()
	c := fixture.NewComposeDir(&harness.Cluster{T: t, Bed: harness.Shared.Testbed}, testbed.Client, "mended", map[string]string{
		"compose.yaml": `
services:
	my_site:
		image: BUSYBOX
		restart: always
		command: [sh, -c, 'echo opening; ${START:-true}; trap exit TERM; busybox httpd -p 8000; sleep 9999 & wait']
		ports: [8000]
		healthcheck: {test: 'echo no answer; ${CHECK:-true}', interval: 1s, timeout: 10s, retries: 1}`,
		"typo.yaml": "services:\n\tmy_site: {enviroment: {}}",
	})
	t.Cleanup(func() { harness.CleanUp(t, "", "delete", "namespace", "mended") })
	see := func(script string, texts ...string) {
		t.Helper()
		out := c.Do(script, texts...)
		if word := regexp.MustCompile(`(?i)\b(pod|deployment|namespace)`).FindString(out); word != "" {
			t.Errorf("%s says %q:\n%s", script, word, out)
		}
	}
	const status = "wherry status -n mended || true"
	const logs = "wherry compose -p mended logs my_site"
	see("compose up -d; compose ps", "Service my_site  http://", "->8000/tcp, http://")
	see("! wherry ps; ! wherry logs my_site", "wherry compose ps", logs)
	see("! compose -f compose.yaml -f typo.yaml up -d", "typo.yaml:2", `did you mean "environment"`)

	see("START='exit 3' compose up -d")
	c.Await("wherry status -n mended | grep -E 'restarts: ([3-9]|[0-9]{2})'", "exit code 3")
	see(status, "CRITICAL service my_site of project mended: CrashLoop", logs)
	see("! wherry why my_site; compose -n mended ls; "+logs, "exit code 3", "restarting(1)", "opening")

	see("! CHECK=false compose up --wait", "is unhealthy")
	c.Await(status, "| no answer")
	see(status, "its health check fails", "The check prints:")

	see("compose up -d")
	c.Await(status, "1 of 1 containers ready")
	c.Await("wherry why my_site", "service my_site of project mended has no problem")
	see("compose restart; compose stop; wherry why my_site; compose down", "wherry compose -p mended start my_site")
}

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
	// seeSoon checks the first output that has the last text. A second look could fall between two reports of the node.
	seeSoon := func(script string, texts ...string) {
		t.Helper()
		c.Await("{ "+script+"; } >seen 2>&1; cat seen", texts[len(texts)-1])
		see("cat seen", texts...)
	}
	const status = "wherry status -n mended || true"
	const logs = "wherry compose -p mended logs my_site"
	see("compose up -d; compose ps", "Service my_site  http://", "->8000/tcp, http://")
	see("! wherry ps; ! wherry logs my_site", "wherry compose ps", logs)
	see("! compose -f compose.yaml -f typo.yaml up -d", "typo.yaml:2", `did you mean "environment"`)

	see("START='exit 3' compose up -d")
	c.Await("wherry status -n mended | grep -E 'restarts: ([3-9]|[0-9]{2})'", "exit code 3")
	seeSoon(status, "CRITICAL service my_site of project mended: CrashLoop")
	see("cat seen", "CrashLoop", logs)
	seeSoon("! wherry why my_site", "exit code 3")
	seeSoon("compose -n mended ls", "restarting(1)")
	seeSoon(logs, "opening")

	see("! CHECK=false compose up --wait", "is unhealthy")
	seeSoon(status, "its health check fails", "The check prints:", "| no answer")

	see("compose up -d")
	c.Await(status, "1 of 1 containers ready")
	c.Await("wherry why my_site", "service my_site of project mended has no problem")
	see("compose restart; compose stop")
	seeSoon("wherry why my_site", "wherry compose -p mended start my_site")
	see("compose down")
}

package e2e

import (
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/testbed"
)

// composeDir is a directory with a Compose project on a host.
type composeDir struct {
	*disaster
	host, dir string
}

func newComposeDir(d *disaster, host, name string, files map[string]string) *composeDir {
	d.Helper()
	c := &composeDir{disaster: d, host: host, dir: "/var/tmp/" + name}
	d.sh(host, "mkdir "+name)
	for path, text := range files {
		text = strings.NewReplacer("\t", "  ", "BUSYBOX", busyboxImage).Replace(text)
		d.on(host, text, "install", "-D", "-m", "755", "/dev/stdin", c.dir+"/"+path)
	}
	return c
}

// script returns a script that runs in the directory, and has the command `compose`.
func (c *composeDir) script(text string) string {
	return "cd " + c.dir + `; compose() { wherry compose "$@"; }; ` + text
}

// run runs a script, which must succeed and print the texts in this order.
func (c *composeDir) run(script string, texts ...string) string {
	c.Helper()
	out := c.sh(c.host, c.script(script))
	rest := out
	for _, text := range texts {
		_, after, found := strings.Cut(rest, text)
		if !found {
			c.Fatalf("%s prints\n%s\nwithout %q in the order of %q", script, out, text, texts)
		}
		rest = after
	}
	return out
}

// await repeats a script until it prints the text.
func (c *composeDir) await(script, text string) {
	c.Helper()
	c.says(c.host, text, "bash", "-ec", c.script(script))
}

// TestComposeCommands runs each command once, away from the project's node. `make suite NAME=compose` has the long tests.
func TestComposeCommands(t *testing.T) {
	t.Parallel()
	c := newComposeDir(&disaster{T: t, bed: suite.Testbed}, testbed.Client, "compose_commands", map[string]string{
		".env":     "WORD=first",
		"seed/row": "seed\n",
		"compose.yaml": `
services:
	my_db:
		image: BUSYBOX
		restart: always
		command: [sh, -c, 'trap exit TERM; echo serving; busybox httpd -p 8000 -h /data; sleep 9999 & wait']
		volumes: [data:/data]
		healthcheck: {test: 'wget -qO- 127.0.0.1:8000/ 2>&1 | grep -q 404', interval: 1s, timeout: 1m, retries: 300}
	fill:
		image: BUSYBOX
		command: [sh, -c, '{ cat /seed/row; echo ${WORD}; } >>/data/rows']
		volumes: [data:/data, ./seed:/seed]
		depends_on: {my_db: {condition: service_healthy}}
	web:
		image: BUSYBOX
		command: [sh, -c, 'trap exit TERM; sleep 9999 & wait']
		depends_on: {fill: {condition: service_completed_successfully}}
volumes: {data: {}}`,
	})
	t.Cleanup(func() { cleanUp(t, "", "delete", "namespace", "compose-commands") })
	const rows = "compose exec web wget -qO- my_db:8000/rows"
	c.run("compose up -d --size 16Mi", "seed  Copied", "my_db-1  Healthy", "fill-1  Exited", "web-1  Started")
	c.await(rows, "seed\nfirst\n")
	if before, after := c.run("compose ps -aq"), c.run("compose up -d &>/dev/null; compose ps -aq"); before != after {
		t.Errorf("an unchanged up has replaced pods:\n%s\n\n%s", before, after)
	}
	c.run("compose ps -a; compose ls; compose logs my_db", "Exited (0)", "(healthy)", "compose_commands", "my_db-1  | serving")
	c.run(`compose exec web sh -c 'exit 3' || echo "code $?"`, "code 3")
	c.run(`echo in | compose run --rm --no-deps web sh -c 'cat; exit 4' || echo "code $?"`, "in\n", "code 4")
	c.run("compose down; WORD=second compose up -d", "my_db-1  Removed", "web-1  Started")
	c.await(rows, "seed\nfirst\nseed\nsecond\n")
}

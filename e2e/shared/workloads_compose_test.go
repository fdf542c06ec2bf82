package shared

import (
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestComposeCommands runs each command once, away from the project's node. `make suite NAME=compose` has the long tests.
func TestComposeCommands(t *testing.T) {
	t.Parallel()
	c := fixture.NewComposeDir(&harness.Cluster{T: t, Bed: harness.Shared.Testbed}, testbed.Client, "compose_commands", map[string]string{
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
	t.Cleanup(func() { harness.CleanUp(t, "", "delete", "namespace", "compose-commands") })
	const rows = "compose exec web wget -qO- my_db:8000/rows"
	c.Do("compose up -d --size 16Mi", "seed  Copied", "my_db-1  Healthy", "fill-1  Exited", "web-1  Started")
	c.Await(rows, "seed\nfirst\n")
	if before, after := c.Do("compose ps -aq"), c.Do("compose up -d &>/dev/null; compose ps -aq"); before != after {
		t.Errorf("an unchanged up has replaced pods:\n%s\n\n%s", before, after)
	}
	c.Do("compose ps -a; compose ls; compose logs my_db", "Exited (0)", "(healthy)", "compose_commands", "my_db-1  | serving")
	c.Do(`compose exec web sh -c 'exit 3' || echo "code $?"`, "code 3")
	c.Do(`echo in | compose run --rm --no-deps web sh -c 'cat; exit 4' || echo "code $?"`, "in\n", "code 4")
	c.Do("compose down; WORD=second compose up -d", "my_db-1  Removed", "web-1  Started")
	c.Await(rows, "seed\nfirst\nseed\nsecond\n")
}

// A service replaces another service's directory with a link.
func TestComposeLinkLeadsNoMountOutOfItsBound(t *testing.T) {
	t.Parallel()
	d := &harness.Cluster{T: t, Bed: harness.Shared.Testbed}
	kubeconfig, err := d.Bed.Kubeconfig()
	d.Check(err)
	const asUser = "export KUBECONFIG=$PWD/kubeconfig; " // other tests need a node without a kubeconfig
	c := fixture.NewComposeDir(d, "n1", "bounds", map[string]string{
		"kubeconfig":      string(kubeconfig),
		"data/cache/file": "own\n",
		"compose.yaml": `
x-idle: &idle {image: BUSYBOX, restart: always, command: [sh, -c, 'trap exit TERM; sleep 9999 & wait']}
services:
	writer: {<<: *idle, volumes: [./data:/data]}
	reader: {<<: *idle, volumes: [./data/cache:/cache, ./new/dir:/new, {type: volume, source: v, target: /v, volume: {subpath: s}}]}
volumes: {v: {driver_opts: {type: none, o: bind, device: /var/tmp/bounds/data}}}`,
	})
	t.Cleanup(func() { harness.CleanUp(t, "", "delete", "namespace", "bounds") })
	const read = "compose exec reader cat /cache/file"
	c.Do(asUser+"mkdir ../bounds-disk; echo foreign >../bounds-disk/file; compose up -d; ls -d new/dir data/s; "+read, "own")
	c.Do(asUser + "compose exec writer sh -c 'mv /data/cache /data/old; ln -s /var/tmp/bounds-disk /data/cache'")
	c.Do(asUser + "compose exec reader sh -c 'kill 1' || true") // the command may end with its container
	c.Await(asUser+"wherry status -n bounds || true", `leads to "/var/tmp/bounds-disk", not to`)
	c.Do("rm data/cache; mv data/old data/cache")
	c.Await(asUser+read, "own")

	t.Log("the user moves the directory to another disk")
	c.Do(asUser+"rm -r data/cache; ln -s ../../bounds-disk data/cache; ! compose up -d", "a service may have made a symbolic link")
	c.Do(asUser+"compose up -d --yes", `can lead to all of "/var/tmp/bounds-disk"`)
	c.Await(asUser+read, "foreign")
	c.Do(asUser + "compose down")
}

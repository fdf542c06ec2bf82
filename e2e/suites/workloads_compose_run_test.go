package suites

import (
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
)

var toolFiles = map[string]string{
	"compose.yaml": `
services:
	box: {image: BUSYBOX, user: "1000:1000", restart: always, stop_grace_period: 1s, command: [sleep, "99999"], volumes: ["data:/data"]}
	gpu: {image: BUSYBOX, profiles: [gpu], gpus: all}
volumes: {data: {}}
`,
	"nvidia.yaml": `{cdiVersion: 0.5.0, kind: nvidia.com/gpu,
		devices: [{name: all, containerEdits: {deviceNodes: [{path: /dev/nvidia0, hostPath: /dev/zero}]}}]}`,
	"site/index": "welcome\n",
}

// TestComposeCommands checks run, exec and cp, and that Pod Security holds for them.
func TestComposeCommands(t *testing.T) {
	d := harness.WithBusybox(t, harness.NewBed(t, "tools", 1, 1, ""))
	prepareCompose(d)
	c := fixture.NewComposeDir(d, "n1", "tools", toolFiles)
	c.Do("compose up -d --size 64Mi")

	t.Log("run passes on every byte, also to a slow reader")
	c.Do("head -c 100000000 /dev/urandom >in; compose run --rm -T box cat <in | { sleep 10; cmp - in; }; rm in")
	c.Do(`compose run --rm box sh -c 'echo warning >&2; echo data; exit 3' >out 2>err || echo "code $? [$(cat out)] [$(tail -1 err)]"`,
		"code 3 [data] [warning]")
	c.Do("compose run --rm box absent 2>&1 || echo failed", "not found", "failed")

	t.Log("a killed client leaves no command waiting for its input or output")
	c.Do(`mkfifo input output
		wherry compose run --name left box sh -c 'echo up; cat; head -c 20000000 /dev/zero' <>input >output 2>/dev/null &
		exec 3<output; read line <&3; kill -9 $!`)
	c.Await("wherry -n tools get pod left", "Completed")

	t.Log("run -v")
	c.Do("compose run --rm -u 0 -v ./site:/data -v data:/volume box sh -c 'cat /data/index >/volume/index; echo back >/data/reply'")
	c.Do("cat site/reply; compose up -d; compose exec box cat /data/index", "back", "welcome")

	t.Log("exec")
	c.Do(`compose exec -u root:5 -e A=b -w /data box sh -c 'echo $(busybox id -u) $(busybox id -g) $A $PWD'`, "0 5 b /data")
	c.Do(`compose exec box absent || echo "code $?"`, "code 127")
	c.Do("compose exec -d -u 0 box sh -c 'until [ -e /go ]; do sleep 1; done; head -c 1000000 /dev/zero && echo finished >/result'")
	c.Await("compose exec -u 0 box sh -c ': >/go; cat /result'", "finished")

	t.Log("a GPU")
	c.Do("install -D nvidia.yaml /etc/cdi/nvidia.yaml; compose run --rm gpu head -c 77 /dev/nvidia0 2>err | wc -c; cat err",
		"77", `device "nvidia.com/gpu=all"`)

	t.Log("cp, without a program in the container")
	c.Do("compose exec -u 0 box busybox mv /bin /gone; compose cp site box:/; compose cp box:/site copy; cat copy/index", "welcome")
	c.Do("tar -cz site | compose cp -a - box:/data; compose cp box:/data/site/index - | tar -tv --numeric-owner", "1000/1000")
	c.Do("compose cp box:/absent . 2>&1 || echo failed", "no such file", "failed")

	t.Log("Pod Security")
	c.Do("wherry label namespace tools pod-security.kubernetes.io/enforce=baseline")
	c.Do("compose run --rm gpu true 2>&1 || echo refused", "host devices", "refused")
	c.Do("compose run --rm -v /etc:/host box true 2>&1 || echo refused", "hostPath", "refused")
	c.Do("wherry label namespace tools pod-security.kubernetes.io/enforce=restricted --overwrite")
	c.Do("compose exec -u 0 box /gone/busybox true 2>&1 || echo refused", "violates PodSecurity", "refused")
	c.Do("compose cp site box:/ 2>&1 || echo refused", "violates PodSecurity", "refused")
}

// TestComposeDump dumps 100 MB of PostgreSQL through run and through exec, and restores each dump through the other command.
func TestComposeDump(t *testing.T) {
	d := &harness.Cluster{T: t, Bed: harness.NewBed(t, "dump", 1, 1, "")}
	prepareCompose(d)
	pushShopImages(d)
	c := fixture.NewComposeDir(d, "n1", "dump", map[string]string{
		"pg": "#!/bin/sh\n" + fixture.PostgresPath + `exec "$@"`,
		"compose.yaml": `
services:
	db:
		image: ` + harness.RegistryHost + `/postgres:1
		restart: always
		environment: {POSTGRES_PASSWORD: not-a-secret, PGPASSWORD: not-a-secret, PGHOST: db, PGUSER: app, PGDATABASE: postgres}
		volumes: ["data:/pg", "./pg:/client:ro"]
volumes: {data: {}}
`,
	})
	const (
		byRun  = "compose run --rm -T db /client "
		byExec = "compose exec -T db /client "
		sum    = byExec + `psql -Atc "select count(*), md5(string_agg(md5(line), '' order by n)) from lines"`
	)
	c.Do("compose up -d --size 768Mi --wait")
	c.Do(byExec + "psql -c 'create table lines as select n, repeat(md5(n::text), 32) as line from generate_series(1, 100000) n'")
	want := c.Do(sum, "100000|")
	for _, way := range []struct{ dump, restore string }{{byRun, byExec}, {byExec, byRun}} {
		c.Do(way.dump + "pg_dump --verbose >dump.sql; test $(wc -c <dump.sql) -gt 100000000")
		c.Do(byExec + "psql -c 'drop table lines'")
		c.Do(way.restore + "psql -v ON_ERROR_STOP=1 <dump.sql")
		c.Do(sum, want)
	}
}

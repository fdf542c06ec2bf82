package suites

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// albumFiles is a project whose service app stores each photo as a file, and then as a row. A new container writes nothing until
// /tmp/write exists, so the test sees exactly what a restore has brought.
var albumFiles = map[string]string{
	".env":    "REGISTRY=" + harness.RegistryHost + "\nPASSWORD=not-a-secret\nVERSION=first\n",
	"app.env": "PGHOST=db\nPGUSER=app\nPGDATABASE=postgres\nPGPASSWORD=${PASSWORD}\n",
	"compose.yaml": `
services:
	db:
		image: ${REGISTRY}/postgres:1
		restart: always
		environment: {POSTGRES_PASSWORD: "${PASSWORD}"}
		volumes: [rows:/pg]
	app:
		image: ${REGISTRY}/app:1
		restart: always
		user: "1000:70"
		stop_grace_period: 1s
		command: [sh, -e, /writer]
		configs: [writer]
		env_file: app.env
		environment: [VERSION]
		volumes: [./data:/data, /var/srv/media:/media]
		depends_on: {db: {condition: service_healthy}}
volumes: {rows: {}}
configs: {writer: {file: writer.sh}}`,
	"writer.sh": fixture.PostgresPath + `until [ -e /tmp/write ]; do sleep 1; done
		n=$(psql -Atqc 'CREATE TABLE IF NOT EXISTS photos (n int PRIMARY KEY, word text)' -c 'SELECT count(*) FROM photos')
		while n=$((n + 1)); do
			read word </proc/sys/kernel/random/uuid
			echo $word >/data/$n
			psql -qc "INSERT INTO photos VALUES ($n, '$word')"
			usleep 50000
		done`,
}

// album is that project on n1.
type album struct{ *fixture.ComposeDir }

// inApp runs a script in the service app, as soon as that succeeds.
func (a album) inApp(script string) string {
	a.Helper()
	return a.Soon(testbed.Client, "", "wherry", "compose", "-p", "album", "exec", "-T", "app", "sh", "-ec", fixture.PostgresPath+script)
}

const albumRows = "psql -Atc 'SELECT word FROM photos ORDER BY n'"

// write starts the writes, and returns the rows once there are ten more than before.
func (a album) write(before []string) []string {
	a.Helper()
	a.inApp("psql -c ''; : >/tmp/write")
	return strings.Fields(a.inApp(fmt.Sprintf("[ $(%s | wc -l) -ge %d ]; %[1]s", albumRows, len(before)+10)))
}

// check returns the rows after a restore. They must begin with the committed rows, and agree with the files.
func (a album) check(version string, committed []string) []string {
	a.Helper()
	rows := strings.Fields(a.inApp(albumRows))
	if len(rows) < len(committed) || !slices.Equal(rows[:len(committed)], committed) {
		a.Fatalf("the %d rows do not begin with the %d rows that were committed", len(rows), len(committed))
	}
	if words := strings.Fields(a.Do(fmt.Sprintf("cd data; cat $(seq %d)", len(rows)))); !slices.Equal(words, rows) {
		a.Fatalf("the files have %q, and the rows %q", words, rows)
	}
	files, err := strconv.Atoi(a.Do("ls data | wc -l"))
	a.Check(err)
	if files > len(rows)+1 { // the last file may still have been waiting for its row
		a.Fatalf("%d files have returned with %d rows", files, len(rows))
	}
	a.Do("stat -c '%n %u:%g %a' data data/1", "data 1000:70 750", "data/1 1000:70 644")
	if got := strings.TrimSpace(a.inApp("echo $VERSION")); got != version {
		a.Fatalf("the version %s runs on the data of the version %s", got, version)
	}
	a.Logf("%d rows and %d files agree", len(rows), files)
	return rows
}

// TestComposeRestore returns a database and a directory to one moment, undoes that, and then loses every machine.
func TestComposeRestore(t *testing.T) {
	d := &harness.Cluster{T: t, Bed: harness.NewBed(t, "album", 1, 1, "")}
	prepareCompose(d)
	pushShopImages(d)
	fixture.NewS3(d)
	a := album{fixture.NewComposeDir(d, "n1", "album", albumFiles)}
	const (
		omitted = "/var/srv/media, to which namespace album writes, is not backed up"
		sums    = "md5sum compose.yaml .env app.env writer.sh"
	)
	a.Do("install -d -o 1000 -g 70 -m 750 data; compose up -d --size 256Mi --wait",
		"`--backup /var/srv/media`", "album/data (empty)  Not backed up until")
	d.Sh(testbed.Client, "wherry backup configure "+fixture.S3Address+fixture.S3Flags)

	t.Log("a backup under writes, and an update")
	saved := a.write(nil)
	t.Log(a.Do("wherry backup now; compose history", omitted, "n1:/var/tmp/album/data", "/var/srv/media is not backed up"))
	afterBackup := a.write(saved)
	a.Do("sed -i s/first/second/ .env; compose up -d", "app-1  Recreate", "Included in backups")
	latest := a.write(afterBackup)

	t.Log("restore")
	d.AwaitStamps("album", "rows")
	t.Log(a.Do("compose restore --to last-backup --yes", "/var/srv/media", "The restore is complete", "/restored-", ": .env\n"))
	if rows := a.check("first", saved); len(rows) > len(afterBackup)+1 {
		t.Fatalf("%d rows have returned, but there were %d after the backup", len(rows), len(afterBackup))
	}
	a.Do("cat .env restored-*/.env; rm -r restored-*", "VERSION=second", "VERSION=first")

	t.Log("undo")
	t.Log(a.Do("compose restore --to before-restore --yes; ! ls -d restored-* 2>/dev/null"))
	saved = a.write(a.check("second", latest))

	t.Log("all machines are lost")
	t.Log(a.Do("wherry backup now; wherry backup drill ./data; wherry backup list"))
	files := a.Do(sums)
	d.Lose("c1")
	d.Check(d.Bed.Kill(t.Context(), "n1", ""))
	d.Sh("n1", "noded clean --data; rm -rf /var/lib/wherry/* /var/srv album")
	d.Sh("c1", "rm -rf /var/lib/wherry/*; wherry cluster restore --repository "+fixture.S3Address+fixture.S3Flags)
	d.Start("c1")
	token := d.Soon(testbed.Client, "", "wherry", "cluster", "token", "create", "--role", "node")
	d.On("n1", token, "sh", "-c", "umask 077; cat >/run/token; noded join c1:7443 --token-file /run/token")
	d.Start("n1")
	rows := a.check("second", saved)
	t.Log(a.Do("compose -p album restore", ": .env, app.env, compose.yaml, writer.sh\n"))
	a.Do("cp -a restored-*/{.env,*} .; "+sums+"; compose up -d", files, "db-1  Running", "app-1  Running", "Included in backups")
	a.write(rows)
	t.Log(a.Do("wherry backup now; compose history -o wide"))
}

package suites

import (
	"testing"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestComposeRestore returns a database and a directory to one moment, undoes that, and then loses every machine.
func TestComposeRestore(t *testing.T) {
	d := &harness.Cluster{T: t, Bed: harness.NewBed(t, "album", 1, 1, "")}
	prepareCompose(d)
	pushShopImages(d)
	fixture.NewS3(d)
	a := fixture.NewComposeDir(d, "n1", "album", fixture.AlbumFiles)
	album := fixture.Album{
		T:     t,
		InDir: func(script string) string { return a.Do(script) },
		Soon:  func(script string) string { return d.Soon(testbed.Client, "", "sh", "-c", script) },
	}
	const (
		omitted = "/var/srv/media, to which namespace album writes, is not backed up"
		sums    = "md5sum compose.yaml .env app.env writer.sh"
	)
	a.Do("install -d -o 1000 -g 70 -m 750 data; compose up -d --size 256Mi --wait",
		"`--backup /var/srv/media`", "album/data (empty)  Not backed up until")
	d.Sh(testbed.Client, "wherry backup configure "+fixture.S3Address+fixture.S3Flags)

	t.Log("a backup under writes, and an update")
	saved := album.Write(nil)
	t.Log(a.Do("wherry backup now; compose history", omitted, "n1:/var/tmp/album/data", "/var/srv/media is not backed up"))
	afterBackup := album.Write(saved)
	a.Do("sed -i s/first/second/ .env; compose up -d", "app-1  Recreate", "Included in backups")
	latest := album.Write(afterBackup)

	t.Log("restore")
	d.AwaitStamps("album", "rows")
	t.Log(a.Do("compose restore --to last-backup --yes", "/var/srv/media", "The restore is complete", "/restored-", ": .env\n"))
	if rows := album.Check("first", saved); len(rows) > len(afterBackup)+1 {
		t.Fatalf("%d rows have returned, but there were %d after the backup", len(rows), len(afterBackup))
	}
	a.Do("cat .env restored-*/.env; rm -r restored-*", "VERSION=second", "VERSION=first")

	t.Log("undo")
	t.Log(a.Do("compose restore --to before-restore --yes; ! ls -d restored-* 2>/dev/null"))
	saved = album.Write(album.Check("second", latest))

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
	rows := album.Check("second", saved)
	t.Log(a.Do("compose -p album restore", ": .env, app.env, compose.yaml, writer.sh\n"))
	a.Do("cp -a restored-*/{.env,*} .; "+sums+"; compose up -d", files, "db-1  Running", "app-1  Running", "Included in backups")
	album.Write(rows)
	t.Log(a.Do("wherry backup now; compose history -o wide"))
}

package systemd

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/wherry-project/wherry/e2e/fixture"
	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// shareAlbum writes the project fixture.AlbumFiles, and an archive of its images, to a directory.
func shareAlbum(dir string) error {
	images, err := fixture.ShopImages()
	if err != nil {
		return err
	}
	named := map[string]*testimage.Image{"example.test/postgres:1": images["postgres:1"], "example.test/app:1": images["app:1"]}
	files := fstest.MapFS{}
	for name, text := range fixture.AlbumFiles {
		files[name] = &fstest.MapFile{Data: []byte(strings.NewReplacer("\t", "  ", harness.RegistryHost, "example.test").Replace(text))}
	}
	if err := os.CopyFS(filepath.Join(dir, "album"), files); err != nil {
		return err
	}
	return testimage.WriteFile(filepath.Join(dir, "album.tar"), testimage.WriteOCI, named)
}

// TestOffsiteCreate restores a Compose project with PostgreSQL and a directory, from a backup under writes. It then
// brings the cluster back on blank machines, with one command on each.
func TestOffsiteCreate(t *testing.T) {
	if os.Getenv("WHERRY_OFFSITE") == "" {
		t.Skip("`make suite NAME=backup` runs this test")
	}
	dir := t.TempDir()
	hosts := startHosts(t, dir, os.Getenv("WHERRY_HOST_ROOT"), 2)
	h1, h2 := hosts[0], hosts[1]
	share(t, filepath.Join(dir, "share"))
	if _, err := command(t, nil, "cp", "/usr/bin/restic", filepath.Join(dir, "share")); err != nil {
		t.Fatal(err)
	}
	if err := shareAlbum(filepath.Join(dir, "share")); err != nil {
		t.Fatal(err)
	}
	album := fixture.Album{T: t, InDir: func(script string) string { return h1.run("cd /srv/album; " + script) }, Soon: h1.await}
	create := func(flags string) {
		for _, h := range hosts {
			h.booted()
			h.run("cp /mnt/restic /usr/bin; /mnt/tree/install.sh install")
		}
		printed := h1.run("wherry cluster create " + flags)
		t.Log(printed, h2.run(regexp.MustCompile(`wherry cluster join .*`).FindString(printed)))
		h1.await("wherry image import /mnt/busybox.tar; wherry image import /mnt/album.tar")
	}
	create("")
	h1.await("wherry apply -f /mnt/counter.yaml; wherry exec counter -- sh -c 'echo saved >/data/file'")
	h1.run("cp -r /mnt/album /srv; chmod -R a+rX /srv/album")
	album.InDir("install -d -o 1000 -g 70 -m 750 data; wherry compose up -d --size 256Mi --wait")
	h1.run("mkdir /srv/usb; wherry backup configure h1:/srv/usb --passphrase-file - <<<secret")

	t.Log("a backup under writes, more writes, an update, and a restore")
	saved := album.Write(nil)
	t.Log(h1.run("wherry backup now"))
	afterBackup := album.Write(saved)
	album.InDir("sed -i s/first/second/ .env; wherry compose up -d")
	album.Write(afterBackup)
	t.Log(album.InDir("wherry compose restore --to last-backup --yes; mv restored-*/.env .; rm -r restored-*"))
	rows := album.Check("first", saved)
	if len(rows) > len(afterBackup)+1 {
		t.Fatalf("%d rows have returned, but there were %d after the backup", len(rows), len(afterBackup))
	}

	t.Log("all machines are lost")
	saved = album.Write(rows)
	t.Log(h1.run("wherry backup now; wherry backup drill"))
	for _, h := range hosts {
		h.run("PURGE=all /mnt/tree/install.sh uninstall; [[ ! -e /var/lib/wherry && ! -e /etc/wherry ]]")
	}
	h1.run("mv /srv/usb /srv/elsewhere; rm -r /srv/album")
	create("--restore /srv/elsewhere --passphrase-file - <<<secret")
	h1.await("wherry exec counter -- grep saved /data/file")
	album.Write(album.Check("first", saved))
	album.InDir("wherry compose -p album restore; cmp restored-*/compose.yaml /mnt/album/compose.yaml")
	t.Log(h1.await("wherry backup now; wherry backup list"))
}

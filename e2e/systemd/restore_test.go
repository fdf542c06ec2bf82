package systemd

import (
	"os"
	"path/filepath"
	"regexp"
	"testing"
)

// albumFile is a Compose project with a named volume and a directory.
const albumFile = `
services:
  app: {image: "` + image + `", restart: always, stop_grace_period: 1s, command: sleep 100000, volumes: ["rows:/rows", "./data:/data"]}
volumes: {rows: {}}`

// TestOffsiteCreate brings a cluster back on blank machines, with one command on each.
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
	create := func(flags string) {
		for _, h := range hosts {
			h.booted()
			h.run("cp /mnt/restic /usr/bin; /mnt/tree/install.sh install")
		}
		printed := h1.run("wherry cluster create " + flags)
		t.Log(printed, h2.run(regexp.MustCompile(`wherry cluster join .*`).FindString(printed)))
		h1.await("wherry image import /mnt/busybox.tar")
	}
	create("")
	h1.await("wherry apply -f /mnt/counter.yaml; wherry exec counter -- sh -c 'echo saved >/data/file'")
	h1.run("mkdir -p /srv/album/data; cd /srv/album; echo '" + albumFile + "' >compose.yaml; wherry compose up -d --size 16Mi")
	h1.await("wherry compose -p album exec -T app sh -c 'echo row >/rows/1; echo photo >/data/1'")
	t.Log(h1.run("mkdir /srv/usb; wherry backup configure h1:/srv/usb --passphrase-file - <<<secret; wherry backup now; wherry backup drill"))
	for _, h := range hosts {
		h.run("PURGE=all /mnt/tree/install.sh uninstall; [[ ! -e /var/lib/wherry && ! -e /etc/wherry ]]")
	}
	h1.run("mv /srv/usb /srv/elsewhere; rm -r /srv/album")
	create("--restore /srv/elsewhere --passphrase-file - <<<secret")
	h1.await("wherry exec counter -- grep saved /data/file")
	h1.await("wherry compose -p album exec -T app sh -c 'grep row /rows/1 && grep photo /data/1'")
	h1.run("cd /srv/album; grep photo data/1; wherry compose -p album restore; grep rows restored-*/compose.yaml")
	t.Log(h1.await("wherry backup now; wherry backup list"))
}

package systemd

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
)

// reader is a pod that says whether its volume has the disk's file. It takes a name, a subPath and a volume's source.
const reader = `
apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  terminationGracePeriodSeconds: 0
  containers:
  - name: main
    image: ` + image + `
    command: [sh, -c, "cat /data/file || echo EMPTY; exec sleep 1000000"]
    volumeMounts: [{name: data, mountPath: /data, subPath: "%s"}]
  volumes: [{name: data, %s}]
`

// boundVolume is a claim with its PersistentVolume. It takes their name, and the volume's type.
const boundVolume = `
apiVersion: v1
kind: PersistentVolume
metadata: {name: %[1]s}
spec:
  %[2]s: {path: /srv/usb}
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Mi}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [h1]}]}]}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %[1]s}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}, storageClassName: "", volumeName: %[1]s}
`

const photos = `
services:
  main:
    image: ` + image + `
    restart: always
    stop_grace_period: 1s
    command: [sh, -c, "cat /data/file || echo EMPTY; exec sleep 1000000"]
    volumes: ["/srv/usb/photos:/data"]
`

// TestOffsiteLateDisks boots a machine without two disks, which the remedies of `wherry status` then mount. Until then, no pod, backup
// or restore may touch their mount points.
func TestOffsiteLateDisks(t *testing.T) {
	if os.Getenv("WHERRY_OFFSITE") == "" {
		t.Skip("`make suite NAME=backup` runs this test")
	}
	dir := t.TempDir()
	h := startHosts(t, dir, os.Getenv("WHERRY_HOST_ROOT"), 1)[0]
	sharePrograms(t, filepath.Join(dir, "share"))
	if _, err := command(t, nil, "cp", "/usr/bin/restic", filepath.Join(dir, "share", "bin")); err != nil {
		t.Fatal(err)
	}
	h.install()
	h.run(`mkdir -p /etc/wherry /srv/{usb,nas,backups,disk/photos}; echo precious | tee /srv/disk/file >/srv/disk/photos/file
		echo '/srv/disk /srv/usb none bind,noauto' >/etc/fstab; ln -s /srv/usb/photos /opt/photos
		printf '[Mount]\nWhat=/srv/disk\nWhere=/srv/nas\nOptions=bind\n' >/etc/systemd/system/srv-nas.mount
		echo 'journal-logs: true' >/etc/wherry/noded.yaml; wherry cluster create`)
	h.fails("wherry backup configure h1:/srv/usb --passphrase-file - <<<secret", "is not mounted")
	h.run("systemctl start /srv/usb /srv/nas; wherry backup configure /srv/backups --passphrase-file - <<<secret")
	h.await("wherry image import /mnt/busybox.tar")
	for _, manifest := range []string{
		fmt.Sprintf(boundVolume, "local", "local"),
		fmt.Sprintf(boundVolume, "host", "hostPath"),
		fmt.Sprintf(reader, "below", "", "hostPath: {path: /srv/usb/photos, type: DirectoryOrCreate}"),
		fmt.Sprintf(reader, "link", "", "hostPath: {path: /opt/photos}"),
		fmt.Sprintf(reader, "part", "usb/photos", "hostPath: {path: /srv}"),
		fmt.Sprintf(reader, "unit", "", "hostPath: {path: /srv/nas}"),
		fmt.Sprintf(reader, "local", "", "persistentVolumeClaim: {claimName: local}"),
		fmt.Sprintf(reader, "host", "", "persistentVolumeClaim: {claimName: host}"),
	} {
		h.await("wherry apply -f - <<'END'" + manifest + "END")
	}
	h.run("mkdir /srv/photos; cd /srv/photos; cat >compose.yaml <<'END'" + photos + "END\nwherry compose up -d --backup /srv/usb/photos")
	const output = "journalctl -b -o cat CONTAINER_NAME=main"
	const allHaveStarted = "[[ $(" + output + " | grep -cx precious) == 7 ]]"
	h.await(allHaveStarted)
	h.run("wherry backup now")

	h.reboot()
	h.await("[[ $(wherry status -o wide | grep -c 'waits for the disk at') == 7 ]] || " + output + " | grep EMPTY")
	h.fails("wherry -n photos backup now /srv/usb/photos --new", "is not mounted")
	h.fails("wherry -n photos restore /srv/usb/photos --to last-backup --yes", "is not mounted")
	if touched := h.run(output + "; find /srv/usb /srv/nas -mindepth 1"); touched != "" {
		t.Fatalf("without the disks, there are these logs and files:\n%s", touched)
	}
	t.Log(h.run(`wherry status -o wide | tee /dev/stderr | sed -n 's/.* sudo //p' | sort -u | sh -e`))
	h.await(allHaveStarted)
	h.await("wherry backup now; wherry status")
}

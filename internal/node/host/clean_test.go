package host

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/node/membership"
	"github.com/wherry-project/wherry/internal/node/nodeconfig"
	"github.com/wherry-project/wherry/internal/node/podworker"
)

// TestCleanKeepsOthersFiles checks that `noded clean --data` leaves the files of a kubelet that has run on the machine.
func TestCleanKeepsOthersFiles(t *testing.T) {
	dir := t.TempDir()
	at := func(path string) string { return filepath.Join(dir, path) }
	for _, path := range []string{
		"data/pods/ours/status", "logs/ns_a_ours/c/0.log", "logs/ns_b_theirs/c/0.log", "containers/theirs.txt",
		"kubelet/pods/theirs/volumes/file", "kubelet/plugins/their.driver/file",
	} {
		if err := errors.Join(os.MkdirAll(filepath.Dir(at(path)), 0o700), os.WriteFile(at(path), nil, 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	for _, path := range []string{"kubelet/plugins/kubernetes.io/csi/driver/volume", "kubelet/plugins_registry", "kubelet/device-plugins"} {
		if err := os.MkdirAll(at(path), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	l, err := net.ListenUnix("unix", &net.UnixAddr{Name: at("kubelet/device-plugins/kubelet.sock")})
	if err != nil {
		t.Fatal(err)
	}
	l.SetUnlinkOnClose(false) // as if noded was killed
	err = errors.Join(l.Close(), os.Symlink(at("logs/ns_a_ours/c/0.log"), at("containers/a.log")),
		os.Symlink(at("logs/ns_b_theirs/c/0.log"), at("containers/b.log")))
	if err != nil {
		t.Fatal(err)
	}

	if err := podworker.CleanLogs(at("logs"), at("data/pods")); err != nil {
		t.Error(err)
	}
	cleanKubeletDir(t.Context(), at("kubelet"))
	var left []string
	err = filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() || strings.HasSuffix(path, "/csi") || strings.HasSuffix(path, "_registry") {
			left = append(left, strings.TrimPrefix(path, dir+"/"))
		}
		return err
	})
	const want = "containers/b.log containers/theirs.txt data/pods/ours/status kubelet/plugins/their.driver/file " +
		"kubelet/pods/theirs/volumes/file logs/ns_b_theirs/c/0.log"
	if got := strings.Join(left, " "); err != nil || got != want {
		t.Errorf("left are\n%s, %v; want\n%s", got, err, want)
	}
}

// TestCleanKeepsClaims checks that only `noded clean --volumes` removes the data of claims.
func TestCleanKeepsClaims(t *testing.T) {
	c := nodeconfig.Config{DataDir: filepath.Join(t.TempDir(), "noded"), VolumeTrashSize: "1Gi", ReplicaTimeout: "2s"}
	c.VolumeDir = filepath.Join(c.DataDir, nodeconfig.DefaultVolumeDir)
	const identity, images, claim = "cluster.json", "images/blob", "persistent/volumes/pv/image"
	for _, name := range []string{identity, images, claim} {
		file := filepath.Join(c.DataDir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte("data"), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	if err := membership.Join(t.Context(), c, "", ""); err == nil || !strings.Contains(err.Error(), "`noded leave`") {
		t.Errorf("a second join: %v", err)
	}
	for _, tt := range []struct {
		also       Extras
		left, says string
	}{
		{Extras{Identity: true}, ". " + images + " " + claim, "kept the data of claims"},
		{Extras{Data: true}, ". " + claim, "kept the data of 1 claims"},
		{Extras{Data: true, Volumes: true}, "", "removed the data of volume pv"},
	} {
		own, err := openLocal(c)
		if err != nil {
			t.Fatal(err)
		}
		var out strings.Builder
		err = cleanData(c, own, tt.also, &out)
		var left []string
		for _, name := range []string{".", identity, images, claim} {
			if _, err := os.Stat(filepath.Join(c.DataDir, name)); err == nil {
				left = append(left, name)
			}
		}
		if err != nil || strings.Join(left, " ") != tt.left || !strings.Contains(out.String(), tt.says) {
			t.Errorf("%+v left %q and said %q, %v; want %q and %q",
				tt.also, left, &out, err, tt.left, tt.says)
		}
	}
}

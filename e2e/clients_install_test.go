package e2e

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/network/nft"
	"github.com/wherry-project/wherry/internal/testbed"
)

// makeIn runs make in the project's directory with no Go available, so that bin/ is
// used as it is.
func makeIn(t *testing.T, args ...string) string {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	cmd := exec.CommandContext(ctx, "make", append([]string{"GO=no-such-program"}, args...)...)
	cmd.Dir = ".."
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%v: %v\n%s", cmd.Args, err, out)
	}
	return string(out)
}

// TestInstall installs into a temporary directory, with a prefix that systemd does not
// search; e2e/systemd tests the other prefixes. Uninstalling must remove every file.
func TestInstall(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ prefix, systemd, networkManager string }{
		{"/usr/local", "/usr/local/lib/systemd", "/etc/NetworkManager"},
		{"/usr", "/usr/lib/systemd", "/usr/lib/NetworkManager"},
		{"/opt/wherry", "/etc/systemd", "/etc/NetworkManager"},
	} {
		dir := t.TempDir()
		args := []string{"DESTDIR=" + dir, "PREFIX=" + tt.prefix}
		makeIn(t, append(args, "install")...)
		want := []string{"/etc/needrestart/conf.d/wherry.conf", tt.networkManager + "/conf.d/50-wherry.conf"}
		for below, files := range map[string]string{
			tt.prefix + "/bin/": "controld noded ingressd wherry podshim podrun",
			tt.prefix + "/share/": "bash-completion/completions/wherry zsh/site-functions/_wherry fish/vendor_completions.d/wherry.fish " +
				"man/man1/wherry.1.gz man/man8/controld.8.gz man/man8/noded.8.gz doc/wherry/copyright " +
				"wherry/controld.yaml wherry/noded.yaml wherry/files",
			tt.systemd + "/": "system/controld.service system/noded.service system/wherry-pods.service system-generators/wherry " +
				"network/05-wherry.network networkd.conf.d/50-wherry.conf",
		} {
			for file := range strings.FieldsSeq(files) {
				want = append(want, below+file)
			}
		}
		slices.Sort(want)
		if got := slices.Sorted(slices.Values(filesIn(t, dir))); !slices.Equal(got, want) {
			t.Errorf("PREFIX=%s: installed are\n%s\nwant\n%s", tt.prefix, strings.Join(got, "\n"), strings.Join(want, "\n"))
		}
		unitsFindPrograms(t, dir, tt.systemd+"/system")
		completion := filepath.Join(dir, tt.prefix, "share/bash-completion/completions/wherry")
		if out, err := exec.CommandContext(t.Context(), "bash", "-n", completion).CombinedOutput(); err != nil {
			t.Errorf("completion for bash: %v\n%s", err, out)
		}
		makeIn(t, append(args, "uninstall")...)
		if left := filesIn(t, dir); len(left) > 0 {
			t.Errorf("PREFIX=%s: make uninstall left %s", tt.prefix, left)
		}
	}
}

// filesIn lists the files below a directory, as absolute paths relative to that
// directory.
func filesIn(t *testing.T, dir string) []string {
	t.Helper()
	var out []string
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if err == nil && !e.IsDir() {
			out = append(out, strings.TrimPrefix(path, dir))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// unitsFindPrograms checks that the Wherry programs that the units start exist at the
// given paths and are executable.
func unitsFindPrograms(t *testing.T, dir, units string) {
	t.Helper()
	found := 0
	for _, u := range filesIn(t, filepath.Join(dir, units)) {
		b, err := os.ReadFile(filepath.Join(dir, units, u))
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(string(b)) {
			key, value, _ := strings.Cut(line, "=")
			program := strings.TrimLeft(strings.TrimSpace(value), "-+!@:")
			program, _, _ = strings.Cut(program, " ")
			if !strings.HasPrefix(key, "Exec") || !slices.Contains([]string{"controld", "noded", "wherry"}, filepath.Base(program)) {
				continue
			}
			found++
			if info, err := os.Stat(filepath.Join(dir, program)); err != nil || info.Mode().Perm()&0o111 != 0o111 {
				t.Errorf("%s starts %s: %v", u, program, err)
			}
		}
	}
	if found < 2 {
		t.Errorf("only %d programs are started by units", found)
	}
}

// leftovers is a script that prints what a node leaves on its host apart from files.
const leftovers = `
awk -F: 'NR > 2 { gsub(/ /, "", $1); if ($1 != "lo" && $1 != "eth0") print "link " $1 }' /proc/net/dev
awk '$5 ~ "^/(run/wherry|var/lib/wherry/)" { print "mount " $5 }' /proc/self/mountinfo
find /sys/fs/cgroup -type d -name '*wherry*' | sed 's/^/cgroup /'
for p in /proc/[0-9]*; do tr '\0' ' ' <$p/cmdline 2>/dev/null | grep -E '^(podshim|sleep) ' | sed 's/^/process /'; done
find /run/wherry 2>/dev/null | sed 's/^/file /'
awk '$2 == "0060A00A" { print "route " $2 }' /proc/net/route
true
`

const scratchPod = `
apiVersion: v1
kind: Pod
metadata: {name: scratch, labels: {app: scratch}}
spec:
  containers:
  - name: main
    image: ` + busyboxImage + `
    command: [sh, -c, "trap 'exit 0' TERM; while :; do sleep 1; done"]
    volumeMounts: [{name: memory, mountPath: /memory}, {name: memory, mountPath: /part, subPath: part}]
  volumes: [{name: memory, emptyDir: {medium: Memory}}]
---
apiVersion: v1
kind: Service
metadata: {name: scratch}
spec:
  selector: {app: scratch}
  ports: [{port: 80}]
`

// TestNodeCleaned removes what noded has left on a host. That must fail while noded is
// running, and noded must be able to start again afterwards unless its data is removed
// too.
func TestNodeCleaned(t *testing.T) {
	d := withBusybox(t, ownBed(t, "clean", 1, 1, ""))
	bed := d.bed
	d.wherry(scratchPod, "apply", "-f", "-")
	// ready waits until the pod runs on the node and its volumes are there. The pod's
	// status may be from before a restart of noded.
	ready := func() {
		t.Helper()
		d.soon(testbed.Client, "", "wherry", "wait", "--for=condition=Ready", "pod/scratch", "--timeout=230s")
		eventually(t, func() error {
			left, err := d.try("n1", "", "sh", "-c", leftovers)
			if err == nil && (!strings.Contains(left, "\nprocess sleep ") || strings.Count(left, "\n") < 10) {
				err = fmt.Errorf("the pod does not run on n1, where there is only\n%s", left)
			}
			return err
		})
	}
	ready()
	if out, err := d.try("n1", "", "noded", "clean"); err == nil || !strings.Contains(err.Error(), "noded already runs on this machine") {
		t.Fatalf("noded clean while noded runs: %v\n%s", err, out)
	}
	ready()
	pid, err := bed.Pid(t.Context(), "n1")
	if err != nil {
		t.Fatal(err)
	}
	network, err := os.Open(fmt.Sprintf("/proc/%d/ns/net", pid))
	if err != nil {
		t.Fatal(err)
	}
	defer network.Close()
	rules, err := nft.Open(fmt.Sprintf("/proc/self/fd/%d", network.Fd()))
	if err != nil {
		t.Fatal(err)
	}
	defer rules.Close()
	for _, tt := range []struct {
		args      []string
		keepsData bool
	}{{[]string{"noded", "clean"}, true}, {[]string{"noded", "clean", "--data"}, false}} {
		if err := bed.Stop(t.Context(), "n1", ""); err != nil {
			t.Fatal(err)
		}
		d.on("n1", "", tt.args...)
		if left := d.on("n1", "", "sh", "-c", leftovers); left != "" {
			t.Errorf("%v left\n%s", tt.args, left)
		}
		for _, table := range []string{"wherry-network", "wherry-services"} {
			if there, err := rules.Intact(t.Context(), nft.IPv4, table); err != nil || there {
				t.Errorf("%v: table %s is there: %v, %v", tt.args, table, there, err)
			}
		}
		_, err := bed.ReadFile("n1", "/var/lib/wherry/noded/cluster.json")
		if tt.keepsData && err != nil || !tt.keepsData && !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%v: the node's identity: %v, want it kept: %v", tt.args, err, tt.keepsData)
		}
		if tt.keepsData {
			d.start("n1")
			if err := bed.AwaitNodes(t.Context(), "n1"); err != nil {
				t.Fatal(err)
			}
			ready()
		}
	}
}

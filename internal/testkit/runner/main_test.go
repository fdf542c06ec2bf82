package main

import (
	"bufio"
	"errors"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/base/mounts"
	"github.com/wherry-project/wherry/internal/testkit"
)

// The runner kills and reaps all children of its process, so each test starts it as a process of its own.
func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == "runner" {
		main()
	}
	os.Exit(m.Run())
}

// runner returns the command that runs the runner with its directory below parent.
func runner(t *testing.T, parent string, commands ...string) *exec.Cmd {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.CommandContext(t.Context(), self, append([]string{"run"}, commands...)...)
	cmd.Args[0] = "runner"
	cmd.Env = append(os.Environ(), "TMPDIR="+parent)
	return cmd
}

func checkGone(t *testing.T, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s is left: %v", path, err)
		}
	}
}

func writeFiles(t *testing.T, paths ...string) {
	t.Helper()
	for _, path := range paths {
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(path, nil, 0o644)); err != nil {
			t.Fatal(err)
		}
	}
}

func TestFailureOfAnyCommandFailsTheRun(t *testing.T) {
	for _, tt := range []struct {
		name     string
		commands []string
		code     int
		want     string
	}{
		{"all succeed", []string{"echo a", "printf b"}, 0, "a\nb\nrun passed"},
		{"the first fails", []string{"exit 2", "echo b"}, 1, "b\nrun FAILED"},
		{"the last is killed", []string{"true", "kill -9 $$"}, 1, "run FAILED"},
		{"no test is selected", []string{`echo '{"Action": "pass", "Package": "a"}'`}, 1, "ok    a (0s)\nrunner: no test has run"},
		{"an orphan holds the output open", []string{"sleep 100000 & echo a"}, 0, "a\nrun passed"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			cmd := runner(t, t.TempDir(), tt.commands...)
			out, _ := cmd.CombinedOutput()
			if code := cmd.ProcessState.ExitCode(); code != tt.code || !strings.Contains(withoutTimes(string(out)), tt.want) {
				t.Errorf("exit code %d and output %q, want %d and %q", code, out, tt.code, tt.want)
			}
		})
	}
}

func TestOnlyItsOwnDirectoriesAreRemoved(t *testing.T) {
	parent, linked := t.TempDir(), t.TempDir()
	foreign := []string{parent + "/wt0/photo", linked + "/photo", linked + "/" + marker, parent + "/wt2/in-use", parent + "/wt2/" + marker}
	writeFiles(t, foreign...)
	writeFiles(t, parent+"/wt3/"+marker, parent+"/wt3/of-a-killed-run")
	if err := os.Symlink(linked, parent+"/wt1"); err != nil {
		t.Fatal(err)
	}
	running := tryLock(parent + "/wt2/" + marker)
	defer running.Close()

	out, err := runner(t, parent, `basename "$TMPDIR"; ls "$TMPDIR"; touch "$TMPDIR/new"`).CombinedOutput()
	if err != nil || !strings.Contains(string(out), "wt3\nrun passed") {
		t.Errorf("the run did not get the empty directory wt3: %v\n%s", err, out)
	}
	checkGone(t, parent+"/wt3")
	for _, path := range foreign {
		if _, err := os.Stat(path); err != nil {
			t.Error(err)
		}
	}
}

func TestTestbedsBehindLinksAreLeftAlone(t *testing.T) {
	dir, foreign := t.TempDir(), t.TempDir()
	writeFiles(t, dir+"/Test/001/.a.lock", dir+"/Test/001/a/hosts/n1", dir+"/Test/no-lock/hosts/n1", dir+"/Test/.b.lock",
		foreign+"/.b.lock", foreign+"/b/hosts/n1")
	if err := errors.Join(os.Symlink(foreign, dir+"/Test/002"), os.Symlink(foreign+"/b", dir+"/Test/b")); err != nil {
		t.Fatal(err)
	}
	if got, want := findTestbeds(dir), []string{dir + "/Test/001/a"}; !slices.Equal(got, want) {
		t.Errorf("found %v, want %v", got, want)
	}
}

// leftovers ignores signals, as some tests do. It leaves a detached process in a cgroup, a frozen file system on a loop
// device, and a bind mount of $FOREIGN.
const leftovers = `set -e; trap '' INT TERM; cd "$TMPDIR"
	mkdir disk bound; mount --bind "$FOREIGN" bound
	truncate -s 8M image; mkfs.ext4 -q image; loop=$(losetup --find --show image); mount $loop disk; fsfreeze --freeze disk
	cgroup=/sys/fs/cgroup/freezer; [ -d $cgroup ] || cgroup=/sys/fs/cgroup
	cgroup=$cgroup/wherry-test-$$-runner; mkdir -p $cgroup/pod
	setsid sleep 100000 & echo $! >$cgroup/pod/cgroup.procs
	[ ! -e $cgroup/freezer.state ] || echo FROZEN >$cgroup/freezer.state
	echo ready /proc/$! /proc/$$ $cgroup
	touch disk/blocks`

func TestInterruptLeavesNothing(t *testing.T) {
	testkit.NeedsRoot(t)
	parent, foreign := t.TempDir(), t.TempDir()
	writeFiles(t, foreign+"/photo")
	cmd := runner(t, parent, leftovers, "echo second command")
	cmd.Env = append(cmd.Env, "FOREIGN="+foreign, "PATH="+os.Getenv("PATH")+":/usr/sbin:/sbin")
	pipe, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	output := bufio.NewReader(pipe)
	line, _ := output.ReadString('\n')
	for strings.HasSuffix(line, "building\n") { // the heartbeat, on a busy machine
		line, _ = output.ReadString('\n')
	}
	if err := cmd.Process.Signal(os.Interrupt); err != nil {
		t.Error(err)
	}
	rest, _ := io.ReadAll(output)
	_ = cmd.Wait() // the exit code is checked below
	made, isReady := strings.CutPrefix(line, "ready ")
	if !isReady || cmd.ProcessState.ExitCode() != 130 || !strings.Contains(string(rest), "cleaning up\nrun interrupted") {
		t.Fatalf("%v:\n%s%s", cmd.ProcessState, line, rest)
	}

	checkGone(t, append(strings.Fields(made), parent+"/wt0")...)
	if points, err := mounts.Below(parent); err != nil || len(points) > 0 {
		t.Errorf("mounts are left: %v %v", points, err)
	}
	if _, err := os.Stat(foreign + "/photo"); err != nil {
		t.Errorf("a file behind a bind mount was removed: %v", err)
	}
	testkit.Eventually(t, sweepLimit, func() error { // the kernel releases a loop device in the background
		files, err := filepath.Glob("/sys/block/loop*/loop/backing_file")
		for _, file := range files {
			if backing, _ := os.ReadFile(file); strings.HasPrefix(string(backing), parent) {
				return errors.New("a loop device is left for " + string(backing))
			}
		}
		return err
	})
}

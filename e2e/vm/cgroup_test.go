package vm

import (
	"errors"
	"fmt"
	"path"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// cgroupTests are the tests that take other paths with cgroup v2: limits, kills for memory, freezing, access to devices, usage,
// and the removal of cgroups. Each name must be a test that passes.
var cgroupTests = []struct{ pkg, flags, names string }{
	{pkg: "internal/runtime/shim", names: "TestCgroup TestFence TestHeldProcessesDieWithoutRunning"},
	{pkg: "internal/runtime/runc", flags: "-programs /mnt/bin", names: `TestLimits TestCommonLimits TestContainerSeesItsOwnCgroup
		TestFileSystem TestDeviceOutlivesItsRule TestFrozenContainerCanBeRemoved TestTracersDoNotSeeStarts TestRunnerKeepsPodsApart
		TestHalfAStartIsRemoved TestKilledNodedLeavesContainerAlone`},
	{pkg: "e2e/shared", names: "TestMetrics TestContainerOptions TestUserNamespaces"},
	{pkg: "e2e/isolated", names: "TestNodeCleaned"},
}

// copyTests fills the directory $1 with the programs, the tests' inputs, and the test program of each further argument.
const copyTests = `cd ../..; out=$1; shift
mkdir "$out/bin" "$out/tools" "$out/e2e"
cp "$WHERRY_BIN"/* /bin/busybox "$out/bin"
cp "$WHERRY_TOOLS/hello" "$WHERRY_TOOLS/grpcurl" "$out/tools"
cp -r e2e/testdata "$out/e2e"
cp e2e/vm/testdata/cgroupns.sh "$WHERRY_CRI_PROTO" "$out"
cp "$WHERRY_PACKAGE" "$out/wherry.deb"
CGO_ENABLED=0 go build -o "$out/bin" ./internal/runtime/runtimetest/testdata/prog
for pkg; do go test -c -o "$out/$pkg/test" "./$pkg"; done`

// TestCgroupV2 runs cgroupTests inside a Debian 13 guest, and then compares Wherry with the guest's containerd and Docker.
func TestCgroupV2(t *testing.T) {
	m := bootWith(t, guarded, func(dir string) error {
		args := []string{"-ec", copyTests, "sh", dir}
		for _, tests := range cgroupTests {
			args = append(args, tests.pkg)
		}
		spec := harness.Must(testimage.BusyboxSpec())(t)
		spec.Cmd = []string{"sleep", "9999"} // containerd also uses the image for its sandboxes
		archive := map[string]*testimage.Image{busyboxImage: harness.Must(testimage.Build(spec))(t)}
		return errors.Join(command(t.Context(), "sh", args...), testimage.WriteFile(dir+"/images.tar", testimage.WriteDocker, archive))
	})
	m.is("running", "systemctl is-system-running --wait")
	m.run("test -e /sys/fs/cgroup/cgroup.controllers && mount -o ro /dev/vdb /mnt && ln -s /mnt/tools && cp /mnt/bin/busybox /bin")
	m.run("mkdir -m 1777 /scratch") // /tmp is in memory
	for _, tests := range cgroupTests {
		t.Run(path.Base(tests.pkg), func(t *testing.T) {
			names := strings.Fields(tests.names)
			script := fmt.Sprintf("cd /mnt/%s && CI=true WHERRY_ONE_CORE=1 TMPDIR=/scratch WHERRY_BIN=/mnt/bin WHERRY_TOOLS=/mnt/tools "+
				"./test -test.v -test.run '^(%s)$' %s", tests.pkg, strings.Join(names, "|"), tests.flags)
			out := m.of(t).runWithin(4*patience, script)
			t.Log(out)
			for _, name := range names {
				if !strings.Contains(out, "--- PASS: "+name+" ") {
					t.Errorf("%s has not run", name)
				}
			}
		})
	}
	t.Run("namespaces", func(t *testing.T) { compareCgroupNamespaces(m.of(t)) })
}

// of returns the machine for use in a subtest.
func (m *machine) of(t *testing.T) *machine {
	sub := *m
	sub.t = t
	return &sub
}

func compareCgroupNamespaces(m *machine) {
	m.run(install)
	cluster(m, m)
	look := func(engine string) string { return m.run("bash cgroupns.sh " + engine) }
	pod := look("pod")
	compose := look("compose")
	// Before containerd's turn, whose privileged containers remove the option.
	if options := m.run("findmnt -no OPTIONS /sys/fs/cgroup"); !strings.Contains(options, "nsdelegate") {
		m.t.Errorf("the machine's cgroups have lost the option nsdelegate: %s", options)
	}
	for _, tt := range []struct{ peer, got string }{{"docker", compose}, {"containerd", pod}} {
		want := look(tt.peer)
		m.t.Logf("%s:\n%s", tt.peer, want)
		if tt.got != want {
			m.t.Errorf("unlike %s, Wherry gives:\n%s", tt.peer, tt.got)
		}
	}
}

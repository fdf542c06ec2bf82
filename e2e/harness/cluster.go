package harness

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/internal/testbed"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// OwnBed creates a separate cluster for one test, which runs in parallel with others;
// config, unless it is empty, replaces memberConfig.
func OwnBed(t *testing.T, name string, members, nodes int, config string) *testbed.Testbed {
	t.Helper()
	t.Parallel()
	return NewBed(t, name, members, nodes, config)
}

// NewBed creates a testbed for a part of a test.
func NewBed(t *testing.T, name string, members, nodes int, config string) *testbed.Testbed {
	t.Helper()
	return NewBedWith(t, testbed.Options{Name: name, Members: members, Nodes: nodes, MemberConfig: config})
}

// NewBedWith is NewBed with all options of a testbed.
func NewBedWith(t *testing.T, o testbed.Options) *testbed.Testbed {
	t.Helper()
	o.Dir, o.Bin, o.ReadyTimeout = runDir, os.Getenv("WHERRY_BIN"), Patience
	o.MemberConfig = cmp.Or(o.MemberConfig, memberConfig)
	o.NodeConfig = nodeConfig + o.NodeConfig
	var bed *testbed.Testbed
	t.Cleanup(func() {
		if t.Failed() && bed != nil {
			if err := keepLogs(bed); err != nil {
				t.Error(err)
			}
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 2*Patience)
		defer cancel()
		if err := testbed.Down(ctx, o.Dir, o.Name); err != nil {
			t.Error(err)
		}
	})
	var err error
	if bed, err = up(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	if o.HostsOnly {
		return bed
	}
	// Pods are refused until a controller has created their service account.
	(&Cluster{T: t, Bed: bed}).Soon(testbed.Client, "", "wherry", "get", "serviceaccount", "default")
	return bed
}

// TempDir is like t.TempDir, but the directory is also removed if a signal ends the run.
func TempDir(t *testing.T) string {
	t.Helper()
	dir := Must(os.MkdirTemp(runDir, "_files"))(t) // no testbed can have this name
	t.Cleanup(func() {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// Cluster is a testbed together with the test that uses it. Its methods end the test when they fail.
type Cluster struct {
	*testing.T
	Bed  *testbed.Testbed
	Kube *kubernetes.Clientset
}

// WithBusybox loads the busybox image on all nodes of a testbed.
func WithBusybox(t *testing.T, bed *testbed.Testbed) *Cluster {
	t.Helper()
	d := &Cluster{T: t, Bed: bed}
	d.Connect()
	d.Check(bed.Load(t.Context(), BusyboxArchive(t)))
	return d
}

// BusyboxArchive returns the path of an archive with the busybox image.
func BusyboxArchive(t *testing.T) string {
	t.Helper()
	busybox, err := testimage.Busybox()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "images.tar")
	if err := testimage.WriteFile(file, testimage.WriteOCI, map[string]*testimage.Image{BusyboxImage: busybox}); err != nil {
		t.Fatal(err)
	}
	return file
}

// Connect sets Kube to a new client.
func (d *Cluster) Connect() {
	d.Helper()
	c, err := d.Bed.RESTConfig(testbed.Client, "")
	if err != nil {
		d.Fatal(err)
	}
	if d.Kube, err = kubernetes.NewForConfig(c); err != nil {
		d.Fatal(err)
	}
}

// On runs a command on a host; it must succeed.
func (d *Cluster) On(host, stdin string, argv ...string) string {
	d.Helper()
	out, err := d.Try(host, stdin, argv...)
	if err != nil {
		d.Fatal(err)
	}
	return out
}

// Try is On for a command that may fail.
func (d *Cluster) Try(host, stdin string, argv ...string) (string, error) {
	return d.Within(d.Context(), host, stdin, argv...)
}

// Within is Try with another context.
func (d *Cluster) Within(ctx context.Context, host, stdin string, argv ...string) (string, error) {
	var out, errs strings.Builder
	err := d.Bed.Run(ctx, host, testbed.Command{Argv: argv, Stdin: strings.NewReader(stdin), Stdout: &out, Stderr: &errs})
	if err != nil {
		err = fmt.Errorf("%v on %s: %w\n%s%s", argv, host, err, out.String(), errs.String())
	}
	return out.String(), err
}

// Soon repeats a command on a host until it succeeds. It is for commands that wait for a condition, or for
// the recovery from a fault that the test has caused. All other commands must succeed the first time.
func (d *Cluster) Soon(host, stdin string, argv ...string) (out string) {
	d.Helper()
	Eventually(d, func() (err error) {
		out, err = d.Try(host, stdin, argv...)
		return err
	})
	return out
}

// Says repeats a command on a host until it succeeds and prints the text.
func (d *Cluster) Says(host, want string, argv ...string) {
	d.Helper()
	Eventually(d, func() error {
		out, err := d.Try(host, "", argv...)
		if err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("%v on %s says\n%s\nwithout %q", argv, host, out, want)
		}
		return err
	})
}

// AwaitSession waits until a node answers calls. A restored cluster lists its nodes as Ready before that.
func (d *Cluster) AwaitSession(node string) {
	d.Helper()
	d.Soon(testbed.Client, "", "wherry", "get", "--raw", "/api/v1/nodes/"+node+"/proxy/configz")
}

// AwaitTrash waits until the volumes of deleted claims are gone. Their data are then in the trash.
func (d *Cluster) AwaitTrash(volumes ...string) {
	d.Helper()
	d.Wherry("", append([]string{"wait", "--timeout=5m", "--for=delete", "pv"}, volumes...)...)
}

// GitOps has the flags with which a GitOps tool applies manifests.
const GitOps = " --server-side --force-conflicts --field-manager=gitops"

// Reapply applies manifests as a GitOps tool does, which tries again while the cluster recovers.
func (d *Cluster) Reapply(namespace, manifests string) {
	d.Helper()
	d.Soon(testbed.Client, manifests, strings.Fields("wherry apply -f - -n "+namespace+GitOps)...)
}

// Start starts a host's daemon.
func (d *Cluster) Start(host string) {
	d.Helper()
	if err := d.Bed.Start(d.Context(), host, ""); err != nil {
		d.Fatal(err)
	}
}

// Check ends the test if err is not nil.
func (d *Cluster) Check(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

// Wherry runs a wherry command on the client host; it must succeed.
func (d *Cluster) Wherry(stdin string, args ...string) {
	d.Helper()
	d.On(testbed.Client, stdin, append([]string{"wherry"}, args...)...)
}

// Serve runs a server on the client host until the test ends, and waits until its output contains ready.
func (d *Cluster) Serve(ready string, env []string, argv ...string) *LockedBuffer {
	var out LockedBuffer
	var running sync.WaitGroup
	running.Go(func() {
		err := d.Bed.Run(d.Context(), testbed.Client, testbed.Command{Argv: argv, Env: env, Stdout: &out, Stderr: &out})
		if d.Context().Err() == nil {
			d.Errorf("%s has ended: %v\n%s", argv[0], err, &out)
		}
	})
	d.Cleanup(running.Wait)
	Eventually(d, func() error {
		if !strings.Contains(out.String(), ready) && !d.Failed() {
			return fmt.Errorf("%s has not started:\n%s", argv[0], &out)
		}
		return nil
	})
	if d.Failed() {
		d.FailNow()
	}
	return &out
}

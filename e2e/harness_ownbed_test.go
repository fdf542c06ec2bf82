package e2e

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

// ownBed creates a separate cluster for one test, which runs in parallel with others;
// config, unless it is empty, replaces memberConfig.
func ownBed(t *testing.T, name string, members, nodes int, config string) *testbed.Testbed {
	t.Helper()
	t.Parallel()
	return newBed(t, name, members, nodes, config)
}

// newBed creates a testbed for a part of a test.
func newBed(t *testing.T, name string, members, nodes int, config string) *testbed.Testbed {
	t.Helper()
	return newBedWith(t, testbed.Options{Name: name, Members: members, Nodes: nodes, MemberConfig: config})
}

func newBedWith(t *testing.T, o testbed.Options) *testbed.Testbed {
	t.Helper()
	o.Dir, o.Bin, o.ReadyTimeout = suite.Dir(), os.Getenv("WHERRY_BIN"), patience
	o.MemberConfig = cmp.Or(o.MemberConfig, memberConfig)
	o.NodeConfig = nodeConfig + o.NodeConfig
	var bed *testbed.Testbed
	t.Cleanup(func() {
		if t.Failed() && bed != nil {
			if err := keepLogs(bed); err != nil {
				t.Error(err)
			}
		}
		ctx, cancel := context.WithTimeout(context.WithoutCancel(t.Context()), 2*patience)
		defer cancel()
		if err := testbed.Down(ctx, o.Dir, o.Name); err != nil {
			t.Error(err)
		}
	})
	var err error
	if bed, err = testbed.Up(t.Context(), o); err != nil {
		t.Fatal(err)
	}
	// Pods are refused until a controller has created their service account.
	(&disaster{T: t, bed: bed}).soon(testbed.Client, "", "wherry", "get", "serviceaccount", "default")
	return bed
}

// disaster is a testbed for tests that destroy parts of the cluster.
type disaster struct {
	*testing.T
	bed  *testbed.Testbed
	kube *kubernetes.Clientset
}

// withBusybox loads the busybox image on all nodes of a testbed.
func withBusybox(t *testing.T, bed *testbed.Testbed) *disaster {
	t.Helper()
	d := &disaster{T: t, bed: bed}
	d.connect()
	d.check(bed.Load(t.Context(), busyboxArchive(t)))
	return d
}

// busyboxArchive returns the path of an archive with the busybox image.
func busyboxArchive(t *testing.T) string {
	t.Helper()
	busybox, err := testimage.Busybox()
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "images.tar")
	if err := testimage.WriteFile(file, testimage.WriteOCI, map[string]*testimage.Image{busyboxImage: busybox}); err != nil {
		t.Fatal(err)
	}
	return file
}

func (d *disaster) connect() {
	d.Helper()
	c, err := d.bed.RESTConfig(testbed.Client, "")
	if err != nil {
		d.Fatal(err)
	}
	if d.kube, err = kubernetes.NewForConfig(c); err != nil {
		d.Fatal(err)
	}
}

// on runs a command on a host; it must succeed.
func (d *disaster) on(host, stdin string, argv ...string) string {
	d.Helper()
	out, err := d.try(host, stdin, argv...)
	if err != nil {
		d.Fatal(err)
	}
	return out
}

func (d *disaster) try(host, stdin string, argv ...string) (string, error) {
	return d.within(d.Context(), host, stdin, argv...)
}

func (d *disaster) within(ctx context.Context, host, stdin string, argv ...string) (string, error) {
	var out, errs strings.Builder
	err := d.bed.Run(ctx, host, testbed.Command{Argv: argv, Stdin: strings.NewReader(stdin), Stdout: &out, Stderr: &errs})
	if err != nil {
		err = fmt.Errorf("%v on %s: %w\n%s%s", argv, host, err, out.String(), errs.String())
	}
	return out.String(), err
}

// soon repeats a command on a host until it succeeds. It is for commands that wait for a condition, or for
// the recovery from a fault that the test has caused. All other commands must succeed the first time.
func (d *disaster) soon(host, stdin string, argv ...string) (out string) {
	d.Helper()
	eventually(d, func() (err error) {
		out, err = d.try(host, stdin, argv...)
		return err
	})
	return out
}

// says repeats a command on a host until it succeeds and prints the text.
func (d *disaster) says(host, want string, argv ...string) {
	d.Helper()
	eventually(d, func() error {
		out, err := d.try(host, "", argv...)
		if err == nil && !strings.Contains(out, want) {
			err = fmt.Errorf("%v on %s says\n%s\nwithout %q", argv, host, out, want)
		}
		return err
	})
}

// awaitSession waits until a node answers calls. A restored cluster lists its nodes as Ready before that.
func (d *disaster) awaitSession(node string) {
	d.Helper()
	d.soon(testbed.Client, "", "wherry", "get", "--raw", "/api/v1/nodes/"+node+"/proxy/deletedvolumes")
}

// awaitTrash waits until the volumes of deleted claims are gone. Their data are then in the trash.
func (d *disaster) awaitTrash(volumes ...string) {
	d.Helper()
	d.wherry("", append([]string{"wait", "--timeout=5m", "--for=delete", "pv"}, volumes...)...)
}

// gitOps has the flags with which a GitOps tool applies manifests.
const gitOps = " --server-side --force-conflicts --field-manager=gitops"

// reapply applies manifests as a GitOps tool does, which tries again while the cluster recovers.
func (d *disaster) reapply(namespace, manifests string) {
	d.Helper()
	d.soon(testbed.Client, manifests, strings.Fields("wherry apply -f - -n "+namespace+gitOps)...)
}

func (d *disaster) start(host string) {
	d.Helper()
	if err := d.bed.Start(d.Context(), host, ""); err != nil {
		d.Fatal(err)
	}
}

func (d *disaster) check(err error) {
	d.Helper()
	if err != nil {
		d.Fatal(err)
	}
}

func (d *disaster) wherry(stdin string, args ...string) {
	d.Helper()
	d.on(testbed.Client, stdin, append([]string{"wherry"}, args...)...)
}

// serve runs a server on the client host until the test ends, and waits until its output contains ready.
func (d *disaster) serve(ready string, env []string, argv ...string) *lockedBuffer {
	var out lockedBuffer
	var running sync.WaitGroup
	running.Go(func() {
		err := d.bed.Run(d.Context(), testbed.Client, testbed.Command{Argv: argv, Env: env, Stdout: &out, Stderr: &out})
		if d.Context().Err() == nil {
			d.Errorf("%s has ended: %v\n%s", argv[0], err, &out)
		}
	})
	d.Cleanup(running.Wait)
	eventually(d, func() error {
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

package isolated

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// ready returns the status of a node's condition Ready, as one member reports it.
func ready(t *testing.T, k *kubernetes.Clientset, node string) (corev1.ConditionStatus, error) {
	ctx, cancel := context.WithTimeout(t.Context(), harness.Attempt)
	defer cancel()
	n, err := k.CoreV1().Nodes().Get(ctx, node, metav1.GetOptions{})
	if err != nil {
		return "", err
	}
	for _, c := range n.Status.Conditions {
		if c.Type == corev1.NodeReady {
			return c.Status, nil
		}
	}
	return "", errors.New("no condition Ready")
}

// TestMemberRemoved removes a member while it is off, and then starts it again as a
// cluster of its own, with the data and the valid certificate that it still has. All
// other members are off. The node must refuse the removed member, and work for the other
// members when they return.
func TestMemberRemoved(t *testing.T) {
	d := &harness.Cluster{T: t, Bed: harness.OwnBed(t, "former", 3, 1, "")}
	if err := d.Bed.AwaitNodes(t.Context(), "n1"); err != nil {
		t.Fatal(err)
	}
	stop := func(hosts ...string) {
		t.Helper()
		for _, h := range hosts {
			if err := d.Bed.Stop(t.Context(), h, ""); err != nil {
				t.Fatal(err)
			}
		}
	}
	// knows waits until the node has stored a text about the members.
	knows := func(text string) {
		t.Helper()
		harness.Eventually(t, func() error {
			b, err := d.Bed.ReadFile("n1", "/var/lib/wherry/noded/cluster.json")
			if err == nil && !strings.Contains(string(b), text) {
				err = fmt.Errorf("the node does not know %s: %s", text, b)
			}
			return err
		})
	}
	knows(`"c3:7443"`) // the name under which the node looks for c3 later
	stop("c3")
	harness.Eventually(t, func() error { // an attempt may succeed although its response is lost
		_, removed := d.Try(testbed.Client, "", "wherry", "cluster", "members", "remove", "c3")
		out, err := d.Try(testbed.Client, "", "wherry", "cluster", "members")
		if err == nil && strings.Contains(out, "c3-") { // the member's ID
			err = errors.New("c3 is still a member")
		}
		if err != nil {
			return errors.Join(removed, err)
		}
		return nil
	})
	knows(`"removed":`)

	stop("c1", "c2")
	d.On("c3", "y\n", "wherry", "cluster", "recover")
	d.Start("c3")
	harness.Eventually(t, func() error {
		b, err := os.ReadFile(d.Bed.LogFile("n1", "noded"))
		if err == nil && !strings.Contains(string(b), "refused a member that was removed from the cluster") {
			err = errors.New("the node has not refused c3")
		}
		return err
	})
	former := with(t, d.Bed, "c3", func(*rest.Config) {})
	harness.Eventually(t, func() error { // c3 runs, and has no session with the node
		is, err := ready(t, former, "n1")
		if err == nil && is != corev1.ConditionUnknown {
			err = fmt.Errorf("at c3, n1 has Ready=%s", is)
		}
		return err
	})

	if err := d.Bed.Launch(t.Context(), "c1", ""); err != nil { // c1 is ready when c2 runs too
		t.Fatal(err)
	}
	d.Start("c2")
	present := with(t, d.Bed, "c1", func(*rest.Config) {})
	harness.Eventually(t, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), harness.Attempt)
		defer cancel()
		// The answer comes over the node's session.
		_, err := present.CoreV1().RESTClient().Get().AbsPath("/api/v1/nodes/n1/proxy/healthz").DoRaw(ctx)
		if err != nil {
			return err
		}
		is, err := ready(t, present, "n1")
		if err == nil && is != corev1.ConditionTrue {
			err = fmt.Errorf("at c1, n1 has Ready=%s", is)
		}
		return err
	})
}

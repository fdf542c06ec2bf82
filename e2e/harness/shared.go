package harness

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/internal/testbed"
)

// Breaks marks a test that injects failures. At the end of the test it repairs whatever
// is still broken, so that the next test starts with a healthy cluster.
func Breaks(t testing.TB) {
	t.Helper()
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 3*Patience)
		defer cancel()
		if err := Repair(ctx); err != nil {
			t.Errorf("repair the testbed: %v", err)
		}
	})
}

// Repair reconnects and starts all hosts and daemons of the shared cluster, and waits until it is healthy.
func Repair(ctx context.Context) error {
	hosts, err := Shared.Status(ctx)
	if err != nil {
		return err
	}
	for _, h := range hosts {
		daemon := h.Role.Daemon()
		if h.Cut {
			err = errors.Join(err, Shared.Heal(ctx, h.Name))
		}
		if !h.On {
			err = errors.Join(err, Shared.PowerOn(ctx, h.Name))
		} else if daemon != "" && !slices.ContainsFunc(h.Daemons, func(d testbed.DaemonStatus) bool { return d.Running }) {
			err = errors.Join(err, Shared.Launch(ctx, h.Name, daemon))
		}
	}
	for _, h := range hosts {
		if daemon := h.Role.Daemon(); daemon != "" {
			err = errors.Join(err, Shared.Start(ctx, h.Name, daemon))
		}
	}
	if err := errors.Join(err, Shared.AwaitNodes(ctx, Nodes...)); err != nil {
		return err
	}
	for {
		err := CheckMembers(ctx)
		if err == nil {
			err = connected(ctx)
		}
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(100 * time.Millisecond):
		}
	}
}

// CheckMembers returns an error if a member is missing or has no vote, or if there is no
// leader.
func CheckMembers(ctx context.Context) error {
	all, err := ListMembers(ctx)
	if err != nil {
		return err
	}
	ok, leads := 0, 0
	for _, m := range all {
		if m.Voter && m.Reachable {
			ok++
		}
		if m.Leader {
			leads++
		}
	}
	if ok != len(Members) || leads != 1 {
		return fmt.Errorf("not all members are reachable voters, or there is not exactly one leader: %+v", all)
	}
	return nil
}

// connected returns an error unless each member reaches each node. A node is Ready as
// soon as it has a session with one member.
func connected(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, Attempt)
	defer cancel()
	for _, member := range Members {
		config, err := Shared.RESTConfig(testbed.Client, member)
		if err != nil {
			return err
		}
		k, err := kubernetes.NewForConfig(config)
		if err != nil {
			return err
		}
		for _, node := range Nodes {
			if _, err := k.CoreV1().RESTClient().Get().AbsPath("/api/v1/nodes/" + node + "/proxy/healthz").DoRaw(ctx); err != nil {
				return fmt.Errorf("%s does not reach %s: %w", member, node, err)
			}
		}
	}
	return nil
}

// PodYAML returns the manifest of a Pod with one container. Each additional line is
// added to the container or, if it begins with "spec.", to the pod's spec.
func PodYAML(name, node, image string, more ...string) string {
	var spec, container strings.Builder
	for _, line := range more {
		if s, ok := strings.CutPrefix(line, "spec."); ok {
			fmt.Fprintf(&spec, "  %s\n", s)
		} else {
			fmt.Fprintf(&container, "    %s\n", line)
		}
	}
	if node != "" {
		fmt.Fprintf(&spec, "  nodeName: %s\n", node)
	}
	return fmt.Sprintf(
		"apiVersion: v1\nkind: Pod\nmetadata:\n  name: %s\n  labels: {app: %s}\nspec:\n  terminationGracePeriodSeconds: 1\n%s"+
			"  containers:\n  - name: main\n    image: %s\n%s---\n", name, name, &spec, image, &container)
}

// AwaitPod waits until ok returns nil for a pod.
func AwaitPod(t testing.TB, namespace, name string, timeout time.Duration, ok func(p *corev1.Pod) error) (found *corev1.Pod) {
	t.Helper()
	k := Kube(t, "")
	EventuallyWithin(t, timeout, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), Attempt)
		defer cancel()
		p, err := k.CoreV1().Pods(namespace).Get(ctx, name, metav1.GetOptions{})
		if err == nil {
			found, err = p, ok(p)
		}
		return err
	})
	return found
}

// AwaitReady waits until pods are Ready.
func AwaitReady(t testing.TB, namespace string, names ...string) {
	t.Helper()
	for _, n := range names {
		AwaitPod(t, namespace, n, 2*Patience, func(p *corev1.Pod) error {
			if c := Condition(p, corev1.PodReady); c.Status != corev1.ConditionTrue {
				return fmt.Errorf("pod %s is %s, not Ready: %s %s; %+v", n, p.Status.Phase, c.Reason, c.Message, p.Status.ContainerStatuses)
			}
			return nil
		})
	}
}

// Condition returns a condition of a pod, or the zero value if the pod lacks it.
func Condition(p *corev1.Pod, kind corev1.PodConditionType) corev1.PodCondition {
	for _, c := range p.Status.Conditions {
		if c.Type == kind {
			return c
		}
	}
	return corev1.PodCondition{}
}

// Status returns the status of the pod's only container.
func Status(p *corev1.Pod) (s corev1.ContainerStatus) {
	if len(p.Status.ContainerStatuses) > 0 {
		s = p.Status.ContainerStatuses[0]
	}
	return s
}

// NodeReady returns the condition Ready of a node.
func NodeReady(ctx context.Context, t testing.TB, node string) (corev1.NodeCondition, error) {
	n, err := Kube(t, "").CoreV1().Nodes().Get(ctx, node, metav1.GetOptions{})
	if err != nil {
		return corev1.NodeCondition{}, err
	}
	for _, c := range n.Status.Conditions {
		if c.Type == corev1.NodeReady {
			return c, nil
		}
	}
	return corev1.NodeCondition{}, fmt.Errorf("node %s has no condition Ready", node)
}

// Processes returns the processes of a host, including those of its pods, whose command
// line contains text. It maps their process IDs on the host to their start times.
func Processes(t testing.TB, host, text string) map[string]string {
	t.Helper()
	out, err := Shared.Exec(t.Context(), host, "sh", "-c",
		`for p in /proc/[0-9]*; do c=$(tr '\0' ' ' <$p/cmdline 2>/dev/null) && s=$(cat $p/stat 2>/dev/null) && echo "${p#/proc/}|${s##*) `+
			`}|$c"; done; true`)
	if err != nil {
		t.Fatal(err)
	}
	found, parents := map[string]string{}, map[string]string{}
	for line := range strings.Lines(out) {
		f := strings.SplitN(strings.TrimSpace(line), "|", 3)
		if len(f) == 3 && strings.Contains(f[2], text) && !strings.Contains(f[2], "/proc/[0-9]") {
			if stat := strings.Fields(f[1]); len(stat) > 19 {
				found[f[0]], parents[f[0]] = stat[19], stat[1]
			}
		}
	}
	// Between fork and exec a child process has its parent's command line.
	maps.DeleteFunc(found, func(pid, _ string) bool { _, child := parents[parents[pid]]; return child })
	return found
}

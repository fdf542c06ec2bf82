package isolated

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
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// secretPods is two pods that have a secret in an environment variable and in a file.
const secretPods = `
apiVersion: v1
kind: Secret
metadata: {name: kept}
stringData: {word: "hidden-word-of-the-pods"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: keeper}
spec:
  replicas: 2
  selector: {matchLabels: {app: keeper}}
  template:
    metadata: {labels: {app: keeper}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: example.test/busybox:1
        command: ["sleep", "100000"]
        env: [{name: WORD, valueFrom: {secretKeyRef: {name: kept, key: word}}}]
        volumeMounts: [{name: kept, mountPath: /kept}]
      volumes: [{name: kept, secret: {secretName: kept}}]
`

func newDisaster(t *testing.T) *harness.Cluster {
	t.Helper()
	return harness.WithBusybox(t, harness.OwnBed(t, "disaster", 3, 2, ""))
}

// readyPods returns the Ready pods by name, with all details that would change if a pod were
// replaced or restarted.
func readyPods(d *harness.Cluster) map[string]string {
	d.Helper()
	var found map[string]string
	harness.Eventually(d, func() error {
		ctx, cancel := context.WithTimeout(d.Context(), harness.Attempt)
		defer cancel()
		list, err := d.Kube.CoreV1().Pods("default").List(ctx, metav1.ListOptions{LabelSelector: "app=keeper"})
		if err != nil {
			return err
		}
		found = map[string]string{}
		for _, p := range list.Items {
			if harness.Condition(&p, corev1.PodReady).Status == corev1.ConditionTrue {
				s := harness.Status(&p)
				found[p.Name] = fmt.Sprint(p.UID, s.ContainerID, s.RestartCount, p.Status.PodIP)
			}
		}
		if len(found) != 2 || len(list.Items) != 2 {
			return fmt.Errorf("%d of %d pods are Ready", len(found), len(list.Items))
		}
		return nil
	})
	return found
}

// checkSecretReadable checks that the secret can be read through the API and in a pod.
func checkSecretReadable(d *harness.Cluster, pod string) {
	d.Helper()
	const want = "hidden-word-of-the-pods"
	harness.Eventually(d, func() error {
		var out strings.Builder
		err := d.Bed.Run(d.Context(), testbed.Client, testbed.Command{
			Argv: []string{"wherry", "exec", pod, "--", "sh", "-c", "echo $WORD; cat /kept/word"}, Stdout: &out, Stderr: &out,
		})
		if got := strings.Fields(out.String()); err != nil || !slices.Equal(got, []string{want, want}) {
			return fmt.Errorf("in the pod: %q, %v", out.String(), err)
		}
		return nil
	})
	harness.Eventually(d, func() error {
		ctx, cancel := context.WithTimeout(d.Context(), harness.Attempt)
		defer cancel()
		s, err := d.Kube.CoreV1().Secrets("default").Get(ctx, "kept", metav1.GetOptions{})
		if err == nil && string(s.Data["word"]) != want {
			d.Fatalf("the secret contains %q", s.Data["word"])
		}
		return err
	})
}

// checkSecretEncrypted checks that the secret is not in plaintext on the members' disks.
func checkSecretEncrypted(d *harness.Cluster) {
	d.Helper()
	for _, c := range harness.Members {
		if out := d.On(c, "", "sh", "-c", "grep -rlaF -e hidden-word-of-the-pods /var/lib/wherry || true"); out != "" {
			d.Errorf("on %s the secret is in %s", c, out)
		}
	}
}

// advanceRevisions makes the nodes see revisions far beyond the backup, which the restored cluster
// does not know.
func advanceRevisions(d *harness.Cluster) {
	d.Helper()
	for i := range 400 {
		d.Written(fmt.Sprint("after-the-backup-", i))
	}
	d.Soon(testbed.Client, "", "sh", "-c", "wherry get service later || wherry create service clusterip later --tcp=80")
}

// TestDisaster loses two of three members permanently and continues with the third.
// Then it loses all three with their disks and restores the cluster from a backup. The
// pods must keep running in both cases, while their manifests are applied between the steps.
func TestDisaster(t *testing.T) {
	d := newDisaster(t)
	d.Wherry(secretPods, strings.Fields("apply -f -"+harness.GitOps)...)
	before := readyPods(d)
	pod := slices.Sorted(maps.Keys(before))[0]
	checkSecretReadable(d, pod)
	checkSecretEncrypted(d)
	same := func() {
		t.Helper()
		if err := d.Bed.AwaitNodes(t.Context(), harness.Nodes...); err != nil {
			t.Fatal(err)
		}
		if now := readyPods(d); !maps.Equal(now, before) {
			t.Errorf("the pods are not the same:\n%v\n%v", before, now)
		}
		checkSecretReadable(d, pod)
	}

	d.Lose("c2", "c3")
	if err := d.Bed.Stop(t.Context(), "c1", ""); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	if out := d.On("c1", "n\n", "wherry", "cluster", "recover"); !strings.Contains(out, "nothing was changed") ||
		!strings.Contains(out, "will be dropped: c") {
		t.Errorf("the output is\n%s", out)
	}
	d.On("c1", "y\n", "wherry", "cluster", "recover")
	d.Start("c1")
	d.Written("after-recovery")
	t.Logf("two of three lost: the next write came after %v", time.Since(began).Round(time.Millisecond))
	d.Rejoin("c1", secretPods, "c2", "c3")
	same()
	checkSecretEncrypted(d)

	d.Wherry("a passphrase\n", "cluster", "backup", "/root/.kube/backup", "--passphrase-file", "-")
	b, err := d.Bed.ReadFile(testbed.Client, "/etc/wherry/kube/backup")
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(string(b), "hidden-word-of-the-pods") {
		t.Error("the secret is in the backup")
	}
	advanceRevisions(d)
	d.Lose(harness.Members...)
	if err := d.Bed.WriteFile("c1", "/etc/wherry/backup", b, 0o600); err != nil {
		t.Fatal(err)
	}
	began = time.Now()
	d.On("c1", "a passphrase\n", "wherry", "cluster", "restore", "/etc/wherry/backup", "--passphrase-file", "-")
	d.Start("c1")
	d.Written("after-restore")
	t.Logf("all lost: the next write came after %v", time.Since(began).Round(time.Millisecond))
	harness.Eventually(t, func() error {
		_, err := d.Kube.CoreV1().ConfigMaps("default").Get(t.Context(), "after-recovery", metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			t.Fatalf("an object that was written before the backup is missing: %v", err)
		}
		return err
	})
	same()
	d.Rejoin("c1", secretPods, "c2", "c3")
	same()
	// The nodes must follow new changes: one pod is deleted, and another is created.
	harness.Eventually(t, func() error {
		err := d.Kube.CoreV1().Pods("default").Delete(t.Context(), pod, metav1.DeleteOptions{})
		if apierrors.IsNotFound(err) {
			err = nil
		}
		return err
	})
	harness.Eventually(t, func() error {
		if now := readyPods(d); now[pod] != "" {
			return errors.New("a deleted pod still exists")
		}
		return nil
	})
	checkSecretEncrypted(d)
}

package e2e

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

func newDisaster(t *testing.T) *disaster {
	t.Helper()
	return withBusybox(t, ownBed(t, "disaster", 3, 2, ""))
}

// lose kills members and deletes their disks.
func (d *disaster) lose(hosts ...string) {
	d.Helper()
	for _, h := range hosts {
		if err := d.bed.Kill(d.Context(), h, ""); err != nil {
			d.Fatal(err)
		}
		d.on(h, "", "rm", "-rf", "/var/lib/wherry/controld", "/etc/wherry/admin.kubeconfig")
	}
}

// rejoin makes lost members join again. Before each join, it applies the manifests, unless they are empty.
func (d *disaster) rejoin(at, manifests string, hosts ...string) {
	d.Helper()
	token := d.soon(testbed.Client, "", "wherry", "cluster", "token", "create", "--role", "control")
	for _, h := range hosts {
		if manifests != "" {
			d.reapply("default", manifests)
		}
		// The leader may change while the previous member gets its vote.
		d.soon(h, token, "sh", "-c", "umask 077; cat >/run/token; controld join "+at+":7443 --token-file /run/token")
		d.start(h)
	}
	eventually(d, func() error {
		out, err := d.try(testbed.Client, "", "wherry", "cluster", "members")
		if err != nil {
			return err
		}
		if n := strings.Count(out, "Ready") - strings.Count(out, "NotReady"); n != len(members) {
			return fmt.Errorf("%d of %d members are Ready:\n%s", n, len(members), out)
		}
		return nil
	})
}

// pods returns the Ready pods by name, with all details that would change if a pod were
// replaced or restarted.
func (d *disaster) pods() map[string]string {
	d.Helper()
	var found map[string]string
	eventually(d, func() error {
		ctx, cancel := context.WithTimeout(d.Context(), attempt)
		defer cancel()
		list, err := d.kube.CoreV1().Pods("default").List(ctx, metav1.ListOptions{LabelSelector: "app=keeper"})
		if err != nil {
			return err
		}
		found = map[string]string{}
		for _, p := range list.Items {
			if condition(&p, corev1.PodReady).Status == corev1.ConditionTrue {
				s := status(&p)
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

// words checks that the secret can be read through the API and in a pod.
func (d *disaster) words(pod string) {
	d.Helper()
	const want = "hidden-word-of-the-pods"
	eventually(d, func() error {
		var out strings.Builder
		err := d.bed.Run(d.Context(), testbed.Client, testbed.Command{
			Argv: []string{"wherry", "exec", pod, "--", "sh", "-c", "echo $WORD; cat /kept/word"}, Stdout: &out, Stderr: &out,
		})
		if got := strings.Fields(out.String()); err != nil || !slices.Equal(got, []string{want, want}) {
			return fmt.Errorf("in the pod: %q, %v", out.String(), err)
		}
		return nil
	})
	eventually(d, func() error {
		ctx, cancel := context.WithTimeout(d.Context(), attempt)
		defer cancel()
		s, err := d.kube.CoreV1().Secrets("default").Get(ctx, "kept", metav1.GetOptions{})
		if err == nil && string(s.Data["word"]) != want {
			d.Fatalf("the secret contains %q", s.Data["word"])
		}
		return err
	})
}

// hidden checks that the secret is not in plaintext on the members' disks.
func (d *disaster) hidden() {
	d.Helper()
	for _, c := range members {
		if out := d.on(c, "", "sh", "-c", "grep -rlaF -e hidden-word-of-the-pods /var/lib/wherry || true"); out != "" {
			d.Errorf("on %s the secret is in %s", c, out)
		}
	}
}

// written creates a ConfigMap as soon as the cluster accepts writes.
func (d *disaster) written(name string) {
	d.Helper()
	eventually(d, func() error {
		ctx, cancel := context.WithTimeout(d.Context(), attempt)
		defer cancel()
		_, err := d.kube.CoreV1().ConfigMaps("default").Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}},
			metav1.CreateOptions{})
		if apierrors.IsAlreadyExists(err) { // by an attempt whose response was lost
			err = nil
		}
		return err
	})
}

// ahead makes the nodes see revisions far beyond the backup, which the restored cluster
// does not know.
func (d *disaster) ahead() {
	d.Helper()
	for i := range 400 {
		d.written(fmt.Sprint("after-the-backup-", i))
	}
	d.soon(testbed.Client, "", "sh", "-c", "wherry get service later || wherry create service clusterip later --tcp=80")
}

// TestDisaster loses two of three members permanently and continues with the third.
// Then it loses all three with their disks and restores the cluster from a backup. The
// pods must keep running in both cases, while their manifests are applied between the steps.
func TestDisaster(t *testing.T) {
	d := newDisaster(t)
	d.wherry(secretPods, strings.Fields("apply -f -"+gitOps)...)
	before := d.pods()
	pod := slices.Sorted(maps.Keys(before))[0]
	d.words(pod)
	d.hidden()
	same := func() {
		t.Helper()
		if err := d.bed.AwaitNodes(t.Context(), nodes...); err != nil {
			t.Fatal(err)
		}
		if now := d.pods(); !maps.Equal(now, before) {
			t.Errorf("the pods are not the same:\n%v\n%v", before, now)
		}
		d.words(pod)
	}

	d.lose("c2", "c3")
	if err := d.bed.Stop(t.Context(), "c1", ""); err != nil {
		t.Fatal(err)
	}
	began := time.Now()
	if out := d.on("c1", "n\n", "wherry", "cluster", "recover"); !strings.Contains(out, "nothing was changed") ||
		!strings.Contains(out, "will be dropped: c") {
		t.Errorf("the output is\n%s", out)
	}
	d.on("c1", "y\n", "wherry", "cluster", "recover")
	d.start("c1")
	d.written("after-recovery")
	t.Logf("two of three lost: the next write came after %v", time.Since(began).Round(time.Millisecond))
	d.rejoin("c1", secretPods, "c2", "c3")
	same()
	d.hidden()

	d.wherry("a passphrase\n", "cluster", "backup", "/root/.kube/backup", "--passphrase-file", "-")
	b, err := d.bed.ReadFile(testbed.Client, "/etc/wherry/kube/backup")
	if err != nil {
		t.Fatal(err)
	}
	if strings.Contains(string(b), "hidden-word-of-the-pods") {
		t.Error("the secret is in the backup")
	}
	d.ahead()
	d.lose(members...)
	if err := d.bed.WriteFile("c1", "/etc/wherry/backup", b, 0o600); err != nil {
		t.Fatal(err)
	}
	began = time.Now()
	d.on("c1", "a passphrase\n", "wherry", "cluster", "restore", "/etc/wherry/backup", "--passphrase-file", "-")
	d.start("c1")
	d.written("after-restore")
	t.Logf("all lost: the next write came after %v", time.Since(began).Round(time.Millisecond))
	eventually(t, func() error {
		_, err := d.kube.CoreV1().ConfigMaps("default").Get(t.Context(), "after-recovery", metav1.GetOptions{})
		if apierrors.IsNotFound(err) {
			t.Fatalf("an object that was written before the backup is missing: %v", err)
		}
		return err
	})
	same()
	d.rejoin("c1", secretPods, "c2", "c3")
	same()
	// The nodes must follow new changes: one pod is deleted, and another is created.
	eventually(t, func() error {
		err := d.kube.CoreV1().Pods("default").Delete(t.Context(), pod, metav1.DeleteOptions{})
		if apierrors.IsNotFound(err) {
			err = nil
		}
		return err
	})
	eventually(t, func() error {
		if now := d.pods(); now[pod] != "" {
			return errors.New("a deleted pod still exists")
		}
		return nil
	})
	d.hidden()
}

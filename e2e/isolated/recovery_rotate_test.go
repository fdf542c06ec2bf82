package isolated

import (
	"bytes"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestRotateCA replaces the cluster's CA while pods are running. Nodes must stay Ready,
// pods must see the new CA without a restart, the old administrator's certificate must
// be rejected, and a node that was off in the meantime must reconnect by itself.
func TestRotateCA(t *testing.T) {
	d := harness.WithBusybox(t, harness.OwnBed(t, "rotate", 1, 2, ""))
	if err := d.Bed.AwaitNodes(t.Context(), harness.Nodes...); err != nil {
		t.Fatal(err)
	}
	for _, node := range harness.Nodes {
		_, err := d.Kube.CoreV1().Pods("default").Create(t.Context(), &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: node},
			Spec: corev1.PodSpec{NodeName: node, Containers: []corev1.Container{
				{Name: "main", Image: harness.BusyboxImage, Command: []string{"sleep", "100000"}},
			}},
		}, metav1.CreateOptions{})
		d.Check(err)
	}
	// runs returns the container ID of a node's pod, or an error unless both node and
	// pod are ready.
	runs := func(node string) (id string, err error) {
		n, err := d.Kube.CoreV1().Nodes().Get(t.Context(), node, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		p, err := d.Kube.CoreV1().Pods("default").Get(t.Context(), node, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		ready := slices.ContainsFunc(n.Status.Conditions, func(c corev1.NodeCondition) bool {
			return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
		})
		if !ready || len(p.Status.ContainerStatuses) != 1 || p.Status.ContainerStatuses[0].State.Running == nil {
			return "", fmt.Errorf("node %s: %v, its pod: %v", node, n.Status.Conditions, p.Status)
		}
		return p.Status.ContainerStatuses[0].ContainerID, nil
	}
	before := map[string]string{}
	for _, node := range harness.Nodes {
		harness.Eventually(t, func() (err error) {
			before[node], err = runs(node)
			return err
		})
	}
	if err := d.Bed.Stop(t.Context(), "n2", ""); err != nil {
		t.Fatal(err)
	}
	old := d.Kube
	if out := d.On(testbed.Client, "", "wherry", "cluster", "rotate-ca"); !strings.Contains(out, "--finish") {
		t.Errorf("the command printed %q", out)
	}
	harness.Eventually(t, func() error {
		_, err := old.CoreV1().Nodes().List(t.Context(), metav1.ListOptions{})
		if apierrors.IsUnauthorized(err) {
			t.Fatalf("the old certificate between the steps: %v", err)
		}
		return err
	})
	d.Wherry("", "cluster", "rotate-ca", "--finish") // with the new certificate, which controld must accept at once
	harness.Eventually(t, func() error {
		if _, err := old.CoreV1().Nodes().List(t.Context(), metav1.ListOptions{}); !apierrors.IsUnauthorized(err) {
			return fmt.Errorf("the old administrator's certificate: %w", err)
		}
		return nil
	})
	harness.Eventually(t, func() error { // the API server presents a certificate signed by the new CA
		d.Connect()
		_, err := d.Kube.CoreV1().Nodes().List(t.Context(), metav1.ListOptions{})
		return err
	})
	if err := d.Bed.Start(t.Context(), "n2", testbed.RoleNode.Daemon()); err != nil {
		t.Fatal(err)
	}
	if err := d.Bed.AwaitNodes(t.Context(), harness.Nodes...); err != nil {
		t.Fatal(err)
	}
	c, err := d.Bed.RESTConfig(testbed.Client, "")
	if err != nil {
		t.Fatal(err)
	}
	block, _ := pem.Decode(c.CAData)
	ca, err := x509.ParseCertificate(block.Bytes)
	if err != nil {
		t.Fatal(err)
	}
	for _, node := range harness.Nodes {
		harness.Eventually(t, func() error {
			text, err := d.Bed.ReadFile(node, "/var/lib/wherry/noded/pki/tls.crt")
			if err != nil {
				return err
			}
			block, _ := pem.Decode(text)
			own, err := x509.ParseCertificate(block.Bytes)
			if err == nil {
				err = own.CheckSignatureFrom(ca)
			}
			return err
		})
		harness.Eventually(t, func() error {
			text, err := d.Try(testbed.Client, "", "wherry", "exec", node, "--", "cat",
				"/var/run/secrets/kubernetes.io/serviceaccount/ca.crt")
			if err == nil && !bytes.Equal([]byte(text), c.CAData) {
				err = fmt.Errorf("the pod on %s knows another CA:\n%s", node, text)
			}
			return err
		})
	}
	for _, node := range harness.Nodes {
		harness.Eventually(t, func() error {
			after, err := runs(node)
			if err == nil && after != before[node] {
				t.Fatalf("the container on %s was %s, and is %s", node, before[node], after)
			}
			return err
		})
	}
}

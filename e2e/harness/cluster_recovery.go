package harness

import (
	"context"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/testbed"
)

// Lose kills members and deletes their disks.
func (d *Cluster) Lose(hosts ...string) {
	d.Helper()
	for _, h := range hosts {
		if err := d.Bed.Kill(d.Context(), h, ""); err != nil {
			d.Fatal(err)
		}
		d.On(h, "", "rm", "-rf", "/var/lib/wherry/controld", "/etc/wherry/admin.kubeconfig")
	}
}

// Rejoin makes lost members join again. Before each join, it applies the manifests, unless they are empty.
func (d *Cluster) Rejoin(at, manifests string, hosts ...string) {
	d.Helper()
	token := d.Soon(testbed.Client, "", "wherry", "cluster", "token", "create", "--role", "control")
	for _, h := range hosts {
		if manifests != "" {
			d.Reapply("default", manifests)
		}
		// The leader may change while the previous member gets its vote.
		d.Soon(h, token, "sh", "-c", "umask 077; cat >/run/token; controld join "+at+":7443 --token-file /run/token")
		d.Start(h)
	}
	Eventually(d, func() error {
		out, err := d.Try(testbed.Client, "", "wherry", "cluster", "members")
		if err != nil {
			return err
		}
		if n := strings.Count(out, "Ready") - strings.Count(out, "NotReady"); n != len(Members) {
			return fmt.Errorf("%d of %d members are Ready:\n%s", n, len(Members), out)
		}
		return nil
	})
}

// Written creates a ConfigMap as soon as the cluster accepts writes.
func (d *Cluster) Written(name string) {
	d.Helper()
	Eventually(d, func() error {
		ctx, cancel := context.WithTimeout(d.Context(), Attempt)
		defer cancel()
		_, err := d.Kube.CoreV1().ConfigMaps("default").Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}},
			metav1.CreateOptions{})
		if apierrors.IsAlreadyExists(err) { // by an attempt whose response was lost
			err = nil
		}
		return err
	})
}

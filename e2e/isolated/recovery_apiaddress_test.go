package isolated

import (
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestAPIAddress sets api-address through the manifest folder. A client that knows only this address survives the loss
// of the member that holds it.
func TestAPIAddress(t *testing.T) {
	const address = "10.99.3.1"
	d := &harness.Cluster{T: t, Bed: harness.OwnBed(t, "api-address", 3, 0, "")}
	d.On("c1", "{apiVersion: v1, kind: ConfigMap, metadata: {name: wherry, namespace: kube-system}, data: {api-address: "+address+"}}",
		"sh", "-c", "mkdir /etc/wherry/manifests && cd /etc/wherry/manifests && cat >settings.yaml && echo 'a: [' >bad.yaml")
	d.Says(testbed.Client, "member c1: /etc/wherry/manifests/bad.yaml: document 1", "wherry", "get", "events", "-A")
	d.Says("c2", "https://"+address+":6443", "wherry", "config", "view", "--minify")

	config, err := clientcmd.RESTConfigFromKubeConfig([]byte(d.Soon("c2", "", "wherry", "cluster", "kubeconfig")))
	if err != nil || config.Host != "https://"+address+":6443" {
		t.Fatalf("wherry cluster kubeconfig: %+v, %v", config, err)
	}
	config.ServerName, config.Timeout = "", 5*time.Second // the certificates must have the address
	config.Dial = func(ctx context.Context, network, address string) (net.Conn, error) {
		return d.Bed.Dial(ctx, testbed.Client, network, address)
	}
	answers := func() error {
		kube, err := kubernetes.NewForConfig(config) // with a new connection
		if err == nil {
			_, err = kube.CoreV1().Namespaces().List(t.Context(), metav1.ListOptions{})
		}
		return err
	}
	harness.Eventually(t, answers)
	var holder string
	harness.Eventually(t, func() error {
		for _, holder = range []string{"c1", "c2", "c3"} {
			if strings.Contains(d.On(holder, "", "cat", "/proc/net/fib_trie"), " "+address+"\n") {
				return nil
			}
		}
		return errors.New("no member holds the address")
	})
	if err := d.Bed.PowerOff(t.Context(), holder); err != nil {
		t.Fatal(err)
	}
	harness.Eventually(t, answers)

	survivor := map[string]string{"c1": "c2", "c2": "c3", "c3": "c2"}[holder]
	d.Soon(survivor, "", "wherry", "--cluster=wherry", "patch", "-n", "kube-system", "configmap", "wherry", "-p", `{"data":null}`)
	harness.Eventually(t, func() error {
		out := d.On(survivor, "", "cat", "/etc/wherry/admin.kubeconfig", "/proc/net/fib_trie")
		if strings.Contains(out, address) {
			return fmt.Errorf("%s still uses %s", survivor, address)
		}
		return nil
	})
}

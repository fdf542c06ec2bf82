package isolated

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// with returns a client for a member of bed, with its configuration modified by
// change.
func with(t *testing.T, bed *testbed.Testbed, member string, change func(*rest.Config)) *kubernetes.Clientset {
	t.Helper()
	c, err := bed.RESTConfig(testbed.Client, member)
	if err != nil {
		t.Fatal(err)
	}
	change(c)
	k, err := kubernetes.NewForConfig(c)
	if err != nil {
		t.Fatal(err)
	}
	return k
}

// TestNodeRemoved checks that after `wherry cluster nodes remove` every controld
// rejects the node's certificate, its open streams end, and it stays out of the cluster
// until it joins again.
func TestNodeRemoved(t *testing.T) {
	bed := harness.OwnBed(t, "removed", 3, 2, "")
	if err := bed.AwaitNodes(t.Context(), harness.Nodes...); err != nil {
		t.Fatal(err)
	}
	logged := func(host, daemon, text string) {
		t.Helper()
		harness.Eventually(t, func() error {
			b, err := os.ReadFile(bed.LogFile(host, daemon))
			if err == nil && !strings.Contains(string(b), text) {
				err = fmt.Errorf("%s on %s has not logged %q", daemon, host, text)
			}
			return err
		})
	}
	for _, c := range harness.Members { // a node is Ready as soon as it has one session
		logged(c, "controld", `msg="node connected" node=n1`)
	}
	file := func(name string) []byte {
		b, err := bed.ReadFile("n1", "/var/lib/wherry/noded/pki/"+name)
		if err != nil {
			t.Fatal(err)
		}
		return b
	}
	cert, key := file("tls.crt"), file("tls.key")
	asNode := map[string]*kubernetes.Clientset{}
	ended := map[string]<-chan struct{}{}
	for _, c := range harness.Members {
		k := with(t, bed, c, func(r *rest.Config) { r.CertData, r.KeyData = cert, key })
		asNode[c] = k
		harness.Eventually(t, func() error {
			_, err := k.CoreV1().Nodes().Get(t.Context(), "n1", metav1.GetOptions{})
			return err
		})
		w, err := k.CoreV1().Services("").Watch(t.Context(), metav1.ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(w.Stop)
		end := make(chan struct{})
		ended[c] = end
		go func() {
			defer close(end)
			for range w.ResultChan() { // read until it is closed
			}
		}()
	}
	run := func(host, stdin string, argv ...string) string {
		t.Helper()
		var out, errOut strings.Builder
		err := bed.Run(t.Context(), host, testbed.Command{Argv: argv, Stdin: strings.NewReader(stdin), Stdout: &out, Stderr: &errOut})
		if err != nil {
			t.Fatalf("%s: %v\n%s%s", argv, err, &out, &errOut)
		}
		return out.String()
	}
	if out := run(testbed.Client, "", "wherry", "cluster", "nodes", "remove", "n1"); !strings.HasPrefix(out, "node n1 removed; ") {
		t.Errorf("the output is %q", out)
	}
	for _, c := range harness.Members {
		harness.Eventually(t, func() error {
			_, err := asNode[c].CoreV1().Nodes().Get(t.Context(), "n1", metav1.GetOptions{})
			if !apierrors.IsUnauthorized(err) {
				return fmt.Errorf("%s answers a removed node with %w", c, err)
			}
			return nil
		})
		select {
		case <-ended[c]:
		case <-time.After(harness.Patience):
			t.Errorf("%s did not end the watch of a removed node", c)
		}
	}
	admin := with(t, bed, "", func(*rest.Config) {})
	for _, c := range harness.Members {
		logged(c, "controld", `msg="node disconnected" node=n1`)
	}
	logged("n1", "noded", "it was removed from the cluster")
	harness.Eventually(t, func() error {
		list, err := admin.CoreV1().Nodes().List(t.Context(), metav1.ListOptions{})
		if err == nil && (len(list.Items) != 1 || list.Items[0].Name != "n2") {
			err = fmt.Errorf("nodes %v", list.Items)
		}
		return err
	})

	token := run(testbed.Client, "", "wherry", "cluster", "token", "create", "--role", "node")
	if err := bed.Stop(t.Context(), "n1", ""); err != nil {
		t.Fatal(err)
	}
	run("n1", "", "noded", "leave")
	if err := bed.WriteFile("n1", "/etc/wherry/token", []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	c1, err := bed.Exec(t.Context(), "n1", "getent", "hosts", "c1")
	if err != nil {
		t.Fatal(err)
	}
	run("n1", "", "noded", "join", net.JoinHostPort(strings.Fields(c1)[0], "7443"), "--token-file", "/etc/wherry/token")
	if err := bed.Start(t.Context(), "n1", testbed.RoleNode.Daemon()); err != nil {
		t.Fatal(err)
	}
	if err := bed.AwaitNodes(t.Context(), harness.Nodes...); err != nil {
		t.Error(err)
	}
	tokenKeys(t, bed, run)
}

// tokenKeys rotates the key that signs tokens: every controld must still accept tokens
// signed with the old key.
func tokenKeys(t *testing.T, bed *testbed.Testbed, run func(host, stdin string, argv ...string) string) {
	t.Helper()
	create := func() string {
		return strings.TrimSpace(run(testbed.Client, "", "wherry", "create", "token", "default"))
	}
	before := create()
	if out := run(testbed.Client, "", "wherry", "cluster",
		"rotate-token-key"); !strings.Contains(out, "tokens signed with 2 keys are accepted") {
		t.Errorf("the output is %q", out)
	}
	var after string
	harness.Eventually(t, func() error { // each controld applies the new key after a short delay
		after = create()
		if kid(t, before) == kid(t, after) {
			return errors.New("the old key still signs")
		}
		return nil
	})
	for _, c := range harness.Members {
		for _, token := range []string{before, after} {
			k := with(t, bed, c, func(r *rest.Config) { r.CertData, r.KeyData, r.BearerToken = nil, nil, token })
			harness.Eventually(t, func() error {
				r, err := k.AuthenticationV1().SelfSubjectReviews().Create(t.Context(), &authenticationv1.SelfSubjectReview{},
					metav1.CreateOptions{})
				if err == nil && r.Status.UserInfo.Username != "system:serviceaccount:default:default" {
					err = fmt.Errorf("%s identifies the user of a token as %s", c, r.Status.UserInfo.Username)
				}
				return err
			})
		}
	}
	forgotten(t, bed, run, before)
}

// forgotten deletes the key that signed a token: every controld must then reject the
// token.
func forgotten(t *testing.T, bed *testbed.Testbed, run func(host, stdin string, argv ...string) string, token string) {
	t.Helper()
	run(testbed.Client, "", "wherry", "cluster", "rotate-token-key", "--finish")
	for _, c := range harness.Members {
		k := with(t, bed, c, func(r *rest.Config) { r.CertData, r.KeyData, r.BearerToken = nil, nil, token })
		harness.Eventually(t, func() error {
			_, err := k.AuthenticationV1().SelfSubjectReviews().Create(t.Context(), &authenticationv1.SelfSubjectReview{},
				metav1.CreateOptions{})
			if !apierrors.IsUnauthorized(err) {
				return fmt.Errorf("%s answers a token that was signed with a deleted key with %w", c, err)
			}
			return nil
		})
	}
}

// kid returns the ID of the key that signed a token.
func kid(t *testing.T, token string) string {
	t.Helper()
	head, _, _ := strings.Cut(token, ".")
	b, err := base64.RawURLEncoding.DecodeString(head)
	var h struct{ Kid string }
	if err == nil {
		err = json.Unmarshal(b, &h)
	}
	if err != nil || h.Kid == "" {
		t.Fatalf("token %s…: %v", head, err)
	}
	return h.Kid
}

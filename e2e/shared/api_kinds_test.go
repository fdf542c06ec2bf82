package shared

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// TestKindsThatAreServed checks that `kubectl api-resources` lists every expected kind,
// and that `kubectl explain` describes each kind and all its fields from both OpenAPI
// documents.
func TestKindsThatAreServed(t *testing.T) {
	t.Parallel()
	golden, err := os.ReadFile(filepath.Join("..", "..", "internal", "kubeapi", "discovery", "testdata", "resources.golden"))
	if err != nil {
		t.Fatal(err)
	}
	var want, explained []string
	version := ""
	for line := range strings.Lines(string(golden)) {
		f := strings.Fields(line)
		if len(f) == 1 {
			version = f[0]
		} else if !strings.Contains(f[0], "/") && !strings.HasPrefix(version, "metrics.") { // kubectl would resolve these to nodes and pods
			want = append(want, f[0]+" "+version+" "+f[1])
			explained = append(explained, f[0]+" "+version)
		}
	}
	out := harness.Wherry(t, "api-resources", "--no-headers", "--cached=false")
	for _, w := range want {
		f := strings.Fields(w)
		if f[1] == "autoscaling/v1" || f[1] == "admissionregistration.k8s.io/v1beta1" {
			continue // listed with its preferred version only
		}
		if !regexp.MustCompile(`(?m)^` + f[0] + `\s.*` + regexp.QuoteMeta(f[1]) + `\s+(true|false)\s+` + f[2] + `\s*$`).MatchString(out) {
			t.Errorf("api-resources does not show %s", w)
		}
	}
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	script := strings.Builder{}
	for _, e := range explained {
		name, version, _ := strings.Cut(e, " ")
		for _, form := range []string{"plaintext", "plaintext-openapiv2"} {
			script.WriteString("wherry explain " + name + " --api-version=" + version + " --recursive --output=" + form +
				" > /tmp/x 2>&1 && test $(wc -l < /tmp/x) -gt 8 || { echo " + e + " " + form + "; cat /tmp/x; }\n")
		}
	}
	if out, err := harness.On(ctx, testbed.Client, "", "sh", "-c", script.String()); err != nil || out != "" {
		t.Errorf("not explained: %v\n%s", err, out)
	}
}

// TestExamplesOfKinds creates an object of each kind that has no controller yet, reads
// it, applies it again without changes, and deletes it.
func TestExamplesOfKinds(t *testing.T) {
	ns := harness.Namespace(t)
	for _, group := range []string{"networking", "rbac", "storage", "extension"} {
		b, err := os.ReadFile(filepath.Join("..", "..", "internal", "api", "kinds", "testdata", "examples-"+group+".yaml"))
		if err != nil {
			t.Fatal(err)
		}
		text := regexp.MustCompile(`, creationTimestamp: "[^"]*"`).ReplaceAllString(string(b), "")
		text = regexp.MustCompile(`(?m)^status:.*\n`).ReplaceAllString(text, "")
		text = strings.ReplaceAll(strings.ReplaceAll(text, "namespace: shop", "namespace: "+ns), "{name: kubernetes}",
			"{name: kubernetes-two}")
		text = strings.ReplaceAll(text, "{name: 10.96.0.10}", "{name: 192.0.2.10}") // the cluster has that IPAddress already
		t.Cleanup(func() {
			harness.CleanUp(t, text, "delete", "-f", "-")
		})
		out, err := harness.TryWherry(t, text, "create", "-f", "-")
		if made := strings.Count(out, " created\n"); err != nil || made != strings.Count(text, "\nkind: ") {
			t.Errorf("%s: %d made: %v\n%s", group, made, err, out)
		}
		if out, err := harness.TryWherry(t, text, "get", "-f", "-", "-o", "wide"); err != nil || strings.Contains(out, "No resources") {
			t.Errorf("%s: %v\n%s", group, err, out)
		}
		harness.Eventually(t, func() error { // controllers may change an object while it is being replaced
			out, err := harness.TryWherry(t, text, "replace", "-f", "-")
			if err != nil && strings.Contains(err.Error(), "the object has been modified") {
				return err
			}
			if err != nil && !strings.Contains(err.Error(), "resourceVersion") {
				t.Errorf("%s: %v\n%s", group, err, out)
			}
			return nil
		})
	}
	harness.Refused(t, "apiVersion: networking.k8s.io/v1\nkind: Ingress\nmetadata: {name: bad}\nspec: {rulez: []}\n",
		[]string{"-n", ns, "create", "-f", "-"},
		`strict decoding error: unknown field "spec.rulez"`)
	harness.Refused(t, "apiVersion: storage.k8s.io/v1\nkind: StorageClass\nmetadata: {name: bad}\nprovisioner: x\nreclaimPolicy: Recycle\n",
		[]string{"create", "-f", "-"},
		`The StorageClass "bad" is invalid: reclaimPolicy: Unsupported value: "Recycle": supported values: "Delete", "Retain"`)
}

// TestApprovalOfCertificates checks that a certificate request is signed only after
// approval, and that the decision is final.
func TestApprovalOfCertificates(t *testing.T) {
	b, err := os.ReadFile(filepath.Join("..", "..", "internal", "api", "kinds", "testdata", "examples-extension.yaml"))
	if err != nil {
		t.Fatal(err)
	}
	request, _, _ := strings.Cut(string(b), "\n---\n")
	request = strings.Replace(request, "{name: ann,", "{name: ann-approval,", 1)
	t.Cleanup(func() {
		harness.CleanUp(t, "", "delete", "csr", "ann-approval")
	})
	if out, err := harness.TryWherry(t, request, "create", "-f", "-"); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	if out := harness.Wherry(t, "get", "csr", "ann-approval"); !strings.Contains(out, "kubernetes-admin") ||
		!strings.Contains(out, "Pending") {
		t.Errorf("a new request shows as\n%s", out)
	}
	harness.Wherry(t, "certificate", "approve", "ann-approval")
	if out := harness.Wherry(t, "get", "csr", "--field-selector",
		"spec.signerName=kubernetes.io/kube-apiserver-client"); !strings.Contains(out, "Approved") {
		t.Errorf("an approved request shows as\n%s", out)
	}
	harness.Refused(t, "", []string{"certificate", "deny", "ann-approval"}, "is already Approved")
}

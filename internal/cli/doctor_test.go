package cli

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	utilexec "k8s.io/client-go/util/exec"
)

func expectIncompleteCheck(t *testing.T, args []string, wanted ...string) {
	t.Helper()
	out, errOut, err := execute("", append([]string{"doctor"}, args...)...)
	if exit, _ := errors.AsType[utilexec.CodeExitError](err); exit.Code != 2 {
		t.Errorf("got the error %v, want the exit code 2", err)
	}
	for _, want := range wanted {
		if !strings.Contains(out, want) {
			t.Errorf("the output lacks %q:\n%s", want, out)
		}
	}
	if strings.Contains(out+errOut, "hunter2") {
		t.Errorf("the output has a Secret's content:\n%s%s", out, errOut)
	}
}

func TestDoctorListsUnreadFiles(t *testing.T) {
	const secret = "apiVersion: v1\nkind: Secret\nmetadata: {name: a}\n"
	dir := t.TempDir()
	for name, content := range map[string]string{
		"broken.yaml":        secret + "stringData: {a: *hunter2}\n--- # next\n{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}\n",
		"invalid.yaml":       secret + "data: {hunter2/: hunter2}\n",
		"sops.yaml":          secret + "sops: {version: '3'}\n",
		"chart.yaml":         "{{- if .Values.on }}\nkind: Ingress\n{{- end }}\n",
		"app.jsonnet":        "{}",
		"kustomization.yaml": "resources: [a.yaml]\n",
		"app.txt":            "",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	expectIncompleteCheck(t, []string{"-f", dir}, "broken.yaml: not a valid object", "sops.yaml: encrypted", "app.jsonnet, ",
		"chart.yaml: a template", "wherry kustomize", "*.txt", "Objects checked: 1.")
	expectIncompleteCheck(t, []string{"-f", "-"}, "Objects checked: 0.")
}

func TestDoctorListsForbiddenResources(t *testing.T) {
	server := fixedAPI(t, http.StatusForbidden, map[string]string{
		"/api":  "versions: [v1]",
		"/apis": "groups: []",
		"/api/v1": `{groupVersion: v1, resources: [{name: secrets, kind: Secret, verbs: [list]},
  {name: services, kind: Service, verbs: [list]}, {name: configmaps, kind: ConfigMap, verbs: [list]}]}`,
		"/api/v1/configmaps": "{apiVersion: v1, kind: ConfigMapList, items: [{metadata: {name: a}}]}",
	})
	kubeconfig := filepath.Join(t.TempDir(), "config")
	content := "current-context: a\ncontexts: [{name: a, context: {cluster: a}}]\n" +
		"clusters: [{name: a, cluster: {server: '" + strings.TrimPrefix(server, "--server=") + "'}}]"
	if err := os.WriteFile(kubeconfig, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	// A request for the Secrets would put them into the same line.
	expectIncompleteCheck(t, []string{"--from", kubeconfig}, "Not checked:\n  services: the account may not", "Objects checked: 1.")
}

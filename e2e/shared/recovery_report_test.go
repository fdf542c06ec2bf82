package shared

import (
	"archive/tar"
	"compress/gzip"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

// bugReport runs `wherry report` on a host, and returns the files of the archive.
func bugReport(t *testing.T, host string, flags ...string) map[string]string {
	t.Helper()
	const script = `set -e; file=/var/tmp/report-$$; trap 'rm -f $file' EXIT
		wherry report $file --timeout=4m "$@" >&2; test $(stat -c %a $file) = 600; cat $file`
	archive, err := harness.On(t.Context(), host, "", append([]string{"sh", "-c", script, "sh"}, flags...)...)
	if err != nil {
		t.Fatal(err)
	}
	zip, err := gzip.NewReader(strings.NewReader(archive))
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for r := tar.NewReader(zip); ; {
		header, err := r.Next()
		if err == io.EOF {
			return files
		} else if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(r)
		if err != nil {
			t.Fatal(err)
		}
		files[strings.TrimPrefix(header.Name, "wherry-report/")] = string(text)
	}
}

// TestReport plants markers, waits until the cluster quotes them, and looks for them in a report.
func TestReport(t *testing.T) {
	t.Parallel()
	ns := harness.Namespace(t)
	const (
		marker    = "PLANTED"
		variables = `env: [{name: VALUE, value: PLANTED-value}, {name: SECRET, valueFrom: {secretKeyRef: {name: login, key: password}}}]`
		sleeps    = `command: [sh, -c, "echo PLANTED-log; exec sleep 3600"]`
		token     = "/var/run/secrets/kubernetes.io/serviceaccount/token"
		jwt       = "eyJhbGci"
	)
	harness.Apply(t, ns, "{apiVersion: v1, kind: Secret, metadata: {name: login}, stringData: {password: PLANTED-secret}}\n---\n"+
		harness.PodYAML("probe", "n1", harness.BusyboxImage, variables, sleeps,
			`readinessProbe: {timeoutSeconds: 60, exec: {command: [sh, -c, "echo $SECRET; head -c 99 `+token+`; false"]}}`)+
		harness.PodYAML("hook", "n1", harness.BusyboxImage, variables, sleeps, "spec.restartPolicy: Never",
			`lifecycle: {postStart: {exec: {command: [sh, -c, "echo $VALUE; false"]}}}`)+
		harness.PodYAML("crash", "n2", harness.BusyboxImage, `command: [sh, -c, "echo PLANTED-log; exit 3"]`, "spec.restartPolicy: Never",
			"terminationMessagePolicy: FallbackToLogsOnError")+
		harness.PodYAML("command", "n2", harness.BusyboxImage, variables, `command: ["/$(SECRET)-command"]`, "spec.restartPolicy: Never")+
		harness.PodYAML("mount", "n2", harness.BusyboxImage, sleeps, "volumeMounts: [{name: v, mountPath: /v}]",
			"spec.volumes: [{name: v, hostPath: {path: /PLANTED-path, type: Directory}}]"))
	for _, quoted := range []string{"failed: PLANTED-secret", jwt, "PLANTED-value", "PLANTED-secret-command", "PLANTED-path"} {
		harness.Says(t, quoted, "-n", ns, "get", "events", "-o", "json")
	}
	harness.Says(t, "PLANTED-log", "-n", ns, "get", "pod/crash", "-o", "jsonpath={.status}")
	harness.Eventually(t, func() error {
		var log strings.Builder
		if err := harness.Shared.Logs("n2", &log); err != nil || !strings.Contains(log.String(), "PLANTED-path") {
			return fmt.Errorf("the log of noded lacks the marker: %v", err)
		}
		return nil
	})

	check := func(files, wanted map[string]string) {
		t.Helper()
		for name, text := range files {
			for line := range strings.Lines(text) {
				if strings.Contains(line, marker) || strings.Contains(line, jwt) || strings.Contains(line, "PRIVATE KEY") {
					t.Errorf("%s has %q", name, line)
				}
			}
		}
		for name, want := range wanted {
			if !strings.Contains(files[name], want) {
				t.Errorf("%s lacks %q:\n%.3000s\n%s", name, want, files[name], files["README.txt"])
			}
		}
	}
	wanted := map[string]string{
		"status.txt":              "Member c1",
		"nodes.txt":               "n2",
		"events.txt":              "Pod " + ns + "/probe",
		"noded/n1/settings.yaml":  "plain-http: true",
		"noded/n2/log.txt":        "pod=" + ns + "/mount",
		"noded/n2/doctor.txt":     "problem",
		"controld/c3/doctor.txt":  "problem",
		"controld/c3/version.txt": "controld version",
	}
	for _, m := range harness.Members {
		wanted["controld/"+m+"/settings.yaml"] = "name: " + m
		wanted["controld/"+m+"/log.txt"] = "msg="
	}
	check(bugReport(t, testbed.Client), wanted)

	check(bugReport(t, "n1", "--kubeconfig=/dev/null"), map[string]string{
		"README.txt":                "no kubeconfig found",
		"local/noded/doctor.txt":    "problem",
		"local/noded/settings.yaml": "plain-http: true",
	})
}

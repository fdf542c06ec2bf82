package bugreport

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	coreclient "k8s.io/client-go/kubernetes/typed/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/nodeapi/diagnostics"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// fakeCluster is a cluster without a majority, in whose texts markers are planted.
type fakeCluster struct {
	wherryv1.StatusClient
	coreclient.CoreV1Interface

	members, nodes []string
	events         []corev1.Event
	// err fails every call but Diagnose.
	err error
	// answer replaces the answers of the daemons.
	answer func(context.Context, *wherryv1.DiagnoseDaemonRequest) (*wherryv1.DiagnoseDaemonResponse, error)
}

func newFakeCluster() *fakeCluster {
	event := func(source, reason, message string) corev1.Event {
		return corev1.Event{Source: corev1.EventSource{Component: source}, Reason: reason, Message: message}
	}
	return &fakeCluster{members: []string{"c1", "both"}, nodes: []string{"both", "n1"}, events: []corev1.Event{
		event("kubelet", "Unhealthy", "Readiness probe failed: MARKER"),
		event("kubelet", "FailedPostStartHook", "PostStartHook failed: MARKER"),
		event("kubelet", "Failed", `Error: subPath "MARKER"`),
		event("an-operator", "Created", "Created the password MARKER"),
		event("kubelet", "Created", "Created container: main"),
		event("kubelet", "Pulled", `Container image "a", imported on this machine, is used because the pull failed: MARKER`),
		event("kubelet", "ErrImageNeverPull", `Container image "ann:MARKER@r.test/a:1" is not present`),
		event("password=MARKER", "the login MARKER was refused", ""),
		{Type: "a MARKER", InvolvedObject: corev1.ObjectReference{Kind: "a MARKER", Namespace: "a MARKER", Name: "ann:MARKER@db"}},
	}}
}

func (w *fakeCluster) GetStatus(context.Context, *wherryv1.GetStatusRequest, ...grpc.CallOption) (*wherryv1.GetStatusResponse, error) {
	if w.err != nil {
		return nil, w.err
	}
	marked := remedy.Local("MARKER").Proto()
	status := &wherryv1.GetStatusResponse{ProblemCount: 3, Problems: []*wherryv1.Problem{
		{Reason: "NoMajority", Cause: "only 1 of 3 members answer"},
		{Reason: "AlertsFailing", Cause: "lookup MARKER.example.com: no such host", Advice: "MARKER", Remedy: marked},
		{Reason: "AReasonOfTheFuture", Cause: "MARKER"},
	}}
	for _, name := range w.members {
		status.Members = append(status.Members, &wherryv1.MemberState{Name: name})
	}
	return status, nil
}

func text(s string) *wherryv1.Diagnostic { return &wherryv1.Diagnostic{Text: []byte(s)} }

func plantedAnswer() *wherryv1.DiagnoseDaemonResponse {
	return &wherryv1.DiagnoseDaemonResponse{
		Version:  text("version v1\n"),
		System:   text("kernel: 6.1\n"),
		Doctor:   text("problem (disk): full\nerror: pod-cidr \"MARKER\"\n"),
		Settings: text(`{"max-pods": 7, "password": "MARKER"}`),
		Log:      text("msg=\"pod step failed\" pod=a/b err=MARKER\nMARKER\n"),
	}
}

func (w *fakeCluster) DiagnoseDaemon(
	ctx context.Context, r *wherryv1.DiagnoseDaemonRequest, _ ...grpc.CallOption,
) (*wherryv1.DiagnoseDaemonResponse, error) {
	if w.answer != nil {
		return w.answer(ctx, r)
	}
	return plantedAnswer(), nil
}

func (*fakeCluster) Installed(daemon string) bool { return daemon == diagnostics.Noded }

func (*fakeCluster) Read(context.Context, string) (*wherryv1.DiagnoseDaemonResponse, error) {
	answer := plantedAnswer()
	answer.Settings = text("password: *MARKER") // not valid
	return answer, nil
}

type (
	nodeClient struct {
		coreclient.NodeInterface
		names []string
		err   error
	}
	eventClient struct {
		coreclient.EventInterface
		all []corev1.Event
		err error
	}
	settingsClient struct {
		coreclient.ConfigMapInterface
		err error
	}
)

func (w *fakeCluster) Nodes() coreclient.NodeInterface { return nodeClient{names: w.nodes, err: w.err} }
func (w *fakeCluster) Events(string) coreclient.EventInterface {
	return eventClient{all: w.events, err: w.err}
}
func (w *fakeCluster) ConfigMaps(string) coreclient.ConfigMapInterface {
	return settingsClient{err: w.err}
}

var errNoLeader = errors.New("no leader")

// List returns nodes of which only the last is not ready.
func (c nodeClient) List(_ context.Context, o metav1.ListOptions) (*corev1.NodeList, error) {
	if o.ResourceVersion != "0" {
		return nil, errNoLeader
	}
	list := &corev1.NodeList{Items: make([]corev1.Node, len(c.names))}
	for i, name := range c.names {
		list.Items[i].Name = name
		if i < len(c.names)-1 {
			list.Items[i].Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		}
	}
	return list, c.err
}

func (c eventClient) List(_ context.Context, o metav1.ListOptions) (*corev1.EventList, error) {
	if o.ResourceVersion != "0" && o.Continue == "" {
		return nil, errNoLeader
	}
	from, _ := strconv.Atoi(o.Continue)
	to := min(from+int(o.Limit), len(c.all))
	list := &corev1.EventList{Items: c.all[from:to]}
	if to < len(c.all) {
		list.Continue = strconv.Itoa(to)
	}
	return list, c.err
}

func (c settingsClient) Get(_ context.Context, _ string, o metav1.GetOptions) (*corev1.ConfigMap, error) {
	if o.ResourceVersion != "0" {
		return nil, errNoLeader
	}
	return &corev1.ConfigMap{Data: map[string]string{
		"backup-keep-daily":   "3",
		"ingress-acme-server": "https://acme.test/MARKER",
		"ingress-acme-email":  "MARKER",
		"registries":          "r.test: {mirrors: ['https://u:MARKER@m.test'], password: MARKER}",
	}}, c.err
}

func (w *fakeCluster) config() Config {
	return Config{
		Version: "v1", Cluster: Cluster{Status: w, Diagnostics: w, Core: w}, Local: w, Timeout: time.Minute, Progress: func(string) {},
	}
}

// written writes a report, checks that it has no marker and no escape, and returns its files.
func written(t *testing.T, cfg Config) map[string]string {
	t.Helper()
	var file bytes.Buffer
	contents, err := Write(t.Context(), &file, cfg)
	if err != nil {
		t.Fatal(err)
	}
	zip, err := gzip.NewReader(&file)
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for r := tar.NewReader(zip); ; {
		header, err := r.Next()
		if err == io.EOF {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		data, err := io.ReadAll(r)
		name, inside := strings.CutPrefix(header.Name, "wherry-report/")
		if err != nil || !inside || strings.Contains(name, "..") || header.Mode != 0o600 {
			t.Fatalf("%+v: %v", header, err)
		}
		files[name] = string(data)
		if strings.Contains(files[name], "MARKER") || strings.ContainsAny(files[name], "\x1b\r\u009b\u202e") {
			t.Errorf("%s has a marker or an escape:\n%q", name, data)
		}
	}
	if files["README.txt"] != contents {
		t.Errorf("README.txt is %q, but the command prints %q", files["README.txt"], contents)
	}
	return files
}

// expect checks pairs of a file's name and a part of its text.
func expect(t *testing.T, files map[string]string, pairs ...string) {
	t.Helper()
	for i := 0; i < len(pairs); i += 2 {
		if name, want := pairs[i], pairs[i+1]; !strings.Contains(files[name], want) {
			t.Errorf("%s lacks %q:\n%.2000s", name, want, files[name])
		}
	}
}

func TestPlantedMarkers(t *testing.T) {
	files := written(t, newFakeCluster().config())
	expect(t, files,
		"status.txt", "only 1 of 3 members answer",
		"status.txt", "[removed; mentions: no such host]",
		"nodes.txt", "Ready=True",
		"events.txt", "Created container: main",
		"events.txt", "[removed; mentions: readiness probe]",
		"events.txt", "[removed; mentions: imported on this machine]",
		"events.txt", "an-operator",
		"settings.yaml", `backup-keep-daily: "3"`,
		"settings.yaml", "r.test:",
		"controld/c1/log.txt", "pod=a/b",
		"noded/n1/doctor.txt", "problem (disk): full",
		"noded/both/settings.yaml", "max-pods: 7",
		"README.txt", "controld/both/ doctor.txt, log.txt, settings.yaml, system.txt, version.txt",
	)
	if len(files) != 5+4*5 || strings.Contains(files["README.txt"], "Missing") {
		t.Errorf("%d files:\n%s", len(files), files["README.txt"])
	}
}

func TestDaemonsThatHang(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		w := newFakeCluster()
		w.answer = func(ctx context.Context, r *wherryv1.DiagnoseDaemonRequest) (*wherryv1.DiagnoseDaemonResponse, error) {
			if r.GetNode() != "" {
				<-ctx.Done()
				return nil, ctx.Err()
			}
			return &wherryv1.DiagnoseDaemonResponse{Version: text(diagnostics.Name(r.GetDaemon()) + " through " + r.GetMember())}, nil
		}
		began := time.Now()
		expect(t, written(t, w.config()),
			"noded/both/version.txt", "noded through both",
			"README.txt", "the answer of noded on both",
			"README.txt", "noded/n1/: no answer within 1m0s",
			"local/noded/doctor.txt", "problem (disk)",
		)
		if took := time.Since(began); took != time.Minute {
			t.Errorf("took %v, want one timeout", took)
		}
	})
}

func TestWithoutCluster(t *testing.T) {
	cfg := newFakeCluster().config()
	cfg.Cluster, cfg.NoCluster = Cluster{}, errors.New("the server http://admin:MARKER@c1 does not use TLS")
	expect(t, written(t, cfg),
		"README.txt", "does not use TLS",
		"README.txt", "local/controld/: it is not installed",
		"README.txt", "local/noded/settings.yaml: the settings are not valid YAML",
		"local/noded/log.txt", "pod step failed",
	)
}

// client-go quotes a kubeconfig in its errors, and a proxy may answer with anything.
func TestErrorsOfClientsQuoteCredentials(t *testing.T) {
	w := newFakeCluster()
	cfg := w.config()
	cfg.NoCluster = errors.New(`error loading config file "config": duplicate name "a" in list: [{a { [] [] MARKER}}]`)
	expect(t, written(t, cfg), "README.txt", "the cluster: [removed; mentions: error loading config file]")

	w.err = errors.New("getting credentials: exec: executable login --secret MARKER failed")
	files := written(t, w.config())
	for _, name := range []string{"status.txt", "nodes.txt", "events.txt", "settings.yaml"} {
		expect(t, files, "README.txt", name+": [removed; mentions: getting credentials]")
	}

	w.err = nil
	w.answer = func(context.Context, *wherryv1.DiagnoseDaemonRequest) (*wherryv1.DiagnoseDaemonResponse, error) {
		return nil, errors.New(`node "n1" is lost: MARKER`)
	}
	expect(t, written(t, w.config()), "README.txt", "noded/n1/: [removed; mentions: is lost]")
}

func TestHostileNode(t *testing.T) {
	const escapes = "\x1b[2J\r\u009b\u202e"
	w := newFakeCluster()
	w.nodes = []string{"../../etc", "n1"}
	w.events[0].Reason = escapes
	w.answer = func(context.Context, *wherryv1.DiagnoseDaemonRequest) (*wherryv1.DiagnoseDaemonResponse, error) {
		return &wherryv1.DiagnoseDaemonResponse{
			Version: text(escapes),
			System:  text(strings.Repeat("x", diagnostics.MaxText+1)),
			Doctor:  &wherryv1.Diagnostic{Error: escapes + "\nContents:\n" + strings.Repeat("x", 1<<20)},
			Log:     text("msg=" + escapes + "\n"),
		}, nil
	}
	w.members = nil
	files := written(t, w.config())
	expect(t, files,
		"README.txt", `noded of "../../etc": the name is invalid`,
		"README.txt", "noded/n1/system.txt: the machine has sent more than",
		"README.txt", "noded/n1/settings.yaml: it is empty",
	)
	if index := files["README.txt"]; len(index) > 5000 || strings.Count(index, "\nContents:") != 1 {
		t.Errorf("README.txt has %d bytes:\n%.5000s", len(index), index)
	}
}

func TestLargeCluster(t *testing.T) {
	w := newFakeCluster()
	w.nodes, w.events = nil, nil
	for i := range maxNodes + 2 {
		w.nodes = append(w.nodes, fmt.Sprint("n", i))
	}
	for i := range maxEvents + 1 { // the newest first
		w.events = append(w.events, corev1.Event{Reason: fmt.Sprintf("Age%d.", i), LastTimestamp: metav1.Unix(int64(1e9-i), 0)})
	}
	files := written(t, w.config())
	expect(t, files,
		"README.txt", "2 nodes: a report covers 200 nodes",
		"README.txt", "the newest 5000 of 5001",
		"noded/n201/version.txt", "v1", // it is not ready
		"events.txt", "Age0.",
		"events.txt", "Age4999.",
	)
	if strings.Contains(files["events.txt"], "Age5000.") || files["noded/n200/version.txt"] != "" {
		t.Error("the report exceeds its limits")
	}
}

func TestFailedWrite(t *testing.T) {
	r, w := io.Pipe()
	r.Close()
	if _, err := Write(t.Context(), w, newFakeCluster().config()); !errors.Is(err, io.ErrClosedPipe) {
		t.Errorf("got %v, want the error of the file", err)
	}
}

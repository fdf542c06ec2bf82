package deploy

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
)

func TestCrashLoopIsShown(t *testing.T) {
	t.Parallel()
	now := time.Now()
	runsFor := func(d time.Duration) corev1.ContainerState {
		return corev1.ContainerState{Running: &corev1.ContainerStateRunning{StartedAt: metav1.NewTime(now.Add(-d))}}
	}
	end := metav1.NewTime(now)
	crash := corev1.ContainerState{Terminated: &corev1.ContainerStateTerminated{ExitCode: 3, StartedAt: end, FinishedAt: end}}
	backOff := corev1.ContainerState{Waiting: &corev1.ContainerStateWaiting{Reason: "CrashLoopBackOff"}}
	for _, c := range []struct {
		name   string
		state  corev1.ContainerState
		ls, ps string
	}{
		{"it has just ended", crash, "restarting", "Restarting (3) 0s ago"},
		{"it waits", backOff, "restarting", "Restarting (3) 0s ago"},
		{"between two crashes", runsFor(time.Second), "restarting", "Up 1s (keeps exiting with 3)"},
		{"it has recovered", runsFor(time.Hour), "running", "Up 60m"},
	} {
		status := corev1.ContainerStatus{State: c.state, LastTerminationState: crash, RestartCount: 5}
		pod := &corev1.Pod{Status: corev1.PodStatus{Phase: corev1.PodRunning, ContainerStatuses: []corev1.ContainerStatus{status}}}
		ls, ps := stateOf(pod, now), New(Config{}).describe(instance{pod: pod, status: status}, now).Status
		if ls != c.ls || ps != c.ps {
			t.Errorf("%s: ls says %q and ps %q, want %q and %q", c.name, ls, ps, c.ls, c.ps)
		}
	}
}

func TestURLsArePrinted(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up(`
services:
	db: {image: app, ports: ["127.0.0.1:5000:5432"]}
	web:
		image: app
		ports: ["127.0.0.1:8080:80"]
		labels: {traefik.http.routers.a.rule: 'Host("a.example")', traefik.http.routers.a.tls: "true"}
`, UpOptions{})
	want := "Started\n Service web  https://a.example/\n Service web  http://127.0.0.1:8080\n"
	if !strings.HasSuffix(w.output.String(), want) {
		t.Errorf("the output is %q, want the end %q", &w.output, want)
	}
}

func TestNamedFindsProjectsAndServices(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up("services: {my_db: {image: app, restart: always}, web: {image: app}}", UpOptions{})
	w.put(`{apiVersion: batch/v1, kind: Job, metadata: {name: web, namespace: evil, labels: {compose.wherry.dev/project: shop},
		annotations: {compose.wherry.dev/services: '{"services": [{"name": "web"}]}'}}, spec: {suspend: true}}`)
	for _, c := range []struct{ name, want string }{
		{"shop", "[{shop shop wherry compose -p shop  }] []"},
		{"my_db", "[] [{shop shop wherry compose -p shop Deployment my-db}]"},
		{"web", "[] [{shop shop wherry compose -p shop Job web}]"},
		{"other", "[] []"},
	} {
		projects, services, err := Named(t.Context(), w.Kube, "", c.name)
		if got := fmt.Sprint(projects, services); got != c.want || err != nil {
			t.Errorf("Named(%q) = %s, %v, want %s", c.name, got, err, c.want)
		}
	}
}

// noImages is a node whose registries have no image.
type noImages struct{ wherryv1.ImagesClient }

func (noImages) InspectImage(
	context.Context, *wherryv1.InspectImageRequest, ...grpc.CallOption,
) (grpc.ServerStreamingClient[wherryv1.InspectImageResponse], error) {
	return imageStream{}, nil
}

func TestPullSaysThatANameIsImported(t *testing.T) {
	t.Parallel()
	for id, want := range map[string]bool{"imported": true, "1": false} {
		w := newFixture(t)
		w.ids["app"] = id
		w.must(w.project().Pull(t.Context(), w.load("services: {web: {image: app}}"), PullOptions{}))
		if got := strings.Contains(w.output.String(), "not pulled"); got != want {
			t.Errorf("image %s: the output is %q, want a note on the import: %v", id, &w.output, want)
		}
	}
}

func TestMistypedTagNeedsNoLogin(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.Images = noImages{}
	got := fmt.Sprint(w.tryUp("services: {web: {image: 'app:latset'}}", UpOptions{}))
	if !strings.Contains(got, "app:latset") || strings.Contains(got, "login") {
		t.Errorf("the error is %q, want the image and no login", got)
	}
}

func TestUnchangedUpPrintsTheURLsThatRemain(t *testing.T) {
	t.Parallel()
	const file = `services: {web: {image: app, labels: {traefik.http.routers.a.rule: 'Host("a.example")'}}}`
	w := newFixture(t)
	w.up(file, UpOptions{})
	w.output.Reset()
	w.up(file, UpOptions{})
	if want := "Running\n Service web  http://a.example/\n"; !strings.HasSuffix(w.output.String(), want) {
		t.Errorf("the output is %q, want the end %q", &w.output, want)
	}
	w.output.Reset()
	w.up("services: {web: {image: app}}", UpOptions{})
	if strings.Contains(w.output.String(), "a.example") {
		t.Errorf("the output %q has the URL of a removed route", &w.output)
	}
}

func TestOutcomeReusesOnlyARecentUnchangedState(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.up("services: {web: {image: app}}", UpOptions{})
	for _, tt := range []struct {
		unchanged  bool
		age        time.Duration
		containers int // the state that was read has none
	}{{true, -time.Hour, 0}, {true, time.Minute, 1}, {false, -time.Hour, 1}} {
		read := &state{readAt: time.Now().Add(-tt.age)}
		p := &rollout{request: &request{Project: w.project(), state: read}, unchanged: tt.unchanged}
		if rows, err := p.outcome(t.Context(), nil); err != nil || len(rows) != tt.containers {
			t.Errorf("%+v: got %d containers and %v", tt, len(rows), err)
		}
	}
}

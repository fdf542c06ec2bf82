package podstreams_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/nodecalls/podstreams"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestAnotherUserNeedsTheRightToCreatePods(t *testing.T) {
	c := podsClient(t, func(_, sub string) error {
		if sub == "pods/exec" {
			return nil
		}
		return apierr.Forbidden("pods", "", errors.New("no rule"))
	})
	for user, want := range map[string]bool{"": false, "root": true} {
		start := &wherryv1.ExecStart{Namespace: "default", Pod: "waiting", Command: []string{"id"}, User: user}
		err := exec(t, c, &wherryv1.ExecRequest{Request: &wherryv1.ExecRequest_Start{Start: start}})
		if got := errors.Is(apierr.FromGRPC(err), apierr.ErrForbidden); got != want {
			t.Errorf("user %q: got %v; want it forbidden: %v", user, err, want)
		}
	}
}

func TestPoliciesSeeUserAndVariables(t *testing.T) {
	pods := &podstreams.Pods{
		Identify:  func(context.Context) (api.User, error) { return api.User{Name: "joe"}, nil },
		Authorize: func(api.User, api.Target, string) error { return nil },
		Admit: func(_ context.Context, _ api.User, _ api.Target, options runtime.Object) error {
			return apierr.BadRequest("%v", options.(*corev1.PodExecOptions).Command)
		},
	}
	c := wherryv1.NewPodsClient(testkit.GRPC(t, func(srv *grpc.Server) { wherryv1.RegisterPodsServer(srv, pods) }))
	start := &wherryv1.ExecStart{Namespace: "n", Pod: "p", Command: []string{"id"}, User: "0", Env: []string{"A=b"}, WorkingDir: "/w"}
	const want = "[runuser -u 0 -- env -C /w env A=b id]"
	err := exec(t, c, &wherryv1.ExecRequest{Request: &wherryv1.ExecRequest_Start{Start: start}})
	if err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want the refusal of %s", err, want)
	}
}

func TestHugeCommandReachesNoNode(t *testing.T) {
	c := podsClient(t, func(_, _ string) error { return nil })
	start := &wherryv1.ExecStart{Namespace: "default", Pod: "waiting", Command: []string{"echo", strings.Repeat("<", 100<<10)}}
	err := exec(t, c, &wherryv1.ExecRequest{Request: &wherryv1.ExecRequest_Start{Start: start}})
	if err == nil || !strings.Contains(err.Error(), "more than 256 KiB") {
		t.Errorf("got %.200v, want a refusal of the size", err)
	}
}

package endedpods

import (
	"errors"
	"testing"

	"google.golang.org/grpc"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/testkit"
)

func TestOlderMember(t *testing.T) {
	conn := testkit.GRPC(t, func(s *grpc.Server) { wherryv1.RegisterPodsServer(s, wherryv1.UnimplementedPodsServer{}) })
	if _, err := List(t.Context(), wherryv1.NewPodsClient(conn), Of("Pod", "demo", "web")); !errors.Is(err, ErrUnsupported) {
		t.Errorf("got %v, want ErrUnsupported", err)
	}
}

func TestExits(t *testing.T) {
	pod := Pod{EndedPod: &wherryv1.EndedPod{Containers: []*wherryv1.EndedContainer{
		{Name: "app", ExitCode: 137, Reason: "OOMKilled", Restarts: 3}, {Name: "proxy"},
	}}}
	if got, want := pod.Exits(), "app: 137 (OOMKilled) in run 4, proxy: unknown"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

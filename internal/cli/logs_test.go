package cli

import (
	"fmt"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/cli-runtime/pkg/genericiooptions"
	"k8s.io/kubectl/pkg/cmd/logs"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/nodeapi/endedpods"
	"github.com/wherry-project/wherry/internal/testkit"
)

// twoEndedPods has two pods named db-0, and a node that does not answer. A log shows its request.
type twoEndedPods struct {
	wherryv1.UnimplementedPodsServer
}

func (twoEndedPods) ListEndedPods(r *wherryv1.ListEndedPodsRequest, out wherryv1.Pods_ListEndedPodsServer) error {
	if r.GetWorkload() != "statefulset/db" {
		return nil
	}
	containers := []*wherryv1.EndedContainer{{Name: "init"}, {Name: "app", Image: "db:2", ExitCode: 1, Reason: "Error"}}
	for i, uid := range []string{"older", "newer"} {
		pod := &wherryv1.EndedPod{
			Name: "db-0", Uid: uid, EndTime: &timestamppb.Timestamp{Seconds: int64(i)}, Reason: "De\x1b[2J\nleted", Containers: containers,
			DefaultContainer: "app",
		}
		if err := out.Send(&wherryv1.ListEndedPodsResponse{Node: fmt.Sprint("n", i), Pods: []*wherryv1.EndedPod{pod}}); err != nil {
			return err
		}
	}
	return out.Send(&wherryv1.ListEndedPodsResponse{Node: "n9", Error: "lost"})
}

func (twoEndedPods) EndedLogs(r *wherryv1.EndedLogsRequest, out wherryv1.Pods_EndedLogsServer) error {
	o := r.GetRequest()
	for _, part := range []string{
		fmt.Sprint(r.GetNode(), " ", r.GetPodUid(), " ", o.GetContainer()),
		fmt.Sprintln("", o.GetTailLines(), o.GetMaxAge().GetSeconds(), o.GetPrevious(), o.GetTimestamps()),
	} {
		if err := out.Send(&wherryv1.EndedLogsResponse{Data: []byte(part)}); err != nil {
			return err
		}
	}
	return nil
}

func endedPodsClient(t *testing.T) wherryv1.PodsClient {
	return wherryv1.NewPodsClient(testkit.GRPC(t, func(s *grpc.Server) { wherryv1.RegisterPodsServer(s, twoEndedPods{}) }))
}

func TestEndedLogs(t *testing.T) {
	client := endedPodsClient(t)
	tests := []struct{ args, want, wantErr string }{
		{args: "db", want: "n1 newer app 0 0 false false\n"},
		{args: "db --uid old", want: "n0 older app 0 0 false false\n"},
		{args: "db init -p --tail 5 --since 1m --timestamps", want: "n1 newer init 5 60 true true\n"},
		{args: "db --all-containers --prefix", want: "[pod/db-0/init] n1 newer init 0 0 false false\n" +
			"[pod/db-0/app] n1 newer app 0 0 false false\n"},
		{args: "db --all-pods -c init", want: "[pod/db-0/init] n0 older init 0 0 false false\n" +
			"[pod/db-0/init] n1 newer init 0 0 false false\n"},
		{args: "-l app=db", want: "n0 older app 10 0 false false\nn1 newer app 10 0 false false\n"},
		{args: "db -c web", wantErr: "choose one of init, app"},
		{args: "db --uid none", wantErr: "no logs of such an ended pod"},
		{args: "db -c app --all-containers", wantErr: "cannot be combined"},
		{args: "", wantErr: "name a POD"},
	}
	for _, tt := range tests {
		t.Run(tt.args, func(t *testing.T) {
			streams, _, out, errOut := genericiooptions.NewTestIOStreams()
			e := &endedLogs{session: &session{console: newConsole(streams)}}
			cmd := &cobra.Command{}
			logs.NewLogsOptions(streams).AddFlags(cmd)
			cmd.Flags().StringVar(&e.uid, "uid", "", "")
			if err := cmd.ParseFlags(strings.Fields(tt.args)); err != nil {
				t.Fatal(err)
			}
			err := e.readFlags(cmd.Flags(), cmd.Flags().Args())
			if err == nil {
				err = e.show(t.Context(), client, endedpods.Of("StatefulSet", "demo", "db"))
			}
			if out.String() != tt.want || (err == nil) != (tt.wantErr == "") || !strings.Contains(fmt.Sprint(err), tt.wantErr) {
				t.Errorf("got %q, %v; want %q, %q", out, err, tt.want, tt.wantErr)
			}
			if err == nil && !strings.Contains(errOut.String(), "node n9 are missing: lost") || strings.Contains(errOut.String(), "\x1b") {
				t.Errorf("standard error is %q, want a warning of n9 and no escape sequence", errOut)
			}
		})
	}
}

func TestWhyShowsTheNewestEndedPod(t *testing.T) {
	client := endedPodsClient(t)
	streams, _, out, _ := genericiooptions.NewTestIOStreams()
	why := func(resource string) {
		showEnded(t.Context(), newConsole(streams), client,
			&wherryv1.ExplainObjectRequest{Resource: resource, Namespace: "demo", Name: "db"})
	}
	why("deployments.apps")
	if out.Len() > 0 {
		t.Errorf("for a workload without ended pods: %q, want nothing", out)
	}
	why("statefulsets.apps")
	const want = " ago on node n1 (De\ufffd[2J leted). Exit codes: init: unknown, app: 1 (Error).\n  | n1 newer app 3 0 false false\n" +
		"  Read its log:\n    wherry logs -n demo statefulset/db --ended\n" +
		"  List all 2 ended pods:\n    wherry logs -n demo statefulset/db --ended --list\n"
	if !strings.HasSuffix(out.String(), want) {
		t.Errorf("got %q, want it to end with %q", out, want)
	}
}

func TestEndedLogsDistrustNames(t *testing.T) {
	const name = "a\x1b[2J\nb\t"
	streams, _, out, _ := genericiooptions.NewTestIOStreams()
	e := &endedLogs{session: &session{console: newConsole(streams)}, prefix: true, options: &wherryv1.LogsRequest{}}
	containers := []*wherryv1.EndedContainer{{Name: "app"}, {Name: name}}
	pod := endedpods.Pod{EndedPod: &wherryv1.EndedPod{Name: name, Containers: containers, DefaultContainer: "app"}}
	client := endedPodsClient(t)

	err := e.printLogs(t.Context(), client, pod)
	if want := "[pod/a\ufffd[2J b /app] "; err != nil || !strings.HasPrefix(out.String(), want) {
		t.Errorf("got %q, %v; want the prefix %q", out, err, want)
	}
	e.container = "web"
	if err := e.printLogs(t.Context(), client, pod); err == nil || strings.ContainsAny(err.Error(), "\x1b\n\t") {
		t.Errorf("got %q, want an error without control characters", err)
	}
}

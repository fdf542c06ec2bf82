package health_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/cli"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/history"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/kubeapi"
	"github.com/wherry-project/wherry/internal/nodecalls/volumeservice"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit"
	"github.com/wherry-project/wherry/internal/testkit/fakebackups"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// TestMain is the command wherry if the test program is called by that name.
func TestMain(m *testing.M) {
	if filepath.Base(os.Args[0]) == "wherry" {
		cli.Main("v1", os.Args)
	}
	os.Exit(m.Run())
}

// prelude defines the commands that reach other machines. They only note their arguments.
//
// It also lifts client-go's limit of 32 seconds for a discovery request. The first `edit` or `apply` makes the server build all
// OpenAPI documents, which can take longer than that with the race detector on a busy machine. The same flag lifts the limit
// of `status` and `why`.
const prelude = `set -eo pipefail
wherry() { command wherry --request-timeout=15m "$@"; }
ssh() { echo "$*" >>~/ssh; }
sudo() { ssh c1 sudo "$@"; }
`

const kubeconfig = `{apiVersion: v1, kind: Config, current-context: test,
clusters: [{name: test, cluster: {server: "https://%s", insecure-skip-tls-verify: true}}],
users: [{name: test, user: {token: admin}}],
contexts: [{name: test, context: {cluster: test, user: test, namespace: elsewhere}}]}`

// shell runs a script with bash and the real command wherry, whose editor is sed with the script edit. The
// fake time stands still meanwhile.
func (c *testCluster) shell(script, edit string) (stdout string, err error) {
	address := net.JoinHostPort(testkit.Loopback().String(), "7443") // the port of gRPC cannot be chosen
	if c.machines.anyMemberAnswers() {
		defer c.serve(address)()
	}
	bin := c.TempDir()
	check(os.Symlink(must(os.Executable()), filepath.Join(bin, "wherry")))
	c.writeFile("kubeconfig", fmt.Sprintf(kubeconfig, address))
	c.writeFile("edit", edit)
	c.writeFile("ssh", "")

	cmd := exec.Command("timeout", "20m", "bash", "-c", prelude+script)
	cmd.Dir = c.home
	cmd.Env = []string{
		"HOME=" + c.home,
		"TMPDIR=" + c.home,
		"PATH=" + bin + ":" + os.Getenv("PATH"),
		"KUBECONFIG=kubeconfig",
		"GORACE=atexit_sleep_ms=0", // by default, the race detector delays each successful exit by a second
		"KUBE_EDITOR=sed -i -f edit",
	}
	var out, errOut strings.Builder
	cmd.Stdout = &out
	cmd.Stderr = &errOut
	if err := cmd.Run(); err != nil {
		return out.String(), fmt.Errorf("%s: %w\n%s%s", script, err, &out, &errOut)
	}
	for line := range strings.Lines(string(must(os.ReadFile(filepath.Join(c.home, "ssh"))))) {
		host, command, _ := strings.Cut(strings.TrimSpace(line), " ")
		err = errors.Join(err, c.machines.ssh(host, command))
	}
	return out.String(), err
}

func (c *testCluster) writeFile(name, text string) {
	check(os.WriteFile(filepath.Join(c.home, name), []byte(text), 0o600))
}

// problemsByCommand returns the problems that `wherry status` prints.
func (c *testCluster) problemsByCommand() []*wherryv1.Problem {
	out, failure := c.shell("wherry status -o json", "") // problems make it fail
	var status wherryv1.GetStatusResponse
	if err := protojson.Unmarshal([]byte(out), &status); err != nil {
		c.Fatal(errors.Join(err, failure))
	}
	return status.GetProblems()
}

// serve serves both APIs at an address until stop is called. A server that waits for the network keeps the
// fake time from passing, so it runs only during a command.
func (c *testCluster) serve(address string) (stop func()) {
	rest := kubeapi.New(kubeapi.Config{
		API:       c.api,
		User:      func(*http.Request) (api.User, error) { return testcluster.Admin, nil },
		Authorize: c.api.Authorize,
		Streams:   podLogs{store: c.store},
		OpenAPI:   c.documents,
		Registry:  prometheus.NewRegistry(),
		Log:       discard,
	})
	rpc := grpc.NewServer(grpc.UnaryInterceptor(apierr.ServerUnary), grpc.StreamInterceptor(apierr.ServerStream))
	wherryv1.RegisterStatusServer(rpc, c.status)
	wherryv1.RegisterClusterServer(rpc, clusterService{cluster: c})
	wherryv1.RegisterBackupsServer(rpc, backupService{cluster: c})
	admin := func(context.Context) (api.User, error) { return testcluster.Admin, nil }
	wherryv1.RegisterHistoryServer(rpc, historyService{c.history()})
	wherryv1.RegisterVolumesServer(rpc, &volumeservice.Service{
		Voters:    func() int { return 3 },
		Identify:  admin,
		Authorize: c.api.Authorize,
		As:        func(u api.User) volumeservice.Objects { return c.api.As(u) },
		Node:      func(string) internalv1.NodeClient { return internalv1.NewNodeClient(emptyDisks{}) },
	})
	handler := func(rw http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.Header.Get("Content-Type"), "application/grpc") {
			rpc.ServeHTTP(rw, r)
		} else {
			rest.ServeHTTP(rw, r)
		}
	}
	server := &httptest.Server{
		Listener:    must(net.Listen("tcp", address)),
		Config:      &http.Server{Handler: http.HandlerFunc(handler)},
		EnableHTTP2: true,
	}
	server.StartTLS()
	return func() {
		server.CloseClientConnections()
		server.Close()
	}
}

func (c *testCluster) history() *history.Server {
	return &history.Server{
		Store:      c.store,
		Nodes:      emptyDisks{},
		Repository: &fakebackups.Repository{Store: c.store},
		As:         func(u api.User) transfers.Objects { return c.api.As(u) },
		Identify:   func(context.Context) (api.User, error) { return testcluster.Admin, nil },
		Authorize:  c.api.Authorize,
	}
}

// historyService does not follow a restore, because the time stands still during a command.
type historyService struct{ *history.Server }

func (s historyService) RestoreApplication(r *wherryv1.RestoreApplicationRequest, out wherryv1.History_RestoreApplicationServer) error {
	first := &firstResponse{History_RestoreApplicationServer: out}
	if err := s.Server.RestoreApplication(r, first); !first.sent {
		return err
	}
	return nil
}

// firstResponse ends a call after its first response.
type firstResponse struct {
	wherryv1.History_RestoreApplicationServer
	sent bool
}

func (f *firstResponse) Send(resp *wherryv1.RestoreApplicationResponse) error {
	f.sent = f.History_RestoreApplicationServer.Send(resp) == nil
	return io.EOF
}

// emptyDisks stands for nodes without any data.
type emptyDisks struct{ grpc.ClientStream }

func (d emptyDisks) ClientFor(string, string) internalv1.NodeClient {
	return internalv1.NewNodeClient(d)
}
func (emptyDisks) Responsive(string) bool { return true }
func (emptyDisks) SendMsg(any) error      { return nil }
func (emptyDisks) CloseSend() error       { return nil }
func (emptyDisks) RecvMsg(any) error      { return io.EOF }

func (emptyDisks) Invoke(_ context.Context, _ string, _, reply any, _ ...grpc.CallOption) error {
	if directory, ok := reply.(*internalv1.InspectDirectoryResponse); ok {
		directory.RoomBytes = 1 << 30
	}
	return nil
}

func (d emptyDisks) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return d, nil
}

// podLogs has a log for each container that exists.
type podLogs struct {
	api.PodStreams
	store *store.Local
}

func (l podLogs) Logs(
	_ context.Context, _ api.User, namespace, name string, o *corev1.PodLogOptions,
) (io.ReadCloser, error) {
	p, err := store.Get[*corev1.Pod](l.store.Mem().Snapshot(), api.Key{Resource: "pods", Namespace: namespace, Name: name})
	if err != nil {
		return nil, err
	}
	if o.Container != p.Spec.Containers[0].Name {
		return nil, apierr.BadRequest("no such container")
	}
	return io.NopCloser(strings.NewReader("the log\n")), nil
}

// clusterService answers the commands that prepare a join or an upgrade, and removes machines.
type clusterService struct {
	wherryv1.UnimplementedClusterServer
	cluster *testCluster
}

func (s clusterService) RemoveNode(ctx context.Context, r *wherryv1.RemoveNodeRequest) (*wherryv1.RemoveNodeResponse, error) {
	s.cluster.machines.change(func(m *machines) { delete(m.nodes, r.GetName()) })
	key := api.Key{Resource: "nodes", Name: r.GetName()}
	err := s.cluster.api.As(testcluster.Admin).Delete(ctx, key, metav1.DeleteOptions{})
	if errors.Is(err, apierr.ErrNotFound) {
		err = record.Delete(ctx, s.cluster.store, identityKey("node", r.GetName()))
	}
	return &wherryv1.RemoveNodeResponse{}, err
}

func (s clusterService) RemoveMember(ctx context.Context, r *wherryv1.RemoveMemberRequest) (*wherryv1.RemoveMemberResponse, error) {
	name, isID := strings.CutSuffix(r.GetId(), "-0")
	if !isID {
		return nil, apierr.NotFound("members", r.GetId())
	}
	return &wherryv1.RemoveMemberResponse{}, record.Delete(ctx, s.cluster.store, identityKey("member", name))
}

func (clusterService) CreateToken(context.Context, *wherryv1.CreateTokenRequest) (*wherryv1.CreateTokenResponse, error) {
	return &wherryv1.CreateTokenResponse{Token: "token"}, nil
}

func (clusterService) ListMembers(context.Context, *wherryv1.ListMembersRequest) (*wherryv1.ListMembersResponse, error) {
	return &wherryv1.ListMembersResponse{Members: []*wherryv1.Member{{Address: "c1:7443", Reachable: true}}}, nil
}

func (clusterService) GetVersions(context.Context, *wherryv1.GetVersionsRequest) (*wherryv1.GetVersionsResponse, error) {
	return &wherryv1.GetVersionsResponse{}, nil
}

// backupService lists the real catalog, and records that each requested task has succeeded.
type backupService struct {
	wherryv1.UnimplementedBackupsServer
	cluster *testCluster
}

func (b backupService) ListBackups(context.Context, *wherryv1.ListBackupsRequest) (*wherryv1.ListBackupsResponse, error) {
	catalog, err := backupcatalog.Load(b.cluster.store.Mem().Snapshot())
	if err != nil || catalog == nil {
		return &wherryv1.ListBackupsResponse{}, err
	}
	list := &wherryv1.ListBackupsResponse{Address: "n2:/var/usb"}
	for _, e := range catalog.Entries {
		series := &wherryv1.BackupSeries{Name: e.Name, Current: true}
		if e.Claim != nil {
			series.Namespace = e.Claim.Namespace
			series.Claim = e.Claim.Name
		}
		list.Series = append(list.Series, series)
	}
	return list, nil
}

func (b backupService) RunBackups(r *wherryv1.RunBackupsRequest, _ wherryv1.Backups_RunBackupsServer) error {
	catalog := must(backupcatalog.Load(b.cluster.store.Mem().Snapshot()))
	for _, e := range catalog.Entries {
		if !slices.Contains(r.GetSeries(), e.Name) {
			continue
		}
		task := &e.Backup
		if r.GetTask() == wherryv1.BackupTask_BACKUP_TASK_DRILL {
			task = &e.Drill
		}
		task.Finish(*task, time.Now(), "", nil)
		b.cluster.commit(must(record.Put(catalog.Key(e.Name), e.Series, store.Cond{})))
	}
	return nil
}

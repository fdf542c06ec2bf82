package backupjobs

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/backup/job"
	"github.com/wherry-project/wherry/internal/backup/restserver"
	"github.com/wherry-project/wherry/internal/testkit"
)

const repository = "demo_data_a_b"

// cluster has a member, and one server for all nodes: it has a directory, and runs jobs with a function.
type cluster struct {
	internalv1.UnimplementedNodeServer
	transport *Transport
	member    internalv1.JobRepositoriesClient
	// caller is the user whom the member sees.
	caller atomic.Pointer[api.User]
	run    func(id string)
}

func (c *cluster) RunBackupJob(_ context.Context, r *internalv1.RunBackupJobRequest) (*internalv1.RunBackupJobResponse, error) {
	c.run(r.GetId())
	return job.Response([]job.Result{{}}), nil
}

// AccessRepository serves a directory. In the directory "broken", responses end early.
func (*cluster) AccessRepository(stream internalv1.Node_AccessRepositoryServer) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	switch first.GetTarget() {
	case "broken":
		return errors.Join(stream.Send(&internalv1.AccessRepositoryResponse{Status: http.StatusOK}), errors.New("I/O error"))
	case "invalid status":
		return stream.Send(&internalv1.AccessRepositoryResponse{Status: 7})
	}
	return job.Answer(stream.Context(), stream, first, restserver.Server(first.GetTarget()))
}

func nodeUser(name string) *api.User {
	return &api.User{Name: authz.NodePrefix + name, Groups: []string{authz.Nodes}}
}

func newCluster(t *testing.T) *cluster {
	t.Helper()
	testkit.Leaks(t)
	c := &cluster{}
	c.caller.Store(nodeUser("n1"))
	c.transport = &Transport{Identify: func(context.Context) (api.User, error) { return *c.caller.Load(), nil }}
	nodes := testkit.GRPC(t, func(s *grpc.Server) { internalv1.RegisterNodeServer(s, c) })
	c.transport.Client = func(string) internalv1.NodeClient { return internalv1.NewNodeClient(nodes) }
	member := testkit.GRPC(t, func(s *grpc.Server) { internalv1.RegisterJobRepositoriesServer(s, c.transport) })
	c.member = internalv1.NewJobRepositoriesClient(member)
	return c
}

// runJob runs a job on n1 whose repository is in a directory of n2.
func (c *cluster) runJob(t *testing.T, dir string, run func(id string)) {
	t.Helper()
	c.runJobWith(t, c.transport.Directory("n2", dir), run)
}

func (c *cluster) runJobWith(t *testing.T, files http.Handler, run func(id string)) {
	t.Helper()
	c.run = run
	j := job.Job{Kind: job.Backup, Volumes: []job.Volume{{Object: &corev1.PersistentVolume{}, Repository: repository}}}
	if _, err := c.transport.RunJob(t.Context(), "n1", j, files); err != nil {
		t.Fatal(err)
	}
}

// request sends a request as restic does during a job. The error is that of an incomplete response.
func (c *cluster) request(id, method, path, byteRange, body string) (status int, answer string, err error) {
	server := httptest.NewServer(job.Forward(c.member.AccessRepository, id))
	defer server.Close()
	r, err := http.NewRequestWithContext(context.Background(), method, server.URL+path, strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	r.Header.Set("Range", byteRange)
	response, err := server.Client().Do(r)
	if err != nil {
		return 0, "", err
	}
	defer response.Body.Close()
	b, err := io.ReadAll(response.Body)
	if method == http.MethodHead {
		return response.StatusCode, fmt.Sprint(response.ContentLength), err
	}
	return response.StatusCode, string(b), err
}

func newDirectory(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, repository), 0o700); err != nil {
		t.Fatal(err)
	}
	return dir
}

func TestJobAccessesItsRepository(t *testing.T) {
	c := newCluster(t)
	content := strings.Repeat("0123456789", 20_000)
	id := fmt.Sprintf("%x", sha256.Sum256([]byte(content)))
	file := "/" + repository + "/index/" + id
	steps := []struct {
		name, method, path, byteRange, body string
		status                              int
		answer                              string // not checked if empty
	}{
		{"a missing file", "GET", file, "", "", http.StatusNotFound, ""},
		{"add a file", "POST", file, "", content, http.StatusOK, ""},
		{"read it", "GET", file, "", "", http.StatusOK, content},
		{"read a part", "GET", file, "bytes=3-5", "", http.StatusPartialContent, "345"},
		{"its size", "HEAD", file, "", "", http.StatusOK, "200000"},
		{"list", "GET", "/" + repository + "/index/", "", "", http.StatusOK, `[{"name":"` + id + `","size":200000}]` + "\n"},
		{"remove it", "DELETE", file, "", "", http.StatusForbidden, ""},
		{"add a key", "POST", "/" + repository + "/keys/" + id, "", content, http.StatusForbidden, ""},
		{"a huge header", "GET", file, strings.Repeat("x", 5000), "", http.StatusBadGateway, ""},
		{"another repository", "GET", "/cluster/config", "", "", http.StatusForbidden, ""},
	}
	c.runJob(t, newDirectory(t), func(jobID string) {
		for _, s := range steps {
			code, answer, err := c.request(jobID, s.method, s.path, s.byteRange, s.body)
			if err != nil || code != s.status || s.answer != "" && answer != s.answer {
				t.Errorf("%s: got %d %.100q, %v; want %d %.100q", s.name, code, answer, err, s.status, s.answer)
			}
		}
	})
}

func TestOnlyTheRunningJobHasAccess(t *testing.T) {
	c := newCluster(t)
	check := func(name, id string, caller *api.User, want int) {
		c.caller.Store(caller)
		if code, answer, err := c.request(id, "GET", "/"+repository+"/index/", "", ""); code != want {
			t.Errorf("%s: got %d %q, %v; want %d", name, code, answer, err, want)
		}
	}
	ended := make(chan string, 1)
	c.runJob(t, newDirectory(t), func(id string) {
		check("the job's node", id, nodeUser("n1"), http.StatusOK)
		check("another node", id, nodeUser("n3"), http.StatusBadGateway)
		check("a user", id, &api.User{Name: "n1"}, http.StatusBadGateway)
		check("another ID", "guessed", nodeUser("n1"), http.StatusBadGateway)
		ended <- id
	})
	check("after the job", <-ended, nodeUser("n1"), http.StatusBadGateway)
}

func TestRequestsEndWithTheirJob(t *testing.T) {
	cases := []struct {
		name  string
		serve func(w http.ResponseWriter, r *http.Request) error
	}{
		{"the node sends nothing", func(_ http.ResponseWriter, r *http.Request) error {
			_, err := io.ReadAll(r.Body)
			return err
		}},
		{"the node reads nothing", func(w http.ResponseWriter, _ *http.Request) error {
			_, err := w.Write(make([]byte, 32<<20)) // more than gRPC's largest window
			return err
		}},
	}
	for _, tt := range cases {
		t.Run(tt.name, func(t *testing.T) {
			c := newCluster(t)
			began := make(chan struct{})
			ended := make(chan error, 1)
			files := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				close(began)
				ended <- tt.serve(w, r)
			})
			stream, err := c.member.AccessRepository(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			c.runJobWith(t, files, func(id string) {
				err := stream.Send(&internalv1.AccessRepositoryRequest{
					Target:        id,
					Method:        http.MethodGet,
					Path:          "/" + repository + "/config",
					ContentLength: -1,
				})
				if err != nil {
					t.Error(err)
					return
				}
				<-began
			})
			select {
			case err := <-ended:
				if !errors.Is(err, context.Canceled) {
					t.Errorf("the transfer has ended with %v, want %v", err, context.Canceled)
				}
			case <-time.After(time.Minute):
				t.Error("the request is still being served a minute after its job has ended")
			}
		})
	}
}

func TestFaultyDirectoryIsNoticed(t *testing.T) {
	for _, dir := range []string{"broken", "invalid status"} {
		t.Run(dir, func(t *testing.T) {
			c := newCluster(t)
			c.runJob(t, dir, func(id string) {
				code, answer, err := c.request(id, "GET", "/"+repository+"/index/", "", "")
				if err == nil && code != http.StatusBadGateway {
					t.Errorf("got %d %q, want an error or 502", code, answer)
				}
			})
		})
	}
}

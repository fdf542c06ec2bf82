package suites

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/diff"
	"k8s.io/client-go/rest"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testbed"
)

const definitionsPath = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"

// apiServer is the admin's connection to an API server.
type apiServer struct {
	url    string
	client *http.Client
}

// serverPair holds Wherry and Kubernetes' own server of custom resources.
type serverPair struct{ ours, upstream apiServer }

// withUpstream runs apiextensions-apiserver and etcd on the client host. Wherry authenticates its users.
func withUpstream(t *testing.T) serverPair {
	t.Helper()
	const kubeconfig = "kubeconfig=/root/.kube/config"
	program, dir := operatorFile(t, "apiextensions-apiserver"), t.TempDir()
	harness.StartProgram(t, "etcd", "--data-dir="+dir+"/etcd", "--listen-client-urls=http://127.0.0.1:2379",
		"--advertise-client-urls=http://127.0.0.1:2379", "--listen-peer-urls=http://127.0.0.1:2380")
	server := harness.StartProgram(t, program, "--etcd-servers=http://127.0.0.1:2379", "--bind-address=127.0.0.1", "--secure-port=8443",
		"--cert-dir="+dir, "--watch-cache=false", "--enable-priority-and-fairness=false", "--request-timeout=5m",
		"--"+kubeconfig, "--authentication-"+kubeconfig, "--authorization-"+kubeconfig)
	config, err := harness.Shared.RESTConfig(testbed.Client, harness.Members[0])
	if err != nil {
		t.Fatal(err)
	}
	connect := func() apiServer {
		client, err := rest.HTTPClientFor(config)
		if err != nil {
			t.Fatal(err)
		}
		return apiServer{config.Host, client}
	}
	p := serverPair{ours: connect()}
	config.Host, config.Insecure, config.CAData = "https://127.0.0.1:8443", true, nil
	p.upstream = connect()
	server.Prints(t, "Serving securely")
	harness.Eventually(t, func() error { // the server loads the clients' CA after it has begun to serve
		if got := p.upstream.do(t, request{http.MethodGet, definitionsPath, "json", ""}); got.Code != http.StatusOK {
			return fmt.Errorf("the upstream server answers %v", got)
		}
		return nil
	})
	return p
}

// request is an HTTP request. media is the type of the body or, without a body, of the response.
type request struct{ method, path, media, body string }

// response holds the parts of an HTTP response on which both servers must agree.
type response struct {
	Code     int
	Warnings []string
	Body     any
}

// volatile matches the fields that differ between any two servers.
var volatile = regexp.MustCompile(`"(uid|resourceVersion|creationTimestamp|deletionTimestamp)":"[^"]*"`)

func (s apiServer) do(t *testing.T, r request) response {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), harness.Patience)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, r.method, s.url+r.path, strings.NewReader(r.body))
	if err != nil {
		t.Fatal(err)
	}
	if r.body != "" {
		req.Header.Set("Content-Type", "application/"+r.media)
	} else {
		req.Header.Set("Accept", "application/"+r.media)
	}
	resp, err := s.client.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	out := response{Code: resp.StatusCode, Warnings: slices.Sorted(slices.Values(resp.Header.Values("Warning")))}
	out.Body = comparableBody(volatile.ReplaceAll(body, []byte(`"$1":null`)))
	return out
}

// comparableBody decodes a body, and sorts the lists whose order depends on chance or on the clock.
func comparableBody(body []byte) any {
	var status metav1.Status
	if json.Unmarshal(body, &status) == nil && status.Status == metav1.StatusFailure {
		if status.Details == nil || len(status.Details.Causes) == 0 {
			return []string{string(status.Reason), status.Message}
		}
		causes := []string{string(status.Reason)}
		for _, c := range status.Details.Causes {
			causes = append(causes, strings.Replace(fmt.Sprint(c), "value: null", "value: []", 1)) // both are an empty list
		}
		slices.Sort(causes)
		return slices.Compact(causes) // upstream validates the metadata twice
	}
	var obj map[string]any
	if json.Unmarshal(body, &obj) != nil {
		return string(body)
	}
	meta, _ := obj["metadata"].(map[string]any)
	managers, _ := meta["managedFields"].([]any)
	for _, m := range managers {
		delete(m.(map[string]any), "time")
	}
	slices.SortFunc(managers, func(a, b any) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
	return obj
}

// compare sends a request to both servers, which must respond alike. It returns upstream's status code.
func (p serverPair) compare(t *testing.T, r request) int {
	t.Helper()
	got, want := p.ours.do(t, r), p.upstream.do(t, r)
	if fmt.Sprintf("%#v", got) != fmt.Sprintf("%#v", want) {
		t.Errorf("%s %s %.300s (- upstream, + Wherry)\n%.3000s", r.method, r.path, r.body, diff.Diff(want, got))
	}
	return want.Code
}

// await repeats a request until the responses of both servers contain a text.
func (p serverPair) await(t *testing.T, r request, text string) {
	t.Helper()
	for _, s := range []apiServer{p.ours, p.upstream} {
		harness.Eventually(t, func() error {
			if got := fmt.Sprint(s.do(t, r)); !strings.Contains(got, text) {
				return fmt.Errorf("%s%s: no %q in %.1000s", s.url, r.path, text, got)
			}
			return nil
		})
	}
}

// define creates a definition on both servers and waits until it is established.
func (p serverPair) define(t *testing.T, name, manifest string) {
	t.Helper()
	t.Cleanup(func() { harness.CleanUp(t, "", "delete", "crd", name) })
	if code := p.compare(t, request{"POST", definitionsPath, "yaml", manifest}); code != http.StatusCreated {
		t.Fatalf("create %s: status %d", name, code)
	}
	p.await(t, request{"GET", definitionsPath + "/" + name, "json", ""}, "status:True type:Established")
}

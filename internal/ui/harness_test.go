package ui

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/types/known/timestamppb"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/report/remedy"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// fakeCluster is the API and the services Status, History and Routes of a cluster with the objects in testdata.
type fakeCluster struct {
	wherryv1.StatusClient
	wherryv1.HistoryClient
	t       *testing.T
	site    *Site
	pods    fakePods
	objects map[string][]map[string]any
	status  *wherryv1.GetStatusResponse
	// codes has the HTTP status of the resources that fail.
	codes map[string]int
	// truncated is a resource with more objects than a list returns.
	truncated string
	// statusFailures is the number of the next calls of GetStatus that fail.
	statusFailures int
	connections    int
	closed         int
}

func inCluster(t *testing.T, test func(*fakeCluster)) {
	t.Helper()
	faketime.Test(t, func(t *testing.T) {
		c := &fakeCluster{t: t, objects: readObjects(t), status: sampleStatus(), codes: map[string]int{}}
		site, err := New(t.Context(), "", c.connect)
		if err != nil {
			t.Fatal(err)
		}
		c.site = site
		test(c)
	})
}

func readObjects(t *testing.T) map[string][]map[string]any {
	text, err := os.ReadFile("testdata/cluster.yaml")
	if err != nil {
		t.Fatal(err)
	}
	var objects map[string][]map[string]any
	if err := yaml.Unmarshal(text, &objects); err != nil {
		t.Fatal(err)
	}
	for resource, list := range objects {
		for _, object := range list {
			meta := object["metadata"].(map[string]any)
			meta["uid"] = fmt.Sprint(resource, "/", meta["name"])
			meta["creationTimestamp"] = prototime.Text(hourAgo())
			if meta["namespace"] == nil && resource != "nodes" {
				meta["namespace"] = "shop"
			}
		}
	}
	return objects
}

func hourAgo() *timestamppb.Timestamp { return timestamppb.New(time.Now().Add(-time.Hour)) }

func crashLoop() *wherryv1.Problem {
	return &wherryv1.Problem{
		Object:    &wherryv1.Subject{Kind: "Deployment", Namespace: "shop", Name: "web"},
		Severity:  wherryv1.Severity_SEVERITY_CRITICAL,
		Reason:    "CrashLoop",
		StartTime: hourAgo(),
		Cause:     "container <script> keeps ending",
		Advice:    "`wherry logs` says why",
		Remedy:    remedy.Local("wherry logs web-2-b").Proto(),
	}
}

func sampleStatus() *wherryv1.GetStatusResponse {
	silenced := &wherryv1.Problem{
		Object:   &wherryv1.Subject{Kind: "StatefulSet", Namespace: "shop", Name: "db"},
		Severity: wherryv1.Severity_SEVERITY_WARNING,
		Reason:   "NotReady",
		Silenced: true,
	}
	return &wherryv1.GetStatusResponse{
		HasLeader:    true,
		Namespaces:   []string{""},
		Problems:     []*wherryv1.Problem{crashLoop(), silenced},
		ProblemCount: 1,
		Nodes:        &wherryv1.Count{Ready: 2, Total: 3},
		Members: []*wherryv1.MemberState{
			{Name: "n1", Address: "10.0.0.1:7443", Leader: true, Reachable: true},
			{Name: "c2", Address: "[fd00::2]:7443", Reachable: true},
			{Name: "c3", Address: "10.0.0.3:7443"},
		},
	}
}

// get requests a path below the site's root, and returns the body with "/" in place of the root.
func (c *fakeCluster) get(path string) (code int, body string) {
	w := httptest.NewRecorder()
	c.site.ServeHTTP(w, httptest.NewRequest(http.MethodGet, "http://localhost"+c.site.Root+path, nil))
	return w.Code, strings.ReplaceAll(w.Body.String(), c.site.Root, "/")
}

func (c *fakeCluster) connect() (*Clients, error) {
	c.connections++
	kube, err := kubernetes.NewForConfigAndClient(&rest.Config{Host: "http://api", QPS: -1}, &http.Client{Transport: c})
	return &Clients{Kube: kube, Status: c, Pods: &c.pods, Routes: c, History: c, Closer: c}, err
}

func (c *fakeCluster) Close() error {
	c.closed++
	return nil
}

func (c *fakeCluster) GetStatus(
	context.Context, *wherryv1.GetStatusRequest, ...grpc.CallOption,
) (*wherryv1.GetStatusResponse, error) {
	if c.statusFailures > 0 {
		c.statusFailures--
		return nil, errors.New("the member is down")
	}
	return c.status, nil
}

func (c *fakeCluster) ExplainObject(
	_ context.Context, r *wherryv1.ExplainObjectRequest, _ ...grpc.CallOption,
) (*wherryv1.ExplainObjectResponse, error) {
	resp := &wherryv1.ExplainObjectResponse{}
	if r.GetResource() == "deployments.apps" && r.GetName() == "web" {
		resp.Chains = []*wherryv1.Chain{{Steps: []*wherryv1.Problem{crashLoop()}}}
	}
	return resp, nil
}

func (c *fakeCluster) GetUsage(
	_ context.Context, r *wherryv1.GetUsageRequest, _ ...grpc.CallOption,
) (*wherryv1.GetUsageResponse, error) {
	resp := &wherryv1.GetUsageResponse{
		Claims: []*wherryv1.ClaimUsage{{Namespace: "shop", Name: "data", UsedBytes: 512 << 20, Percent: 50}},
	}
	if r.GetSubject() == nil || r.GetSubject().GetName() == "web" {
		resp.Histories = []*wherryv1.UsageHistory{{Name: "n1", Cores: []float32{1, 0.5}, MemoryBytes: []float32{1 << 30}}}
	}
	return resp, nil
}

func (c *fakeCluster) ListRoutes(
	context.Context, *wherryv1.ListRoutesRequest, ...grpc.CallOption,
) (*wherryv1.ListRoutesResponse, error) {
	text, err := os.ReadFile("testdata/routes.txtpb")
	if err != nil {
		return nil, err
	}
	resp := &wherryv1.ListRoutesResponse{}
	return resp, prototext.Unmarshal(text, resp)
}

func (c *fakeCluster) ListRestorePoints(
	_ context.Context, r *wherryv1.ListRestorePointsRequest, _ ...grpc.CallOption,
) (*wherryv1.ListRestorePointsResponse, error) {
	switch r.GetNamespace() {
	case "foreign":
		return nil, apierr.Forbidden("pods", "", errors.New("no"))
	case "failing":
		return nil, errors.New("the member is down")
	}
	resp := &wherryv1.ListRestorePointsResponse{}
	return resp, prototext.Unmarshal([]byte(`
		points {id: "5d0c8e1f" reason: RESTORE_POINT_REASON_SCHEDULED create_time {seconds: 946652400}
			copies {claim: "data" images: "web:1"} copies {directory: "n1:/srv/<script>"}}
		unavailable_places {message: "node n2 does not list its data: <script>"}
		omitted_paths {path: "/mnt/<script>"}`), resp)
}

// RoundTrip answers the requests for lists and logs.
func (c *fakeCluster) RoundTrip(r *http.Request) (*http.Response, error) {
	w := httptest.NewRecorder()
	switch resource := path.Base(r.URL.Path); {
	case c.codes[resource] != 0:
		w.WriteHeader(c.codes[resource])
	case resource == "log":
		fmt.Fprintf(w, "<script> %s?%s", r.URL.Path, r.URL.RawQuery)
	default:
		list := map[string]any{"items": c.selected(resource, r.URL)}
		if resource == c.truncated {
			list["metadata"] = map[string]any{"continue": "more"}
		}
		w.Header().Set("Content-Type", "application/json")
		if err := json.NewEncoder(w).Encode(list); err != nil {
			return nil, err
		}
	}
	return w.Result(), nil
}

// selected returns the objects that match the namespace and the selectors of a request.
func (c *fakeCluster) selected(resource string, u *url.URL) []map[string]any {
	byLabels, err := labels.Parse(u.Query().Get("labelSelector"))
	if err != nil {
		c.t.Fatal(err)
	}
	byFields := fields.ParseSelectorOrDie(u.Query().Get("fieldSelector"))
	var matches []map[string]any
	for _, object := range c.objects[resource] {
		o := unstructured.Unstructured{Object: object}
		node, _, _ := unstructured.NestedString(object, "spec", "nodeName")
		values := fields.Set{"metadata.name": o.GetName(), "spec.nodeName": node}
		elsewhere := strings.Contains(u.Path, "/namespaces/") && path.Base(path.Dir(u.Path)) != o.GetNamespace()
		if !elsewhere && byLabels.Matches(labels.Set(o.GetLabels())) && byFields.Matches(values) {
			matches = append(matches, object)
		}
	}
	return matches
}

package kubeapi_test

import (
	"encoding/base64"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"net/http"
	"net/http/httptest"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
)

const routes = `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: routes.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {plural: routes, kind: Route}
  conversion: {strategy: Webhook, webhook: {conversionReviewVersions: [v1], clientConfig: {url: %s, caBundle: %s}}}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {
      host: {type: string}, size: {type: integer}}}}}
  - {name: v2, served: true, storage: false, selectableFields: [{jsonPath: .name}], schema: {openAPIV3Schema: {type: object, properties: {
      name: {type: string}, port: {type: string},
      spec: {type: object, properties: {size: {type: integer}}}}}},
      subresources: {scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size}}}
`

// converter converts routes between v1, whose host is name:port, and v2.
type converter struct {
	calls atomic.Int32
	fail  atomic.Bool
	// empty is set if the webhook receives an object without a host, which must not happen.
	empty atomic.Bool
	hang  atomic.Bool
	// meanwhile, if set, runs during the next call.
	meanwhile atomic.Pointer[func()]
}

// ServeHTTP implements http.Handler.
func (c *converter) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	c.calls.Add(1)
	review := &apiextensionsv1.ConversionReview{}
	if err := json.NewDecoder(r.Body).Decode(review); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if run := c.meanwhile.Swap(nil); run != nil {
		(*run)()
	}
	if c.hang.Load() {
		<-r.Context().Done()
		panic(http.ErrAbortHandler) // a return would send an empty response, which the client may still read
	}
	out := &apiextensionsv1.ConversionResponse{UID: review.Request.UID, Result: metav1.Status{Status: metav1.StatusSuccess}}
	if c.fail.Load() {
		out.Result = metav1.Status{Status: metav1.StatusFailure, Message: "no route"}
	}
	for _, raw := range review.Request.Objects {
		var obj map[string]any
		if err := json.Unmarshal(raw.Raw, &obj); err != nil {
			out.Result = metav1.Status{Status: metav1.StatusFailure, Message: err.Error()}
			break
		}
		obj["apiVersion"] = review.Request.DesiredAPIVersion
		if obj["apiVersion"] == "example.com/v2" {
			host, ok := obj["host"].(string)
			if !ok {
				c.empty.Store(true)
			}
			obj["name"], obj["port"], _ = strings.Cut(host, ":")
			if size := obj["size"]; size != nil {
				obj["spec"] = map[string]any{"size": size}
			}
		} else {
			obj["host"] = fmt.Sprint(obj["name"], ":", obj["port"])
			spec, _ := obj["spec"].(map[string]any)
			obj["size"] = spec["size"]
		}
		b, err := json.Marshal(obj)
		if err != nil {
			out.Result = metav1.Status{Status: metav1.StatusFailure, Message: err.Error()}
		}
		out.ConvertedObjects = append(out.ConvertedObjects, runtime.RawExtension{Raw: b})
	}
	review.Request, review.Response = nil, out
	_ = json.NewEncoder(w).Encode(review) // the client reports it
}

const (
	routesDefinition = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/routes.example.com"
	pathV1           = "/apis/example.com/v1/routes"
	pathV2           = "/apis/example.com/v2/routes"
	merge            = "Content-Type: application/merge-patch+json"
)

// expect sends a request and checks the status code and a part of the response.
func (c *cluster) expect(t *testing.T, code int, want, method, path, body string, headers ...string) {
	t.Helper()
	if a := c.do(t, method, path, body, headers...); a.StatusCode != code || !strings.Contains(a.text, want) {
		t.Errorf("%s %s: %d %s, want %d and %s", method, path, a.StatusCode, a.text, code, want)
	}
}

// defineRoutes defines routes with the storage version v1, and returns their conversion webhook.
func (c *cluster) defineRoutes(t *testing.T) *converter {
	t.Helper()
	hook := &converter{}
	server := httptest.NewTLSServer(hook)
	t.Cleanup(server.Close)
	ca := base64.StdEncoding.EncodeToString(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	c.establishRoutes(t, fmt.Sprintf(routes, server.URL, ca))
	return hook
}

// establishRoutes creates a definition of routes and accepts its names.
func (c *cluster) establishRoutes(t *testing.T, definition string) {
	t.Helper()
	c.expect(t, 201, "", "POST", path.Dir(routesDefinition), definition, "Content-Type: application/yaml")
	c.expect(t, 200, "", "PATCH", routesDefinition+"/status", `{"status":{
		"acceptedNames":{"plural":"routes","singular":"route","kind":"Route","listKind":"RouteList"},
		"conditions":[{"type":"Established","status":"True","reason":"Test","message":"test"}]}}`, merge)
}

// storeRoutesAsV2 changes the storage version of routes, and waits until the change is in effect.
func (c *cluster) storeRoutesAsV2(t *testing.T) {
	t.Helper()
	c.expect(t, 200, `"storedVersions":["v1","v2"]`, "PATCH", routesDefinition,
		`[{"op":"replace","path":"/spec/versions/0/storage","value":false},{"op":"replace","path":"/spec/versions/1/storage","value":true}]`,
		"Content-Type: application/json-patch+json")
	c.expect(t, 200, "", "GET", "/apis", "")
}

// TestStorageVersionChangesDuringRequest checks that a request keeps its version if the storage version changes before
// the response is written.
func TestStorageVersionChangesDuringRequest(t *testing.T) {
	c := start(t, options{})
	hook := c.defineRoutes(t)
	c.expect(t, 201, "", "POST", pathV1, `{"metadata":{"name":"r"},"host":"a:1"}`)
	change := func() { c.storeRoutesAsV2(t) }
	hook.meanwhile.Store(&change)
	c.expect(t, 200, `"name":"a","port":"2"`, "PATCH", pathV2+"/r", `{"port":"2"}`, merge)
	c.expect(t, 200, `"host":"a:2"`, "GET", pathV1+"/r", "")
}

// TestStorageVersionChangesDuringWatch checks that a watch keeps its version. An operator's upgrade changes the storage
// version while informers watch.
func TestStorageVersionChangesDuringWatch(t *testing.T) {
	c := start(t, options{})
	c.defineRoutes(t)
	client := dynamic.NewForConfigOrDie(c.config(t))
	wanted := map[string][]string{"v1": {"host", "a:1"}, "v2": {"port", "1"}}
	watches := map[string]watch.Interface{}
	for version := range wanted {
		resource := schema.GroupVersionResource{Group: "example.com", Version: version, Resource: "routes"}
		w, err := client.Resource(resource).Watch(t.Context(), metav1.ListOptions{})
		if err != nil {
			t.Fatal(err)
		}
		defer w.Stop()
		watches[version] = w
	}
	c.storeRoutesAsV2(t)
	c.expect(t, 201, "", "POST", pathV2, `{"metadata":{"name":"r"},"name":"a","port":"1"}`)
	for version, want := range wanted {
		var event watch.Event
		select {
		case event = <-watches[version].ResultChan():
		case <-time.After(time.Minute):
		}
		route, ok := event.Object.(*unstructured.Unstructured)
		if !ok || route.GetAPIVersion() != "example.com/"+version || route.Object[want[0]] != want[1] {
			t.Errorf("watch of %s: got %v, want that version with %s %q", version, event, want[0], want[1])
		}
	}
}

// TestConversionWebhook writes and reads objects in two versions, also after the
// storage version has changed.
func TestConversionWebhook(t *testing.T) {
	c := start(t, options{})
	hook := c.defineRoutes(t)
	do := func(code int, want, method, path, body string, headers ...string) {
		t.Helper()
		c.expect(t, code, want, method, path, body, headers...)
	}
	do(201, `"name":"a","port":"1"`, "POST", pathV2, `{"metadata":{"name":"r1"},"name":"a","port":"1"}`)
	do(201, `"host":"b:2"`, "POST", pathV1, `{"metadata":{"name":"r2"},"host":"b:2"}`)
	do(200, `"host":"a:1"`, "GET", pathV1+"/r1", "")
	before := hook.calls.Load()
	do(200, `"name":"b","port":"2"`, "GET", pathV2, "")
	if n := hook.calls.Load() - before; n != 1 {
		t.Errorf("%d calls for a list, want 1", n)
	}
	for i := range 3 {
		do(201, "", "POST", pathV1, fmt.Sprintf(`{"metadata":{"name":"other%d"},"host":"c:%[1]d"}`, i))
	}
	before = hook.calls.Load()
	do(200, `"name":"b","port":"2"}]`, "GET", pathV2+"?fieldSelector=name%3Db", "")
	if n := hook.calls.Load() - before; n != 2 { // once for the managed fields, once for the result
		t.Errorf("%d calls for a list by field, want 2", n)
	}
	do(200, `"port":"3"`, "PATCH", pathV2+"/r1", `{"port":"3"}`, merge)
	do(200, `"port":"4"`, "PATCH", pathV2+"/r1?fieldManager=m&force=true", "{apiVersion: example.com/v2, kind: Route, port: '4'}",
		"Content-Type: application/apply-patch+yaml")
	// Only v2 can be scaled.
	do(500, `the spec replicas field \".spec.size\" does not exist`, "GET", pathV2+"/r1/scale", "")
	do(400, "spec.replicas must be set", "PATCH", pathV2+"/r1/scale", `{}`, merge)
	do(200, `"spec":{"replicas":3}`, "PATCH", pathV2+"/r1/scale", `{"spec":{"replicas":3}}`, merge)
	do(200, `"spec":{"replicas":4}`, "PATCH", pathV2+"/r1/scale?fieldManager=s&force=true",
		"{apiVersion: autoscaling/v1, kind: Scale, spec: {replicas: 4}}", "Content-Type: application/apply-patch+yaml")
	do(200, `"spec":{"replicas":4}`, "GET", pathV2+"/r1/scale", "")
	do(404, "", "GET", pathV1+"/r1/scale", "")
	do(200, `"size":4`, "GET", pathV1+"/r1", "")
	c.storeRoutesAsV2(t)
	do(200, `"name":"a","port":"4"`, "GET", pathV2+"/r1", "")
	do(200, `"host":"b:2"`, "GET", pathV1+"/r2", "")
	if hook.empty.Load() {
		t.Error("an object without content was converted")
	}
	hook.hang.Store(true)
	for _, path := range []string{pathV1 + "/r1?", pathV1 + "?fieldSelector=metadata.name%3Dr1&"} {
		began := time.Now()
		do(504, "", "GET", path+"timeout=100ms", "")
		if took := time.Since(began); took > 25*time.Second { // a conversion may take 30 s
			t.Errorf("%s took %v", path, took)
		}
	}
	hook.hang.Store(false)
	hook.fail.Store(true)
	do(500, "conversion webhook for routes.example.com failed: no route", "POST", pathV1, `{"metadata":{"name":"r3"},"host":"c:3"}`)
}

// TestStatusRulesFollowTheRequestVersion writes a custom resource whose storage version has no /status through a version
// that has it. A user who may write only /status must not change the spec.
func TestStatusRulesFollowTheRequestVersion(t *testing.T) {
	c := start(t, options{})
	c.establishRoutes(t, `
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: routes.example.com}
spec:
  group: example.com
  scope: Cluster
  names: {plural: routes, kind: Route}
  versions:
  - {name: v1, served: true, storage: true, schema: &any {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}}
  - {name: v2, served: true, storage: false, schema: *any, subresources: {status: {}}}
`)
	c.expect(t, 201, `"spec":1}`, "POST", pathV2, `{"metadata":{"name":"r"},"spec":1,"status":1}`)
	c.expect(t, 200, `"spec":1,"status":2}`, "PATCH", pathV2+"/r/status", `{"spec":2,"status":2}`, merge)
	c.expect(t, 200, `"generation":1,`, "GET", pathV2+"/r", "")
	c.expect(t, 200, `"spec":3,"status":2}`, "PATCH", pathV2+"/r", `{"spec":3,"status":3}`, merge)
	c.expect(t, 200, `"spec":4,"status":4}`, "PATCH", pathV1+"/r", `{"spec":4,"status":4}`, merge)
}

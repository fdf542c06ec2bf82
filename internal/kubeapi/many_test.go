package kubeapi_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

// define creates the definition of widgets and serves them.
func (c *cluster) define(t *testing.T) {
	t.Helper()
	const definitions = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"
	if a := c.do(t, "POST", definitions, widgets, "Content-Type: application/yaml"); a.StatusCode != http.StatusCreated {
		t.Fatalf("%d %s", a.StatusCode, a.text)
	}
	a := c.do(t, "PATCH", definitions+"/widgets.example.com/status", accepted, "Content-Type: application/merge-patch+json")
	if a.StatusCode != http.StatusOK {
		t.Fatal(a.text)
	}
	if err := c.kinds.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
}

// TestManyCustomResources lists objects in pages, in a version other than the storage version.
func TestManyCustomResources(t *testing.T) {
	c := start(t, options{})
	c.define(t)
	const n = 10000
	admin := c.api.As(testcluster.Admin)
	for i := range n {
		_, err := admin.Create(t.Context(), &api.Dynamic{
			TypeMeta:   metav1.TypeMeta{APIVersion: "example.com/v1", Kind: "Widget"},
			ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: fmt.Sprintf("w%05d", i)},
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	next, seen := "", 0
	for {
		a := c.do(t, "GET", "/apis/example.com/v1beta1/namespaces/demo/widgets?limit=500&continue="+next, "")
		var page struct {
			Metadata metav1.ListMeta
			Items    []struct{ Metadata metav1.ObjectMeta }
		}
		if err := json.Unmarshal([]byte(a.text), &page); err != nil || a.StatusCode != http.StatusOK {
			t.Fatalf("%d %v %.500s", a.StatusCode, err, a.text)
		}
		for _, item := range page.Items {
			if want := fmt.Sprintf("w%05d", seen); item.Metadata.Name != want {
				t.Fatalf("%s is after %d others, want %s", item.Metadata.Name, seen, want)
			}
			seen++
		}
		next = page.Metadata.Continue
		if next == "" {
			break
		}
		if left := page.Metadata.RemainingItemCount; left == nil || *left != int64(n-seen) {
			t.Errorf("%v items remain after %d", left, seen)
		}
	}
	if seen != n {
		t.Errorf("%d objects, want %d", seen, n)
	}
}

// TestLargeCustomResources checks that an object may have as many bytes as with etcd.
func TestLargeCustomResources(t *testing.T) {
	c := start(t, options{})
	c.define(t)
	const path = "/apis/example.com/v1/namespaces/demo/widgets"
	object := func(name string, size int) string {
		part := strings.Repeat("x", size/9)
		var parts []string
		for i := range 9 {
			parts = append(parts, fmt.Sprintf(`{"name":"%d","color":"%s"}`, i, part))
		}
		return `{"metadata":{"name":"` + name + `"},"spec":{"parts":[` + strings.Join(parts, ",") + `]}}`
	}
	if a := c.do(t, "POST", path, object("large", 1400<<10)); a.StatusCode != http.StatusCreated {
		t.Errorf("1.4 MB: %d %.300s", a.StatusCode, a.text)
	}
	a := c.do(t, "PATCH", path+"/large", `{"spec":{"size":3}}`, "Content-Type: application/merge-patch+json")
	if a.StatusCode != http.StatusOK || len(a.text) < 1400<<10 {
		t.Errorf("patch: %d %.300s", a.StatusCode, a.text)
	}
	if a := c.do(t, "POST", path, object("larger", 1600<<10)); a.StatusCode != http.StatusRequestEntityTooLarge {
		t.Errorf("1.6 MB: %d %.300s", a.StatusCode, a.text)
	}
}

// TestWarningsAboutCustomResources checks the warnings about a deprecated version, and about a rule that an
// unchanged value fails.
func TestWarningsAboutCustomResources(t *testing.T) {
	c := start(t, options{})
	c.define(t)
	const path = "/apis/example.com/v1/namespaces/demo/widgets"
	check := func(a answer, code int, warning string) {
		t.Helper()
		if got := strings.Join(a.Header.Values("Warning"), "\n"); a.StatusCode != code || got != warning {
			t.Errorf("got %d with %s, want %d with %s: %.300s", a.StatusCode, got, code, warning, a.text)
		}
	}
	check(c.do(t, "POST", strings.Replace(path, "v1", "v1beta1", 1), `{metadata: {name: a}, spec: {size: 9}}`,
		"Content-Type: application/yaml"),
		http.StatusCreated, `299 - "example.com/v1beta1 Widget is deprecated; use example.com/v1 Widget"`)
	const definition = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/widgets.example.com"
	rule := func(list string) string {
		const op = `{"op": "replace", "path": "/spec/versions/%d/schema/openAPIV3Schema/properties/spec/x-kubernetes-validations",
			"value": [%s{"rule": "self.size < 5", "message": "too big"}]}`
		return fmt.Sprintf("["+op+","+op+","+op+"]", 0, list, 1, list, 2, list)
	}
	a := c.do(t, "PATCH", definition, rule(strings.Repeat(`{"rule": "true"},`, 2000)), "Content-Type: application/json-patch+json")
	if !strings.Contains(a.text, "must have at most 2000 items") {
		t.Errorf("a definition with too many rules: %d %.300s", a.StatusCode, a.text)
	}
	check(c.do(t, "PATCH", definition, rule(""), "Content-Type: application/json-patch+json"), http.StatusOK, "")
	if err := c.kinds.Sync(t.Context()); err != nil {
		t.Fatal(err)
	}
	check(c.do(t, "PATCH", path+"/a", `{"metadata": {"labels": {"a": "b"}}}`, merge), http.StatusOK, `299 - "spec: Invalid value: too big"`)
	check(c.do(t, "PATCH", path+"/a", `{"spec": {"size": 8}}`, merge), http.StatusUnprocessableEntity, "")
}

// TestQuotaOfCustomResources checks a quota that is older than the definition, and a quota that is newer than its
// objects.
func TestQuotaOfCustomResources(t *testing.T) {
	c := start(t, options{})
	const quotas, objects = "/api/v1/namespaces/demo/resourcequotas", "/apis/example.com/v1/namespaces/demo/widgets"
	request := func(method, path, body, want string) {
		t.Helper()
		if a := c.do(t, method, path, body, "Content-Type: application/yaml"); !strings.Contains(a.text, want) {
			t.Errorf("%s %s %s: no %q in %d %s", method, path, body, want, a.StatusCode, a.text)
		}
	}
	quota := func(name string, limit, used int) {
		t.Helper()
		request("POST", quotas, fmt.Sprintf(`{metadata: {name: %s}, spec: {hard: {count/widgets.example.com: %d}}}`, name, limit),
			fmt.Sprintf(`"used":{"count/widgets.example.com":"%d"}`, used))
	}
	quota("older", 1, 0)
	c.define(t)
	const created = `"kind":"Widget"`
	request("POST", objects, `metadata: {name: a}`, created)
	request("POST", strings.Replace(objects, "v1", "v1beta1", 1), `metadata: {name: b}`,
		"exceeded quota: older, requested: count/widgets.example.com=1, used: count/widgets.example.com=1")
	quota("newer", 5, 1)
	request("DELETE", objects+"/a", "", "Success")
	request("POST", objects, `metadata: {name: b}`, created)
}

package kubeapi_test

import (
	"fmt"
	"net/url"
	"runtime"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
)

// allocatedMiB returns the memory that the process allocates while f runs.
func allocatedMiB(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return (after.TotalAlloc - before.TotalAlloc) >> 20
}

// numbered returns n entries, separated by commas. format takes the number of an entry.
func numbered(n int, format string) string {
	var entries []string
	for i := range n {
		entries = append(entries, fmt.Sprintf(format, i))
	}
	return strings.Join(entries, ",")
}

// A selector is parsed before its request is authorized, and a watch takes no slot.
func TestInvalidValuesDoNotMultiplyASelector(t *testing.T) {
	c := start(t, options{})
	key := strings.Repeat("k", 253) + "/k"
	for _, value := range []string{"-%x", "\u0085%x"} { // U+0085 is white space for Go, but not in a selector
		path := maps + "?watch=true&labelSelector=" + url.QueryEscape(key+" in (") + numbered(2500, value) + ")"
		var a answer
		mib := allocatedMiB(func() { a = c.doAs(t, c.http(t), "GET", path, "") })
		if a.StatusCode != 403 || mib > 100 {
			t.Errorf("%q: an anonymous request of %d bytes gets %d and allocates %d MiB, want 403 and at most 100",
				value, len(path), a.StatusCode, mib)
		}
	}
	if a := c.do(t, "GET", maps+"?labelSelector=a+in+("+numbered(100, "v%d")+",),example.com/b", ""); a.StatusCode != 200 {
		t.Errorf("a selector with many valid values gets %d %s, want 200", a.StatusCode, a.text)
	}
	const format = `{"metadata":{"name":"a"},"spec":{"selector":{"matchExpressions":[{"key":%q,"operator":"In","values":[%s]}]}}}`
	deployment := fmt.Sprintf(format, strings.Repeat("k", 200<<10), numbered(2000, `"-%d"`))
	c.refusesCheaply(t, "/apis/apps/v1/namespaces/demo/deployments", deployment)
}

// refusesCheaply checks that creating an invalid object takes little memory.
func (c *cluster) refusesCheaply(t *testing.T, path, body string) {
	t.Helper()
	var a answer
	mib := allocatedMiB(func() { a = c.do(t, "POST", path, body) })
	if a.StatusCode != 422 || mib > 500 {
		t.Errorf("%s: %d bytes get %d %.100s and allocate %d MiB, want 422 and at most 500 MiB", path, len(body), a.StatusCode, a.text, mib)
	}
}

// Validation writes the text of every error, also of those that the response omits.
func TestErrorsDoNotRepeatALongName(t *testing.T) {
	c := start(t, options{})
	const pods = "/api/v1/namespaces/demo/pods"
	const pod = `{"metadata":{"name":%q},"spec":{"serviceAccountName":"default","containers":[{"name":"a","image":"a"}],"volumes":[%s]}}`
	const bundle = `{"name":"a","projected":{"sources":[{"clusterTrustBundle":{"path":"a","signerName":%q}}]}}`
	c.do(t, "POST", "/api/v1/namespaces/demo/serviceaccounts", `{"metadata":{"name":"default"}}`)
	long := strings.Repeat("x", 200<<10)
	owners := fmt.Sprintf(`{"name":%q,"controller":true},%s`, long, numbered(2000, `{"uid":"%d","controller":true}`))
	c.refusesCheaply(t, maps, `{"metadata":{"name":"a","ownerReferences":[`+owners+`]}}`)
	c.refusesCheaply(t, pods, fmt.Sprintf(pod, long, numbered(490, `{"name":"v%d","ephemeral":{}}`)))
	c.refusesCheaply(t, pods, fmt.Sprintf(pod, "a", fmt.Sprintf(bundle, strings.Repeat(".", 1<<20)+"/a")))
}

// repeated returns n copies of an entry, separated by commas.
func repeated(n int, entry string) string { return strings.Repeat(entry+",", n-1) + entry }

// Each error has the whole path of its field, and JSON needs six bytes for a "<".
func TestPathsDoNotMultiplyAResponse(t *testing.T) {
	c := start(t, options{})
	c.define(t)
	c.do(t, "POST", maps, `{"metadata":{"name":"a"}}`)
	key := strings.Repeat("<", 20_000)
	const apply = "Content-Type: application/apply-patch+yaml"
	const pod = `{"apiVersion":"v1","kind":"Pod","spec":{"containers":[{"name":%q,"args":[%s]}]}}`
	const widget = `{"apiVersion":"example.com/v1","kind":"Widget","metadata":{"ownerReferences":[%s]}}`
	for _, tt := range []struct{ name, path, body, header, want string }{
		{"wrong types", "/api/v1/namespaces/demo/pods/a?fieldManager=a", fmt.Sprintf(pod, key, repeated(200, "0")), apply,
			"expected string"},
		{"a custom resource", "/apis/example.com/v1/namespaces/demo/widgets/a?fieldManager=a",
			fmt.Sprintf(widget, fmt.Sprintf(`{"uid":%q,"apiVersion":0,"kind":0,"name":0}`, strings.Repeat(key, 30))), apply,
			"expected string"},
		{"duplicate fields", maps + "/a?fieldValidation=Strict", fmt.Sprintf(`{%q:{%s}}`, key, numbered(100, `"%[1]d":0,"%[1]d":0`)),
			"Content-Type: application/merge-patch+json", "duplicate field"},
	} {
		if a := c.do(t, "PATCH", tt.path, tt.body, tt.header); len(a.text) > 8<<20 || !strings.Contains(a.text, tt.want) {
			t.Errorf("%s: the response has %d bytes: %.200s; want %q in at most 8 MiB", tt.name, len(a.text), a.text, tt.want)
		}
	}
}

// An empty item takes two or three bytes of a body, and more than a kilobyte as a struct or as errors.
func TestItemsDoNotMultiplyARequest(t *testing.T) {
	c := start(t, options{})
	c.define(t)
	const n = 200_000
	const core = "/api/v1/namespaces/demo/"
	const annotated = `{"metadata":{"name":"a","annotations":{%q:%q}}}`
	const json = "application/json"
	c.do(t, "POST", core+"serviceaccounts", `{"metadata":{"name":"default"}}`)
	c.do(t, "POST", core+"services", `{"metadata":{"name":"a"},"spec":{"clusterIP":"None"}}`)
	empty := "[" + repeated(n, "{}") + "]"
	finalizers := `{"metadata":{"name":"a","finalizers":[` + repeated(n, `""`) + `]}}`
	pod, err := (&corev1.Pod{Spec: corev1.PodSpec{Tolerations: make([]corev1.Toleration, n)}}).Marshal()
	if err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct{ name, method, path, body, media, want string }{
		{"finalizers", "POST", maps, finalizers, json, "items in all"},
		{"containers", "POST", core + "pods?fieldValidation=Ignore", `{"spec":{"containers":` + empty + `}}`, json, "items in all"},
		{"protobuf", "POST", core + "pods", string(api.WrapProtobuf(corev1.SchemeGroupVersion.WithKind("Pod"), pod)), api.MediaProtobuf,
			"items in all"},
		{"a strategic patch", "PATCH", core + "services/a", `{"status":{"loadBalancer":{"ingress":` + empty + `}}}`,
			"application/strategic-merge-patch+json", "items in all"},
		{"a custom resource", "POST", "/apis/example.com/v1/namespaces/demo/widgets", finalizers, json, "the limit is 5000"},
		{"tolerations", "POST", core + "pods", fmt.Sprintf(annotated, corev1.TolerationsAnnotationKey, empty), json, "items in all"},
		{"source ranges", "POST", core + "services",
			fmt.Sprintf(annotated, corev1.AnnotationLoadBalancerSourceRangesKey, strings.Repeat(",", n)), json, "Too many"},
		{"metrics", "POST", "/apis/autoscaling/v1/namespaces/demo/horizontalpodautoscalers",
			fmt.Sprintf(annotated, "autoscaling.alpha.kubernetes.io/metrics", empty), json, "annotations: Too long"},
	} {
		var a answer
		mib := allocatedMiB(func() { a = c.do(t, tt.method, tt.path, tt.body, "Content-Type: "+tt.media) })
		if !strings.Contains(a.text, tt.want) || mib > 200 {
			t.Errorf("%s: gets %d %.300s and allocates %d MiB, want %q and at most 200 MiB", tt.name, a.StatusCode, a.text, mib, tt.want)
		}
	}
}

// The strict decoder builds the path of every duplicate field.
func TestKeysDoNotMultiplyDuplicateFields(t *testing.T) {
	c := start(t, options{})
	c.define(t)
	c.do(t, "POST", maps, `{"metadata":{"name":"a"}}`)
	const widgets = "/apis/example.com/v1/namespaces/demo/widgets"
	body := fmt.Sprintf(`{%q:{%s}}`, strings.Repeat("x", 50<<10), repeated(10_000, `"":0`))
	for _, tt := range []struct{ method, path, media string }{
		{"PATCH", maps + "/a", "application/merge-patch+json"},
		{"PATCH", maps + "/a", "application/strategic-merge-patch+json"},
		{"POST", widgets, "application/json"},
		{"POST", widgets + "?fieldValidation=Ignore", "application/json"},
	} {
		if mib := allocatedMiB(func() { c.do(t, tt.method, tt.path, body, "Content-Type: "+tt.media) }); mib > 100 {
			t.Errorf("%s as %s: %d bytes allocate %d MiB, want at most 100", tt.path, tt.media, len(body), mib)
		}
	}
}

// The error about an immutable spec includes a diff, which takes quadratic or cubic time.
func TestLargeSpecsAreNotCompared(t *testing.T) {
	c := start(t, options{})
	const claims = "/api/v1/namespaces/demo/persistentvolumeclaims"
	const claim = `{"metadata":{"name":"c%d"},"spec":{"accessModes":["ReadWriteOnce"],` +
		`"resources":{"requests":{"storage":"1"},"limits":{%s}}}}`
	for pairs, want := range map[int]string{10: "@@", 1500: "too large to show"} {
		c.do(t, "POST", claims, fmt.Sprintf(claim, pairs, numbered(pairs, `"%[1]da":"1","%[1]db":"1"`)))
		changed := fmt.Sprintf(claim, pairs, numbered(pairs, `"%[1]da":"1","%[1]db":"2"`))
		var a answer
		mib := allocatedMiB(func() { a = c.do(t, "PUT", fmt.Sprintf("%s/c%d", claims, pairs), changed) })
		if !strings.Contains(a.text, want) || mib > 100 {
			t.Errorf("%d pairs of limits get %.300s and allocate %d MiB, want %q and at most 100 MiB", pairs, a.text, mib, want)
		}
	}
}

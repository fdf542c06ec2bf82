package kubeapi_test

import (
	"fmt"
	"net/url"
	"runtime"
	"strings"
	"testing"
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

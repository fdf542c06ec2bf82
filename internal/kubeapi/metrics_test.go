package kubeapi_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/testkit"
)

func TestRequestsHaveKubernetesLabels(t *testing.T) {
	c := start(t, options{})
	const maps = "/api/v1/namespaces/demo/configmaps"
	const body = `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"a"}}`
	c.do(t, "POST", maps+"?dryRun=All", body)
	c.do(t, "PATCH", maps+"/a?fieldManager=test", body, "Content-Type: application/apply-patch+yaml")
	c.do(t, "GET", maps+"/missing", "")
	c.do(t, "GET", maps, "")
	c.do(t, "GET", "/api/v1/configmaps", "")
	c.do(t, "DELETE", maps, "")
	c.do(t, "HOSTILE", "/hostile", "")
	c.do(t, "GET", "/apis/hostile/hostile/hostile", "")
	c.do(t, "GET", maps+"/a/hostile", "")
	c.doAs(t, c.http(t), "GET", "/api/v1/limitranges", "")
	testkit.Eventually(t, time.Minute, func() error { // a request is counted after its response
		m := testkit.Metrics(c.do(t, "GET", "/metrics", "").text)
		for _, selector := range []string{
			"apiserver_request_total resource=configmaps verb=POST scope=resource dry_run=All",
			"apiserver_request_total resource=configmaps verb=APPLY",
			"apiserver_request_total resource=configmaps verb=GET scope=resource subresource= code=404 version=v1 component=apiserver",
			"apiserver_request_total resource=configmaps verb=DELETE scope=namespace",
			"apiserver_request_total resource=configmaps subresource=other",
			"apiserver_request_total verb=other",
			"apiserver_request_total resource=other verb=LIST code=404",
			"apiserver_request_total resource=other verb=LIST code!=404",
			"apiserver_request_sli_duration_seconds_count resource=configmaps verb=LIST scope=cluster",
			"apiserver_request_duration_seconds_count resource=configmaps verb=LIST scope=namespace",
		} {
			if sum, _ := m.Sum(selector); sum != 1 {
				return fmt.Errorf("%s is %v, want 1", selector, sum)
			}
		}
		if text := strings.ToLower(string(m)); strings.Contains(text, "hostile") || strings.Contains(text, "limitranges") {
			return fmt.Errorf("a client has chosen a label value:\n%s", m)
		}
		return nil
	})
}

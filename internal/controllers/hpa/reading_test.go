package hpa

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// installed holds the answers of the API servers for metrics by the URL below /apis. A group version without an
// answer is not installed.
type installed map[string]string

// Get implements Metrics.
func (m installed) Get(_ context.Context, u api.User, gv schema.GroupVersion, path string, query url.Values, into any) (bool, error) {
	at := gv.String() + "/"
	found := false
	for known := range m {
		found = found || strings.HasPrefix(known, at)
	}
	if !found || u.Name != "system:serviceaccount:kube-system:horizontal-pod-autoscaler" {
		return false, nil
	}
	at += path
	if len(query) > 0 {
		at += "?" + query.Encode()
	}
	if m[at] == "" {
		return true, apierr.New(apierr.ErrNotFound, "the server could not find %s", at)
	}
	return true, json.Unmarshal([]byte(m[at]), into)
}

// TestOtherMetrics checks decisions from the metrics of other API servers: the requests, the numbers of replicas,
// the status and the texts.
func TestOtherMetrics(t *testing.T) {
	const (
		custom  = "custom.metrics.k8s.io/v1beta2/namespaces/default/"
		two     = `{"items": [{"describedObject": {"name": "p0"}, "value": "30"}, {"describedObject": {"name": "p1"}, "value": "10"}]}`
		oneItem = `{"items": [{"value": "400"}]}`
		sum     = `{"items": [{"value": "400"}, {"value": "200500m"}]}`
		pods    = "{type: Pods, pods: {metric: {name: rps, selector: {matchLabels: {a: b}}}, target: {type: " +
			"AverageValue, averageValue: 10}}}"
		object = "{type: Object, object: {metric: {name: rps}, describedObject: {apiVersion: v1, kind: Service, name: web}, target: "
		queue  = "{type: External, external: {metric: {name: rps, selector: {matchLabels: {a: b}}}, target: "
		none   = "the HPA was unable to compute the replica count: "
		rps    = "external.metrics.k8s.io/v1beta1/namespaces/default/rps?labelSelector=a%3Db"
	)
	for _, c := range []struct {
		name, metric string
		apis         installed
		replicas     int32
		current      string // the metric's status
		message      string // of the condition ScalingActive
	}{
		{"pods", pods, installed{custom + "pods/*/rps?labelSelector=app%3Dweb&metricLabelSelector=a%3Db": two}, 4,
			`{"pods":{"metric":{"name":"rps","selector":{"matchLabels":{"a":"b"}}},"current":{"averageValue":"20"}}`,
			"the HPA was able to successfully calculate a replica count from pods metric rps"},
		{"older API", pods, installed{"custom.metrics.k8s.io/v1beta1/namespaces/default/pods/*/rps?" +
			"labelSelector=app%3Dweb&metricLabelSelector=a%3Db": two}, 4, `"averageValue":"20"`, "the HPA was able"},
		{"object", object + "{type: Value, value: 100}}}", installed{custom + "services/web/rps": oneItem}, 6, // 8 with the policies' limit
			`{"object":{"metric":{"name":"rps"},"current":{"value":"400"},"describedObject":{"kind":"Service","name":"web","apiVersion":"v1"}}`,
			"the HPA was able to successfully calculate a replica count from Service metric rps"},
		{"object per pod", object + "{type: AverageValue, averageValue: 100}}}", installed{custom + "services/web/rps": oneItem}, 4,
			`"current":{"averageValue":"200"}`, "the HPA was able"},
		{"object with both targets", object + "{type: Value, value: 400, averageValue: 100}}}",
			installed{custom + "services/web/rps": oneItem}, 2, `"current":{"value":"400"}`, "the HPA was able"},
		{"object in another group",
			strings.Replace(object, "v1, kind: Service", "networking.k8s.io/v1, kind: Ingress", 1) + "{type: Value, value: 400}}}",
			installed{custom + "ingresses.networking.k8s.io/web/rps": oneItem}, 2, `"value":"400"`, "the HPA was able"},
		{"namespace", strings.Replace(object, "Service, name: web", "Namespace, name: foreign", 1) + "{type: Value, value: 400}}}",
			installed{custom + "metrics/rps": oneItem}, 2, `"value":"400"`, "the HPA was able"},
		{"external", queue + "{type: AverageValue, averageValue: 200}}}",
			installed{rps: sum}, 4,
			`{"external":{"metric":{"name":"rps","selector":{"matchLabels":{"a":"b"}}},"current":{"averageValue":"300250m"}}`,
			"the HPA was able to successfully calculate a replica count from external metric rps(&LabelSelector{" +
				"MatchLabels:map[string]string{a: b,},MatchExpressions:[]LabelSelectorRequirement{},})"},
		{"external value", queue + "{type: Value, value: 600}}}",
			installed{rps: sum}, 2, `"value":"600500m"`, "the HPA was able"},
		{"no API for pods", pods, nil, 2, "", none + "unable to get metric rps: " +
			"unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered"},
		{"no API for objects", object + "{type: Value, value: 100}}}", nil, 2, "",
			none + "unable to get metric rps on Service default/web: " +
				"unable to fetch metrics from custom metrics API: no custom metrics API (custom.metrics.k8s.io) registered"},
		{"no external API", strings.Replace(queue, ", selector: {matchLabels: {a: b}}", "", 1) + "{type: Value, value: 1}}}", nil, 2, "",
			none + "unable to get external metric default/rps/nil: " +
				"unable to fetch metrics from external metrics API: no external metrics API (external.metrics.k8s.io) registered"},
		{"no such metric", object + "{type: Value, value: 100}}}", installed{custom + "services/web/x": oneItem}, 2, "",
			none + "unable to get metric rps on Service default/web: " +
				"unable to fetch metrics from custom metrics API: the server could not find " + custom + "services/web/rps"},
		{"no values", pods, installed{custom + "pods/*/rps?labelSelector=app%3Dweb&metricLabelSelector=a%3Db": `{"items": []}`}, 2, "",
			none + "unable to get metric rps: no metrics returned from custom metrics API"},
	} {
		t.Run(c.name, func(t *testing.T) {
			h := hpaOf(t, "metrics: ["+c.metric+"]")
			s := stateOf(h, 2, "1 1")
			s.target = &target{spec: autoscalingv1.ScaleSpec{Replicas: 2}, pods: 2, selector: labels.Set{"app": "web"}.AsSelector()}
			snap := store.NewLocal(api.NewCodec(kinds.Table(), 0)).Mem().Snapshot()
			s.readings = (&controller{metrics: c.apis}).readings(t.Context(), snap, h, s.target)
			d := plan(s)
			active := d.status.Conditions[1]
			if d.replicas != c.replicas || active.Type != autoscalingv2.ScalingActive || !strings.HasPrefix(active.Message, c.message) ||
				(active.Status == corev1.ConditionTrue) != (c.current != "") {
				t.Errorf("%d replicas, want %d; condition %+v", d.replicas, c.replicas, active)
			}
			status, err := json.Marshal(d.status.CurrentMetrics[0])
			if err != nil || !strings.Contains(string(status), strings.TrimPrefix(c.current, "{")) {
				t.Errorf("status %s, %v, want %s", status, err, c.current)
			}
		})
	}
}

// hanging is an API server for metrics that answers only for the metric rps.
type hanging struct{ installed }

func (m hanging) Get(ctx context.Context, u api.User, gv schema.GroupVersion, path string, query url.Values, into any) (bool, error) {
	if strings.HasSuffix(path, "/rps") {
		return m.installed.Get(ctx, u, gv, path, query, into)
	}
	<-ctx.Done()
	return true, ctx.Err()
}

// TestHangingMetrics checks that metrics without an answer do not use up the time of the next
// metric.
func TestHangingMetrics(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		const metric = "{type: External, external: {metric: {name: %s}, target: {type: Value, value: 1}}}"
		h := hpaOf(t, fmt.Sprintf("metrics: ["+metric+","+metric+","+metric+"]", "a", "b", "rps"))
		c := &controller{metrics: hanging{installed{
			"external.metrics.k8s.io/v1beta1/namespaces/default/rps": `{"items": [{"value": "4"}]}`}}}
		start := time.Now()
		got := c.readings(t.Context(), nil, h, &target{spec: autoscalingv1.ScaleSpec{Replicas: 2}})
		took := time.Since(start)
		if got[0].err == nil || got[1].err == nil || got[2].err != nil || got[2].total != 4000 || took > interval {
			t.Errorf("%+v after %v", got, took)
		}
	})
}

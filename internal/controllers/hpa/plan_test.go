package hpa

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	apiresource "k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api/kinds/autoscaling"
)

var epoch = time.Date(2030, 1, 1, 12, 0, 0, 0, time.UTC)

// hpaOf returns an autoscaler for 1 to 10 replicas, unless the spec says otherwise.
func hpaOf(t *testing.T, spec string) *autoscalingv2.HorizontalPodAutoscaler {
	t.Helper()
	h := &autoscalingv2.HorizontalPodAutoscaler{}
	h.Spec.MaxReplicas = 10
	text := fmt.Sprintf(`{metadata: {namespace: default, name: h, uid: h},
		spec: {scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}, %s}}`, spec)
	if err := yaml.UnmarshalStrict([]byte(text), h); err != nil {
		t.Fatal(err)
	}
	autoscaling.HorizontalPodAutoscaler().Default(h)
	return h
}

// podsAre sets the pods of a text such as "80 120 ? pending", which has the CPU usage of each pod in
// thousandths. Each pod requests 100 and has been ready for an hour, unless the text says otherwise.
func (s *state) podsAre(text string) {
	s.usage = map[string]*metricsv1beta1.PodMetrics{}
	for i, word := range strings.Fields(text) {
		hour := metav1.Time{Time: s.now.Add(-time.Hour)}
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("p%d", i)}}
		p.Status = corev1.PodStatus{Phase: corev1.PodRunning, StartTime: &hour,
			Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue, LastTransitionTime: hour}}}
		p.Spec.Containers = []corev1.Container{{Name: "c"}, {Name: "log"}}
		for i, cpu := range []string{"80m", "20m"} {
			p.Spec.Containers[i].Resources.Requests = list(cpu, "1Mi")
		}
		number, how, _ := strings.Cut(word, ":")
		switch how {
		case "gone":
			p.DeletionTimestamp = &hour
		case "failed":
			p.Status.Phase = corev1.PodFailed
		case "new": // it became ready after the measurement began
			began := metav1.Time{Time: s.now.Add(-20 * time.Second)}
			p.Status.StartTime, p.Status.Conditions[0].LastTransitionTime = &began, began
		case "never": // it has never been ready
			p.Status.Conditions[0].Status = corev1.ConditionFalse
		case "lost": // it was ready before
			p.Status.Conditions[0].Status = corev1.ConditionFalse
			p.Status.Conditions[0].LastTransitionTime.Time = s.now.Add(-time.Minute)
		case "free":
			p.Spec.Containers[0].Resources.Requests = nil
		}
		if n, err := strconv.ParseInt(number, 10, 64); err == nil {
			s.usage[p.Name] = &metricsv1beta1.PodMetrics{
				Timestamp: metav1.Time{Time: s.now.Add(-5 * time.Second)}, Window: metav1.Duration{Duration: 16 * time.Second},
				Containers: []metricsv1beta1.ContainerMetrics{
					{Name: "c", Usage: list(fmt.Sprintf("%dm", n-n/4), "3Mi")}, {Name: "log", Usage: list(fmt.Sprintf("%dm", n/4), "1Mi")},
				},
			}
		} else if number == "pending" {
			p.Status = corev1.PodStatus{Phase: corev1.PodPending}
		}
		s.pods = append(s.pods, p)
	}
}

func list(cpu, memory string) corev1.ResourceList {
	return corev1.ResourceList{"cpu": apiresource.MustParse(cpu), "memory": apiresource.MustParse(memory)}
}

func stateOf(h *autoscalingv2.HorizontalPodAutoscaler, replicas int32, pods string) state {
	s := state{hpa: h, now: epoch, history: &history{}}
	s.target = &target{spec: autoscalingv1.ScaleSpec{Replicas: replicas}, selector: labels.Everything()}
	s.target.pods = replicas
	s.podsAre(pods)
	for range h.Spec.Metrics {
		s.readings = append(s.readings, reading{err: errors.New("no metrics API registered")})
	}
	return s
}

// say describes a decision in one line: the replicas, the reasons of the conditions, and the Events.
func say(d decision) string {
	out := []string{strconv.Itoa(int(d.replicas))}
	for _, c := range d.status.Conditions {
		reason := c.Reason
		if c.Status != corev1.ConditionTrue {
			reason = "!" + reason
		}
		out = append(out, reason)
	}
	for _, e := range d.events {
		out = append(out, e.reason)
	}
	return strings.Join(out, " ")
}

// The reasons after an unrestricted decision, and after a failed decision.
const (
	fine   = " ReadyForNewScale ValidMetricFound !DesiredWithinRange"
	failed = " SucceededGetScale !FailedGetResourceMetric FailedGetResourceMetric FailedComputeMetricsReplicas"
)

// TestPlan checks decisions without a history.
func TestPlan(t *testing.T) {
	const (
		cpu    = "{type: Resource, resource: {name: cpu, target: {type: Utilization, averageUtilization: 50}}}"
		memory = "{type: Resource, resource: {name: memory, target: {type: AverageValue, averageValue: 2Mi}}}"
		half   = "metrics: [" + cpu + "]"
		value  = "metrics: [{type: Resource, resource: {name: cpu, target: {type: AverageValue, averageValue: 50m}}}]"
	)
	for _, c := range []struct {
		name, spec string
		replicas   int32
		pods, want string
	}{
		{"more load", half, 3, "60 70 80", "5" + fine},
		{"less load", half, 3, "10 20 30", "2" + fine},
		{"exact", half, 2, "100 100", "4" + fine},
		{"within the tolerance", half, 2, "55 55", "2" + fine},
		{"at the lower tolerance", half, 4, "45 45 45 45", "4" + fine},
		{"80 % without metrics", "minReplicas: 1", 2, "100 100", "3" + fine},
		{"disabled", half, 0, "", "0 SucceededGetScale !ScalingDisabled"},
		{"above the maximum", "maxReplicas: 3", 5, "1 1 1 1 1", "3 SucceededGetScale"},
		{"below the minimum", "minReplicas: 4", 2, "1 1", "4 SucceededGetScale"},
		{"maximum", half + ", maxReplicas: 4", 3, "100 100 100", "4 ReadyForNewScale ValidMetricFound TooManyReplicas"},
		{"minimum", half + ", minReplicas: 2", 3, "1 1 1", "2 ReadyForNewScale ValidMetricFound TooFewReplicas"},
		{"too fast", half, 1, "900", "5 ReadyForNewScale ValidMetricFound ScaleUpLimit"},
		{"pending pods count as idle", half, 4, "100 100 pending pending", "4" + fine},
		{"pending pods do not reduce", half, 3, "10 10 pending", "1" + fine},
		{"missing pods count as idle", half, 3, "100 100 ?", "4" + fine},
		{"missing pods count as busy", half, 4, "10 10 10 ?", "3" + fine},
		{"missing pods do not turn it round", half, 3, "40 40 ?", "3" + fine},
		{"new pods", half, 3, "100 100 900:new", "4" + fine},
		{"pods that are not ready yet", half, 3, "100 100 900:never", "4" + fine},
		{"pods that were ready", half, 3, "100 100 40:lost", "5" + fine},
		{"terminating and failed pods", half, 2, "60 60 900:gone 900:failed", "3" + fine},
		{"surplus pods", half, 2, "40 40 40 40", "2" + fine},
		{"no pods", half, 2, "", "2" + failed},
		{"no metrics", half, 2, "? pending", "2" + failed},
		{"no requests", half, 1, "90:free", "1" + failed},
		{"value", value, 2, "80:free 70", "3" + fine},
		{"missing pods and a value", value, 4, "10 10 10 ?", "2" + fine},
		{"one container", `metrics: [{type: ContainerResource, containerResource: {
			name: cpu, container: log, target: {type: Utilization, averageUtilization: 50}}}]`,
			2, "80 80", "4" + fine},
		{"memory", "metrics: [" + memory + "]", 2, "1 1:new", "4" + fine},
		{"the largest metric", "metrics: [" + cpu + "," + memory + "]", 2, "10 10", "4" + fine},
		{"an unknown metric does not prevent more", "metrics: [" + cpu + `,
			{type: Pods, pods: {metric: {name: m}, target: {type: AverageValue, averageValue: 1}}}]`, 2, "100 100",
			"4" + fine + " FailedGetPodsMetric"},
		{"an unknown metric prevents less", "metrics: [" + cpu + `,
			{type: External, external: {metric: {name: m}, target: {type: AverageValue, averageValue: 1}}}]`, 2, "10 10",
			"2 SucceededGetScale !FailedGetExternalMetric FailedGetExternalMetric FailedComputeMetricsReplicas"},
		{"a narrow tolerance", half + `, behavior: {scaleUp: {tolerance: "0.05"}}`, 3, "54 54 54", "4" + fine},
		{"a wide tolerance", half + `, behavior: {scaleDown: {tolerance: "0.5"}}`, 4, "30 30 30 30", "4" + fine},
		{"no scaling down", half + `, behavior: {scaleDown: {selectPolicy: Disabled}}`, 4, "10 10 10 10",
			"4 ReadyForNewScale ValidMetricFound ScaleDownLimit"},
		{"slowly down", half + `, behavior: {scaleDown: {policies: [{type: Percent, value: 10, periodSeconds: 60}]}}`, 9,
			"1 1 1 1 1 1 1 1 1", "8 ReadyForNewScale ValidMetricFound ScaleDownLimit"},
		{"the smaller change", half + `, behavior: {scaleUp: {selectPolicy: Min, policies: [{type: Percent, value: 100, periodSeconds: 60},
			{type: Pods, value: 1, periodSeconds: 60}]}}`, 2, "100 100", "3 ReadyForNewScale ValidMetricFound ScaleUpLimit"},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := say(plan(stateOf(hpaOf(t, c.spec), c.replicas, c.pods))); got != c.want {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
		})
	}
}

// TestStatus checks the texts of conditions and Events, and the current metrics.
func TestStatus(t *testing.T) {
	h := hpaOf(t, "maxReplicas: 9")
	d := plan(stateOf(h, 2, "100 100"))
	if want := "cpu resource utilization (percentage of request) above target"; d.reason != want || !d.measured || d.proposal != 3 {
		t.Errorf("%+v: want %s", d, want)
	}
	now := d.status.CurrentMetrics[0].Resource.Current
	if *now.AverageUtilization != 100 || now.AverageValue.String() != "100m" ||
		d.status.CurrentReplicas != 2 || d.status.DesiredReplicas != 3 {
		t.Errorf("status %+v", d.status)
	}
	h.Status = d.status
	for _, c := range []struct {
		change          func(*state)
		message, events string
	}{
		{func(s *state) { s.usageErr = errors.New("no metrics returned from resource metrics API") },
			"the HPA was unable to compute the replica count: failed to get cpu utilization: " +
				"unable to get metrics for resource cpu: no metrics returned from resource metrics API",
			"invalid metrics (1 invalid out of 1), first error is: failed to get cpu resource metric value: " +
				"failed to get cpu utilization: " +
				"unable to get metrics for resource cpu: no metrics returned from resource metrics API"},
		{func(s *state) { s.target.selectorErr = errNoSelector }, "the HPA target's scale is missing a selector", "selector is required"},
		{func(s *state) { s.others = []string{"default/g"} }, "pods by selector  are controlled by multiple HPAs: [default/g default/h]",
			"pods by selector  are controlled by multiple HPAs: [default/g default/h]"},
	} {
		s := stateOf(h, 2, "100 100")
		c.change(&s)
		d := plan(s)
		if got := d.status.Conditions[1]; got.Status != corev1.ConditionFalse || got.Message != c.message {
			t.Errorf("condition %+v\nwant %s", got, c.message)
		}
		if last := d.events[len(d.events)-1]; last.reason != "FailedComputeMetricsReplicas" || last.message != c.events {
			t.Errorf("event %+v\nwant %s", last, c.events)
		}
		if d.replicas != 2 || d.status.DesiredReplicas != 3 || d.measured {
			t.Errorf("%s: %+v, want no change", c.message, d)
		}
	}
}

// TestHistory checks stabilization windows and policies with a history. An entry such as "60:5" is 60 s
// old.
func TestHistory(t *testing.T) {
	entries := func(text string) (out []entry) {
		for word := range strings.FieldsSeq(text) {
			var age, n int
			if _, err := fmt.Sscanf(word, "%d:%d", &age, &n); err != nil {
				t.Fatal(err)
			}
			out = append(out, entry{epoch.Add(-time.Duration(age) * time.Second), int32(n)})
		}
		return out
	}
	for _, c := range []struct{ name, spec, proposals, changes, pods, want string }{
		{"was higher", "", "299:4 20:2", "", "10 10 10 10 10", "4 ScaleDownStabilized ValidMetricFound !DesiredWithinRange"},
		{"was higher long ago", "", "301:5", "", "10 10 10 10 10", "1" + fine},
		{"was lower", "behavior: {scaleUp: {stabilizationWindowSeconds: 60}}", "59:1", "", "160 160",
			"2 ScaleUpStabilized ValidMetricFound !DesiredWithinRange"},
		{"was lower long ago", "behavior: {scaleUp: {stabilizationWindowSeconds: 60}}", "61:1", "", "160 160", "4" + fine},
		{"added before", "", "", "14:3", "160 160 160 160 160", "6 ReadyForNewScale ValidMetricFound ScaleUpLimit"},
		{"added long ago", "", "", "16:3", "160 160 160 160 160", "10" + fine},
		{"removed before", "behavior: {scaleDown: {policies: [{type: Pods, value: 2, periodSeconds: 60}]}}", "", "59:-1", "10 10 10 10 10",
			"4 ReadyForNewScale ValidMetricFound ScaleDownLimit"},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := stateOf(hpaOf(t, c.spec), int32(len(strings.Fields(c.pods))), c.pods)
			s.history = &history{entries(c.proposals), entries(c.changes)}
			if got := say(plan(s)); got != c.want {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
		})
	}
}

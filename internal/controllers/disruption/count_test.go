package disruption

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"
)

var epoch = time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)

// podsOf returns pods from descriptions like "a of web ready, b ending": the name, the controller if
// there is one, and the state.
func podsOf(text string) []*corev1.Pod {
	var out []*corev1.Pod
	for entry := range strings.SplitSeq(text, ", ") {
		words := strings.Fields(entry)
		if len(words) == 0 {
			continue
		}
		p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: words[0]}}
		if i := slices.Index(words, "of"); i > 0 {
			yes := true
			p.OwnerReferences = []metav1.OwnerReference{{Name: words[i+1], UID: types.UID(words[i+1]), Controller: &yes}}
		}
		if slices.Contains(words, "ending") {
			p.DeletionTimestamp = &metav1.Time{Time: epoch}
		}
		if !slices.Contains(words, "broken") {
			p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
		}
		out = append(out, p)
	}
	return out
}

func TestCount(t *testing.T) {
	scales := map[string]int32{"web": 10, "db": 3, "idle": 0}
	scaleOf := func(p *corev1.Pod) (*scale, error) {
		ref := metav1.GetControllerOf(p)
		if n, ok := scales[ref.Name]; ok {
			return &scale{ref.UID, n}, nil
		}
		return nil, nil
	}
	const ready3 = "a of db, b of db, c of db"
	for _, tt := range []struct{ name, spec, disrupted, pods, want string }{
		{"minAvailable", "{minAvailable: 2}", "", ready3, "1 allowed: 3 of 3 healthy, 2 needed"},
		{"minAvailable counts bare pods", "{minAvailable: 1}", "", "a, b", "1 allowed: 2 of 2 healthy, 1 needed"},
		{"all needed", "{minAvailable: 3}", "", ready3, "0 allowed: 3 of 3 healthy, 3 needed"},
		{"more needed than there are", "{minAvailable: 5}", "", ready3, "0 allowed: 3 of 3 healthy, 5 needed"},
		{"no pods", "{minAvailable: 0}", "", "", "0 allowed: 0 of 0 healthy, 0 needed"},
		{"no bound", "{}", "", ready3, "0 allowed: 3 of 0 healthy, 0 needed"},
		{"minAvailable in percent is rounded up", "{minAvailable: 50%}", "", ready3, "1 allowed: 3 of 3 healthy, 2 needed"},
		{"maxUnavailable", "{maxUnavailable: 1}", "", ready3, "1 allowed: 3 of 3 healthy, 2 needed"},
		{"maxUnavailable in percent is rounded up", "{maxUnavailable: 34%}", "", ready3, "2 allowed: 3 of 3 healthy, 1 needed"},
		{"maxUnavailable above the scale", "{maxUnavailable: 7}", "", ready3, "3 allowed: 3 of 3 healthy, 0 needed"},
		{"the scale counts, not the pods", "{maxUnavailable: 8}", "",
			"a of web, b of web, c of web", "1 allowed: 3 of 10 healthy, 2 needed"},
		{"two controllers", "{maxUnavailable: 0}", "", "a of web, b of db", "0 allowed: 2 of 13 healthy, 13 needed"},
		{"scaled to 0", "{maxUnavailable: 1}", "", "a of idle", "0 allowed: 1 of 0 healthy, 0 needed"},
		{"bare pods beside others", "{maxUnavailable: 1}", "", ready3 + ", d", "2 allowed: 4 of 3 healthy, 2 needed, unmanaged pods"},
		{"controller without a scale", "{maxUnavailable: 1}", "", "a of nobody", `found no controllers for pod "a"`},
		{"broken and ending", "{minAvailable: 1}", "", "a, b broken, c ending", "0 allowed: 1 of 3 healthy, 1 needed"},
		{"evicted", "{minAvailable: 1}", "{a: 2029-12-31T23:59:00Z, gone: 2029-12-31T23:59:00Z}", "a, b, c",
			"1 allowed: 2 of 3 healthy, 1 needed, disrupted a, again in 1m0s"},
		{"evicted and ending", "{minAvailable: 1}", "{a: 2029-12-31T23:59:00Z}", "a ending, b, c", "1 allowed: 2 of 3 healthy, 1 needed"},
		{"evicted, not deleted", "{minAvailable: 1}", "{a: 2029-12-31T23:58:00Z}", "a, b, c",
			"2 allowed: 3 of 3 healthy, 1 needed, a is overdue"},
	} {
		b := &policyv1.PodDisruptionBudget{ObjectMeta: metav1.ObjectMeta{Generation: 4}}
		for text, to := range map[string]any{tt.spec: &b.Spec, tt.disrupted: &b.Status.DisruptedPods} {
			if err := yaml.UnmarshalStrict([]byte(text), to); err != nil {
				t.Fatal(tt.name, err)
			}
		}
		out, err := count(b, podsOf(tt.pods), scaleOf, epoch)
		s := out.status
		got := fmt.Sprintf("%d allowed: %d of %d healthy, %d needed",
			s.DisruptionsAllowed, s.CurrentHealthy, s.ExpectedPods, s.DesiredHealthy)
		if err != nil {
			got = err.Error()
		} else if c := s.Conditions[0]; s.ObservedGeneration != 4 || c.Type != "DisruptionAllowed" || c.ObservedGeneration != 4 ||
			(c.Status == metav1.ConditionTrue) != (s.DisruptionsAllowed > 0) ||
			(c.Reason == "SufficientPods") != (s.DisruptionsAllowed > 0) {
			t.Errorf("%s: status %+v, want generation 4 and a condition that matches it", tt.name, s)
		}
		if out.unmanaged {
			got += ", unmanaged pods"
		}
		for name := range s.DisruptedPods {
			got += ", disrupted " + name
		}
		for _, p := range out.overdue {
			got += ", " + p.Name + " is overdue"
		}
		if out.requeueAfter > 0 {
			got += ", again in " + out.requeueAfter.String()
		}
		if got != tt.want {
			t.Errorf("%s: %s, want %s", tt.name, got, tt.want)
		}
	}
}

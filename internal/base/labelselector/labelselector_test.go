package labelselector

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
)

func TestMatchesAgreesWithKubernetes(t *testing.T) {
	all := []*metav1.LabelSelector{nil}
	for _, text := range []string{"", "a=x", "a=", "a", "!a", "a in (x,y)", "a in (x,)", "a notin (x)", "a notin (x,)", "a=x,b", "a,!b"} {
		s, err := metav1.ParseToLabelSelector(text)
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, s)
	}
	for _, s := range all {
		parsed, err := metav1.LabelSelectorAsSelector(s)
		if err != nil {
			t.Fatal(err)
		}
		for _, set := range []labels.Set{nil, {"a": ""}, {"a": "x"}, {"a": "z"}, {"b": "x"}, {"a": "x", "b": "y"}} {
			if got, want := Matches(s, set), parsed.Matches(set); got != want {
				t.Errorf("%q selects %q: %v, want %v", parsed, set, got, want)
			}
		}
	}
}

package scheduler

import (
	"testing"

	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/selection"
)

type countingSelector struct {
	labels.Selector
	copies int
}

func (s *countingSelector) Add(r ...labels.Requirement) labels.Selector {
	s.copies++
	s.Selector = s.Selector.Add(r...)
	return s
}

func TestLabelKeysCopyTheSelectorOnce(t *testing.T) {
	s := &countingSelector{Selector: labels.NewSelector()}
	got := withKeys(s, map[string]string{"a": "1", "b": "2"}, []string{"a", "b", "c"}, selection.NotIn).String()
	if want := "a notin (1),b notin (2)"; got != want || s.copies != 1 {
		t.Errorf("got %q after %d copies, want %q after 1", got, s.copies, want)
	}
}

package kubeapi_test

import (
	"slices"
	"testing"

	"google.golang.org/grpc/tap"

	"github.com/wherry-project/wherry/internal/kubeapi"
)

func TestRepeatedMetadata(t *testing.T) {
	large := string(make([]byte, 3000))
	for _, tt := range []struct {
		name, value string
		count       int
		refused     bool
	}{
		{"authorization", large, 10, false},
		{"impersonate-group", "staff", 200, false},
		{"a-bin", large, 10, true},
		{"a", "", 1000, true},
	} {
		info := &tap.Info{Header: map[string][]string{tt.name: slices.Repeat([]string{tt.value}, tt.count)}}
		if _, err := kubeapi.NewFlight(kubeapi.Limits{}).Tap(t.Context(), info); (err != nil) != tt.refused {
			t.Errorf("%d values of %s: got %v, want refused=%t", tt.count, tt.name, err, tt.refused)
		}
	}
}

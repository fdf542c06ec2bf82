package core

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"
)

func TestEndpointsCellFormatsOnlyWhatItShows(t *testing.T) {
	subsets := []corev1.EndpointSubset{{
		Addresses: slices.Repeat([]corev1.EndpointAddress{{IP: "10.0.0.1"}}, 300),
		Ports:     slices.Repeat([]corev1.EndpointPort{{Port: 80}}, 300),
	}}
	const want = "10.0.0.1:80,10.0.0.1:80,10.0.0.1:80 + 89997 more..."
	var got string
	allocations := testing.AllocsPerRun(1, func() { got = endpointList(subsets) })
	if got != want || allocations > 1000 {
		t.Errorf("got %q with %v allocations, want %q with at most 1000", got, allocations, want)
	}
}

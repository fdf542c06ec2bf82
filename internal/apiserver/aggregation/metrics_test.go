package aggregation

import (
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	apiregv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"

	"github.com/wherry-project/wherry/internal/testkit"
)

func TestMetrics(t *testing.T) {
	r := prometheus.NewRegistry()
	m := newMetrics(r)
	s := &state{service: &apiregv1.APIService{}, problem: &problem{reason: "MissingEndpoints"}}
	s.service.Name = "v1.example.org"
	m.checked([]*state{s})
	m.checked([]*state{s})
	testkit.Scrape(r).Check(t, map[string]float64{
		"aggregator_unavailable_apiservice name=v1.example.org": 1, "aggregator_unavailable_apiservice_total reason=MissingEndpoints": 1,
	})
	m.checked(nil)
	if _, series := testkit.Scrape(r).Sum("aggregator_unavailable_apiservice"); series != 0 {
		t.Error("a deleted APIService still has a series")
	}
}

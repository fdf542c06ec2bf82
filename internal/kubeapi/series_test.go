package kubeapi

import (
	"strconv"
	"testing"
)

func TestSeriesAreLimited(t *testing.T) {
	m := newMetrics(nil)
	for i := range maxSeries + 100 { // custom resources come and go
		m.seriesOf(kindOfRequest{verb: "WATCH", resource: strconv.Itoa(i), code: 200, long: true})
	}
	if len(m.series) != maxSeries+1 {
		t.Errorf("%d series, want %d and one for the rest", len(m.series), maxSeries)
	}
	if n := testing.AllocsPerRun(100, func() { m.seriesOf(kindOfRequest{verb: "WATCH", resource: "1", code: 200, long: true}) }); n > 0 {
		t.Errorf("finding a series allocates %v times", n)
	}
}

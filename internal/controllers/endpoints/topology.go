package endpoints

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/placement"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

const (
	// maxLoad is the highest expected load of an endpoint, in percent of the average, with which zones keep their traffic.
	maxLoad = 120
	// maxCPU limits the millicores that a node counts for, so that no report of a node causes an overflow.
	maxCPU = 1 << 22
)

// balanced reports whether a Service asks for hints that are proportional to the zones' CPU.
func balanced(svc *corev1.Service) bool {
	mode, ok := svc.Annotations[corev1.DeprecatedAnnotationTopologyAwareHints]
	if !ok {
		mode = svc.Annotations[corev1.AnnotationTopologyMode]
	}
	return mode == "Auto" || mode == "auto"
}

// capacity is the allocatable CPU, in millicores, that a node adds to its zone. It is zero unless the node has a zone and is ready.
type capacity struct {
	zone string
	cpu  int64
}

func capacityOf(s *store.Snapshot, r *api.Record) (capacity, error) {
	if r == nil || r.Index.Labels[corev1.LabelTopologyZone] == "" {
		return capacity{}, nil
	}
	n, err := store.Decode[*corev1.Node](s, r)
	if err != nil {
		return capacity{}, err
	}
	return capacityOfNode(n), nil
}

func capacityOfNode(n *corev1.Node) capacity {
	if placement.Shunned(n) { // the reports of a distrusted node must not steer the traffic of other nodes
		return capacity{}
	}
	cpu := min(n.Status.Allocatable.Cpu().MilliValue(), maxCPU)
	ready := func(c corev1.NodeCondition) bool {
		return c.Type == corev1.NodeReady && c.Status == corev1.ConditionTrue
	}
	if cpu <= 0 || !slices.ContainsFunc(n.Status.Conditions, ready) {
		return capacity{}
	}
	return capacity{n.Labels[corev1.LabelTopologyZone], cpu}
}

// ofCapacity returns the balanced Services if a node's capacity has changed.
func ofCapacity(e store.Event, s *store.Snapshot) []reconcile.Key {
	before, err1 := capacityOf(s, e.Old)
	after, err2 := capacityOf(s, e.New)
	if before == after && err1 == nil && err2 == nil {
		return nil
	}
	var keys []reconcile.Key
	for r := range s.Scan("services", "", api.Key{}) {
		if svc, err := store.Decode[*corev1.Service](s, r); err != nil || balanced(svc) {
			keys = append(keys, reconcile.KeyOf(r))
		}
	}
	return keys
}

// cpuByZone returns the capacity of each zone.
func cpuByZone(s *store.Snapshot) (map[string]int64, error) {
	out := map[string]int64{}
	for r := range s.Scan("nodes", "", api.Key{}) {
		c, err := capacityOf(s, r)
		if err != nil {
			return nil, err
		} else if c.cpu > 0 {
			out[c.zone] += c.cpu
		}
	}
	return out, nil
}

// balance replaces the hints of endpoints. It assigns each ready endpoint to one zone, if possible its own. It assigns no
// endpoint if they are too few, or if an endpoint has no zone.
func balance(endpoints []discoveryv1.Endpoint, cpu map[string]int64) {
	var ready, moved []*discoveryv1.Endpoint
	for i := range endpoints {
		e := &endpoints[i]
		e.Hints = nil
		if *e.Conditions.Ready {
			ready = append(ready, e)
		}
	}
	if slices.ContainsFunc(ready, func(e *discoveryv1.Endpoint) bool { return e.Zone == nil }) {
		return
	}
	zones := slices.Sorted(maps.Keys(cpu))
	room := shares(ready, zones, cpu)
	assign := func(e *discoveryv1.Endpoint, zone string) {
		room[zone]--
		e.Hints = &discoveryv1.EndpointHints{ForZones: []discoveryv1.ForZone{{Name: zone}}}
	}
	for _, e := range ready {
		if room[*e.Zone] > 0 {
			assign(e, *e.Zone)
		} else {
			moved = append(moved, e)
		}
	}
	for _, zone := range zones {
		for ; room[zone] > 0; moved = moved[1:] {
			assign(moved[0], zone)
		}
	}
}

// shares returns how many of the endpoints each zone gets, or nil if some endpoints would have more than maxLoad.
func shares(endpoints []*discoveryv1.Endpoint, zones []string, cpu map[string]int64) map[string]int64 {
	if len(zones) < 2 {
		return nil
	}
	var total int64
	for _, zone := range zones {
		total += cpu[zone]
	}
	n := int64(len(endpoints))
	out := map[string]int64{}
	left := n
	for _, zone := range zones {
		out[zone] = (n*cpu[zone]*100 + total*maxLoad - 1) / (total * maxLoad) // rounded up
		left -= out[zone]
	}
	if left < 0 {
		return nil
	}
	own := map[string]int64{}
	for _, e := range endpoints {
		own[*e.Zone]++
	}
	lack := func(zone string) int64 { return n*cpu[zone] - out[zone]*total }
	for ; left > 0; left-- { // of zones that lack the same, prefer the zone with more endpoints of its own
		out[slices.MaxFunc(zones, func(a, b string) int { return slices.Compare([]int64{lack(a), own[a]}, []int64{lack(b), own[b]}) })]++
	}
	return out
}

package usage

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/prototime"
	"github.com/wherry-project/wherry/internal/base/wake"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

const (
	// historyLength is the number of samples, one a minute.
	historyLength = 24 * 60
	// maxWorkloads limits the memory of the history to 2.3 MB.
	maxWorkloads = 200
	// fullPercent is the level from which a claim is reported as full.
	fullPercent = 90
)

// sample has the cores, the bytes of memory and of disk space, and the network's bytes per second.
type sample [4]float64

// packed has the upper bits of the values as float32, without the sign, which is exact to 0.4 %. Zero memory means no data.
type packed [4]uint16

// subject is a workload. The zero value is the node.
type subject struct{ kind, namespace, name string }

// ring has the samples of one subject, at the index minute % historyLength.
type ring struct {
	samples [historyLength]packed
	last    int // the minute of the newest sample
}

// counters are the processor's nanoseconds and the network's bytes at a time.
type counters struct {
	at           time.Time
	cpu, network uint64
}

// history is the usage of the last 24 hours. Its minutes count the samples, so a change of the clock does not disturb it.
type history struct {
	mu       sync.Mutex
	minute   int
	rings    map[subject]*ring
	claims   []*wherryv1.ClaimUsage
	counters map[string]counters // by cgroup; used only by Record
}

// Record samples the node every minute, until ctx ends.
func (m *Meter) Record(ctx context.Context) {
	for tick := time.Tick(time.Minute); ctx.Err() == nil; wake.Wait(ctx, nil, tick) {
		s, err := m.measure(ctx)
		if err != nil {
			m.cfg.Log.Debug("sample the resource usage failed", "err", err)
			m.history.add(nil, nil)
			continue
		}
		m.history.add(m.sample(ctx, s))
	}
}

// sample returns the usage since the previous call.
func (m *Meter) sample(ctx context.Context, s snapshot) (map[subject]sample, []*wherryv1.ClaimUsage) {
	ctx, cancel := context.WithTimeout(ctx, claimsTimeout)
	defer cancel()
	samples := map[subject]sample{}
	next := map[string]counters{}
	add := func(of subject, cgroup string, started time.Time, d stats.Details, links []stats.Interface, disk uint64) {
		now := counters{at: d.Time, cpu: d.CPU}
		before := cmp.Or(m.history.counters[cgroup], counters{at: started})
		for _, l := range links { // the busiest interface, since bridges and tunnels repeat its traffic
			now.network = max(now.network, l.Received.Bytes+l.Sent.Bytes)
		}
		if len(links) == 0 { // no container runs
			now.network = before.network
		}
		rate := func(now uint64, was uint64) float64 {
			return float64(now-min(now, was)) / max(d.Time.Sub(before.at).Seconds(), 1)
		}
		sum := samples[of]
		next[cgroup] = now
		samples[of] = sample{sum[0] + rate(now.cpu, before.cpu)/1e9, sum[1] + float64(max(d.WorkingSet, 1)),
			sum[2] + float64(disk), sum[3] + rate(now.network, before.network)}
	}
	add(subject{}, Root, s.host.Booted, s.host.Details, s.network, s.fs.Used)
	claims := map[statsapi.PVCReference]*wherryv1.ClaimUsage{}
	for _, p := range s.pods {
		var disk uint64
		for _, dir := range p.directories() {
			d, _ := m.cfg.Disks.Last(dir) // walking the directories would cost too much
			disk += uint64(d.Bytes)
		}
		for _, v := range m.cfg.Claims(ctx, p.Pod.Pod) {
			if v.UsedBytes != nil && claims[*v.PVCRef] == nil {
				disk += *v.UsedBytes
				claims[*v.PVCRef] = &wherryv1.ClaimUsage{Namespace: p.Namespace, Name: v.PVCRef.Name, UsedBytes: int64(*v.UsedBytes),
					Percent: max(percent(v.UsedBytes, v.AvailableBytes), percent(v.InodesUsed, v.InodesFree))}
			}
		}
		kind, name := podstate.Workload(p.Pod.Pod)
		add(subject{kind, p.Namespace, name}, p.Sandbox.Cgroup, p.Sandbox.StartedAt, p.Details, p.network, disk)
	}
	m.history.counters = next
	return samples, slices.Collect(maps.Values(claims))
}

func percent(used, free *uint64) int32 {
	if used == nil || free == nil || *used == 0 {
		return 0
	}
	return int32(100 * float64(*used) / float64(*used+*free))
}

// add appends one minute.
func (h *history) add(samples map[subject]sample, claims []*wherryv1.ClaimUsage) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.minute++
	if h.rings == nil {
		h.rings = map[subject]*ring{{}: {}}
	}
	for of := range samples {
		if h.rings[of] == nil && h.makeRoomLocked(samples) {
			h.rings[of] = &ring{}
		}
	}
	for of, r := range h.rings {
		s, present := samples[of]
		for i, value := range s {
			r.samples[h.minute%historyLength][i] = uint16(math.Float32bits(float32(value)) >> 15)
		}
		if present {
			r.last = h.minute
		} else if h.minute-r.last >= historyLength {
			delete(h.rings, of)
		}
	}
	for _, c := range claims {
		if c.GetPercent() < fullPercent {
			continue
		}
		c.FullTime = prototime.Stamp(time.Now())
		for _, old := range h.claims {
			if old.GetNamespace() == c.GetNamespace() && old.GetName() == c.GetName() {
				c.FullTime = cmp.Or(old.GetFullTime(), c.GetFullTime())
			}
		}
	}
	h.claims = claims
}

// makeRoomLocked drops the workload that left first, if necessary, and reports whether there is room for another.
func (h *history) makeRoomLocked(running map[subject]sample) bool {
	var oldest *subject
	for of, r := range h.rings {
		if _, runs := running[of]; runs {
			continue
		}
		if oldest == nil || r.last < h.rings[*oldest].last {
			oldest = &of
		}
	}
	if len(h.rings) > maxWorkloads && oldest != nil {
		delete(h.rings, *oldest)
	}
	return len(h.rings) <= maxWorkloads
}

// History returns the usage of a workload, or of the node for any other request, and the fill levels of all claims.
func (m *Meter) History(request *wherryv1.GetUsageRequest) *wherryv1.GetUsageResponse {
	h := &m.history
	of := subject{}
	out := &wherryv1.UsageHistory{}
	if o := request.GetSubject(); o.GetNamespace() != "" {
		of = subject{o.GetKind(), o.GetNamespace(), o.GetName()}
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.rings[of]
	for minute := max(h.minute-historyLength, 0) + 1; r != nil && minute <= h.minute; minute++ {
		s := r.samples[minute%historyLength]
		for i, values := range []*[]float32{&out.Cores, &out.MemoryBytes, &out.DiskBytes, &out.NetworkBytesPerSecond} {
			if s[1] != 0 {
				*values = append(*values, math.Float32frombits(uint32(s[i])<<15))
			} else if len(*values) > 0 {
				*values = append(*values, -1)
			}
		}
	}
	return &wherryv1.GetUsageResponse{Histories: []*wherryv1.UsageHistory{out}, Claims: h.claims}
}

// FullClaims returns the claims that were nearly full at the last sample.
func (m *Meter) FullClaims() (full []*wherryv1.ClaimUsage) {
	m.history.mu.Lock()
	defer m.history.mu.Unlock()
	for _, c := range m.history.claims {
		if c.GetFullTime() != nil && len(full) < assignment.MaxFullClaims {
			full = append(full, c)
		}
	}
	return full
}

package nodeconfig

import (
	"fmt"
	"strings"
	"testing"
)

func TestLimits(t *testing.T) {
	for name, c := range map[string]struct {
		config       Config
		memory, pids int64 // of the machine; memory in MiB
		want         string
	}{
		"Pi Zero":         {Config{}, 420, 2400, "280Mi 1920 512"},
		"Pi with 1 GB":    {Config{}, 906, 6000, "632Mi 4800 512"},
		"8 GB":            {Config{}, 8000, 62000, "7584Mi 49600 4000"},
		"few IDs":         {Config{}, 64000, 32768, "62464Mi 26215 6553"},
		"server":          {Config{}, 512_000, 4_000_000, "501504Mi 3200000 256000"},
		"settings":        {Config{ReservedMemory: "1Gi", ReservedPIDs: 1000, PodMaxPIDs: 100}, 4096, 30000, "3072Mi 29000 100"},
		"no reserve":      {Config{ReservedMemory: "0", PodMaxPIDs: 1 << 40}, 4096, 30000, "4096Mi 24000 24000"},
		"all memory":      {Config{ReservedMemory: "4Gi"}, 4096, 30000, `reserved-memory "4Gi"`},
		"no size":         {Config{ReservedMemory: "much"}, 4096, 30000, `reserved-memory "much"`},
		"all IDs":         {Config{ReservedPIDs: 30000}, 4096, 30000, "reserved-pids 30000"},
		"pods cannot run": {Config{PodMaxPIDs: 3}, 4096, 30000, "pod-max-pids 3"},
	} {
		l, err := c.config.limitsFor(c.memory<<20, c.pids)
		got := fmt.Sprintf("%dMi %d %d", l.Memory>>20, l.PIDs, l.PodPIDs)
		if err != nil {
			got, _, _ = strings.Cut(err.Error(), ":")
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", name, got, c.want)
		}
	}
}

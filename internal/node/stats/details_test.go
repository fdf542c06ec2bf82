package stats

import (
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"testing"

	"github.com/wherry-project/wherry/internal/runtime/shim"
)

func TestDetailsAreTheSameInEachMode(t *testing.T) {
	v1, v2 := t.TempDir(), t.TempDir()
	const stalls = "some avg10=1.50 avg60=2.00 avg300=3.00 total=40\nfull avg10=0.00 avg60=0.00 avg300=0.00 total=5\n"
	write(t, filepath.Join(v2, "p"), map[string]string{
		"cpu.stat": "usage_usec 50000\nuser_usec 30000\nsystem_usec 20000\nnr_periods 9\nnr_throttled 4\nthrottled_usec 7\n",
		"cpu.max":  "25000 100000\n", "memory.current": "4096\n", "memory.swap.current": "14\n", "memory.peak": "5000\n",
		"memory.max":    "8192\n",
		"memory.stat":   "anon_thp 1\nanon 11\nfile 12\nfile_mapped 13\ninactive_file 96\npgfault 15\npgmajfault 16\n",
		"memory.events": "oom 3\noom_kill 2\noom_group_kill 0\n", "pids.current": "6\n", "pids.max": "60\n", "cgroup.procs": "1\n2\n",
		"io.stat":      "7:0 \n8:0 rbytes=100 wbytes=200 rios=1 wios=2 dbytes=0 dios=0\n",
		"cpu.pressure": stalls, "memory.pressure": stalls, "io.pressure": stalls,
	})
	write(t, filepath.Join(v1, "p"), map[string]string{
		"cpuacct.usage": "50000000\n", "cpuacct.stat": "user 3\nsystem 2\n",
		"cpu.stat":         "nr_periods 9\nnr_throttled 4\nthrottled_time 7000\n",
		"cpu.cfs_quota_us": "25000\n", "cpu.cfs_period_us": "100000\n", "memory.usage_in_bytes": "4096\n",
		"memory.max_usage_in_bytes": "5000\n", "memory.limit_in_bytes": "8192\n", "memory.oom_control": "oom_kill_disable 0\noom_kill 2\n",
		"memory.stat": "rss 1\ntotal_rss_huge 1\ntotal_rss 11\ntotal_cache 12\ntotal_mapped_file 13\ntotal_swap 14\n" +
			"total_inactive_file 96\ntotal_pgfault 15\ntotal_pgmajfault 16\n",
		"pids.current": "6\n", "pids.max": "60\n", "cgroup.procs": "1\n2\n",
		"blkio.throttle.io_service_bytes_recursive": "7:0 Read 0\n7:0 Write 0\n8:0 Read 100\n8:0 Write 200\n8:0 Total 300\nTotal 300\n",
		"blkio.throttle.io_serviced_recursive":      "7:0 Read 0\n7:0 Write 0\n8:0 Read 1\n8:0 Write 2\n8:0 Total 3\nTotal 3\n",
	})
	write(t, filepath.Join(v2, "free"), map[string]string{
		"cpu.stat": "usage_usec 0\n", "cpu.max": "max 100000\n", "memory.current": "0\n", "memory.max": "max\n", "pids.max": "max\n",
		"memory.stat": "inactive_file 0\n",
	})
	write(t, filepath.Join(v1, "free"), map[string]string{
		"cpuacct.usage": "0\n", "cpu.cfs_quota_us": "-1\n", "memory.usage_in_bytes": "0\n",
		"memory.limit_in_bytes": "9223372036854771712\n",
		"pids.max":              "max\n", "memory.stat": "total_inactive_file 0\n",
	})
	old := shim.Hierarchy{Mount: v1, Controllers: []string{"cpu", "cpuacct", "memory", "blkio", "pids"}}
	for mode, list := range map[string][]shim.Hierarchy{
		"v1": {old}, "hybrid": {old, {Mount: v2, V2: true}},
		"v2": {{Mount: v2, V2: true, Controllers: []string{"cpu", "memory", "io", "pids"}}},
	} {
		r, err := newReader(shim.Cgroups{Hierarchies: list})
		if err != nil {
			t.Fatal(err)
		}
		got, err := r.Details("/p")
		want := Details{
			Usage: Usage{Time: got.Time, CPU: 5e7, Memory: 4096, WorkingSet: 4000}, User: 3e7, System: 2e7,
			Periods: 9, Throttled: 4, ThrottledTime: 7000, Quota: 25000, Period: 100000,
			RSS: 11, Cache: 12, Mapped: 13, Swap: 14, Faults: 15, MajorFaults: 16, Peak: 5000, Limit: 8192, OOMKills: 2,
			Threads: 6, MaxThreads: 60, IO: []IO{{"8:0", 1, 2, 100, 200}},
		}
		if p := (Pressure{Stall{40, 1.5, 2, 3}, Stall{Total: 5}}); mode == "v2" {
			want.Pressure = &Pressures{p, p, p}
		}
		if err != nil || !reflect.DeepEqual(got, want) || r.Processes("/p") != 2 {
			t.Errorf("%s: %v\n got %+v\nwant %+v", mode, err, got, want)
		}
		if got, err := r.Details("/free"); err != nil || got.Quota+got.Limit+got.MaxThreads != 0 {
			t.Errorf("%s: without limits: %+v, %v", mode, got, err)
		}
	}
}

func TestInterfaces(t *testing.T) {
	const counters = ": 1 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0\n"
	text := "Inter-|   Receive\n face |bytes packets\n    lo" + counters + "whp0123" + counters + "bad\xff" + counters + "  eth0" + counters
	if got, want := parseInterfaces(text), []Interface{{"eth0", Traffic{1, 2, 3, 4}, Traffic{5, 6, 7, 8}}}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	for i := range 1000 {
		text += fmt.Sprint("dummy", i, counters)
	}
	if got := parseInterfaces(text); len(got) != maxInterfaces {
		t.Errorf("%d interfaces, want %d", len(got), maxInterfaces)
	}
}

func TestHost(t *testing.T) {
	if h, err := ReadHost(); err != nil || h.Booted.Unix() == 0 || h.Limit == 0 || h.Threads == 0 || h.MaxThreads < h.Threads {
		t.Errorf("%+v, %v", h, err)
	}
	if fs, err := FilesystemOf(os.TempDir()); err != nil || fs.Capacity == 0 || fs.Available > fs.Capacity {
		t.Errorf("%+v, %v", fs, err)
	}
}

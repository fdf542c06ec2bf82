package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"
	"strings"
	"time"

	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const (
	idlePods = 30
	// A node with scrapedPods is scraped so many times.
	scrapedPods, scrapes = 100, 20
	// idleGoal is the goal for the bytes that one replica of an idle cluster writes per
	// day.
	idleGoal = 50 << 20
	// calm is how long the cluster is left alone before it is considered idle.
	calm = time.Minute
)

// idle measures how much the replicas of an idle cluster write: all bytes that the
// kernel counts for their processes, for any file.
func (b *bench) idle(ctx context.Context) (err error) {
	d, err := b.newBed(ctx, 3, 2, b.bin)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.close(ctx)) }()
	if err := d.runPods(ctx, idlePods); err != nil {
		return err
	}
	if err := pause(ctx, min(calm, b.idleFor)); err != nil {
		return err
	}
	before, err := d.written(ctx)
	if err != nil {
		return err
	}
	revision, err := d.revision(ctx)
	if err != nil {
		return err
	}
	nodeBefore, err := d.nodeCost(ctx)
	if err != nil {
		return err
	}
	start := time.Now()
	if err := pause(ctx, b.idleFor); err != nil {
		return err
	}
	after, err := d.written(ctx)
	if err != nil {
		return err
	}
	nodeAfter, err := d.nodeCost(ctx)
	if err != nil {
		return err
	}
	now, err := d.revision(ctx)
	if err != nil {
		return err
	}
	took := time.Since(start)
	t := &table{
		title: "What an idle cluster writes",
		about: fmt.Sprintf("3 controld, 2 noded, %d pods that do nothing, %s after the last one runs. What the kernel counts as written "+
			"for each process (write_bytes of /proc/PID/io: whole pages of all files), over %s, scaled to a day.",
			idlePods, calm, b.idleFor),
		head: []string{"", "since its start", "written", "a day", "goal"},
	}
	for _, m := range d.members {
		n := after[m.Name] - before[m.Name]
		day := float64(n) * (24 * time.Hour).Seconds() / took.Seconds()
		t.add("controld on "+m.Name, mebi(before[m.Name]), fmt.Sprintf("%.1f KiB", float64(n)/1024),
			fmt.Sprintf("%.1f MB", day/1e6), goal(day <= idleGoal, "≤ 50 MB"))
	}
	t.note("Meanwhile the cluster's revision went up by %d.", now-revision)
	b.out.show(t)

	scrape, size, err := d.scrapeCost(ctx)
	if err != nil {
		return err
	}
	t = &table{
		title: "What an idle node costs, and a scrape",
		about: fmt.Sprintf("The node with the %d pods, over the same time: the processor time of its whole cgroup "+
			"(noded, shims and pods), and noded's writes. Then noded's processor time for one request of /metrics/cadvisor with gzip, "+
			"through the API server, as the mean of %d.", idlePods, scrapes),
		head: []string{"", "measured", "goal"},
	}
	share, written := (nodeAfter.host-nodeBefore.host).Seconds()/took.Seconds(), nodeAfter.written-nodeBefore.written
	t.add("written while idle", fmt.Sprintf("%d bytes", written), goal(written == 0, "nothing"))
	t.add("share of a processor while idle", fmt.Sprintf("%.2f %%", 100*share), goal(share < 0.005, "< 0.5 %"))
	t.add(fmt.Sprintf("a scrape with %d pods (%s of text)", scrapedPods, mebi(int64(size))),
		fmt.Sprintf("%.0f ms", scrape.Seconds()*1000), goal(scrape < 100*time.Millisecond, "< 100 ms"))
	b.out.show(t)
	return nil
}

// cost is what the node n1 has used so far.
type cost struct {
	host, noded time.Duration
	written     int64 // by noded
}

func (d *bed) nodeCost(ctx context.Context) (c cost, err error) {
	pid, err := d.Pid(ctx, "n1")
	if err != nil {
		return c, err
	}
	if c.host, err = hostTime(pid, "n1"); err != nil {
		return c, err
	}
	var t unix.Timespec
	if err := unix.ClockGettime(int32(^pid<<3|2), &t); err != nil { // the process's CPU clock, see clock_getcpuclockid(3)
		return c, fmt.Errorf("processor time of noded: %w", err)
	}
	c.noded = time.Duration(t.Nano())
	c.written, err = writtenBy(pid)
	return c, err
}

// scrapeCost fills n1 with pods, and returns the processor time and the size of a scrape.
func (d *bed) scrapeCost(ctx context.Context) (each time.Duration, size int, err error) {
	w, err := d.watchPods(ctx)
	if err != nil {
		return 0, 0, err
	}
	defer w.stop()
	for i := idlePods; i < scrapedPods; i++ {
		if _, err := w.start(ctx, fmt.Sprint("scraped", i), "n1"); err != nil {
			return 0, 0, err
		}
	}
	if err := pause(ctx, settle); err != nil {
		return 0, 0, err
	}
	before, err := d.nodeCost(ctx)
	if err != nil {
		return 0, 0, err
	}
	for range scrapes {
		text, err := d.kube.CoreV1().RESTClient().Get().AbsPath("/api/v1/nodes/n1/proxy/metrics/cadvisor").DoRaw(ctx)
		if err != nil {
			return 0, 0, fmt.Errorf("scrape n1: %w", err)
		}
		if n := bytes.Count(text, []byte("\ncontainer_memory_rss{container=\"c\"")); n != scrapedPods {
			return 0, 0, fmt.Errorf("the scrape has %d containers, want %d", n, scrapedPods)
		}
		size = len(text)
	}
	after, err := d.nodeCost(ctx)
	return (after.noded - before.noded) / scrapes, size, err
}

// runPods creates pods and waits until they are running. It does not delete them.
func (d *bed) runPods(ctx context.Context, n int) error {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Minute)
	defer cancel()
	w, err := d.watchPods(ctx)
	if err != nil {
		return err
	}
	defer w.stop()
	_, _, err = w.startMany(ctx, n, "n1")
	return err
}

// written returns the number of bytes that each controld has written.
func (d *bed) written(ctx context.Context) (map[string]int64, error) {
	out := map[string]int64{}
	for _, m := range d.members {
		host, err := d.Pid(ctx, m.Name)
		if err != nil {
			return nil, err
		}
		if out[m.Name], err = writtenBy(host); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func writtenBy(pid int) (int64, error) {
	b, err := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
	if err != nil {
		return 0, err
	}
	_, rest, _ := strings.Cut(string(b), "\nwrite_bytes: ")
	count, _, _ := strings.Cut(rest, "\n")
	return strconv.ParseInt(count, 10, 64)
}

// revision returns the cluster's current revision.
func (d *bed) revision(ctx context.Context) (int64, error) {
	list, err := d.kube.CoreV1().Namespaces().List(ctx, metav1.ListOptions{Limit: 1})
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(list.ResourceVersion, 10, 64)
}

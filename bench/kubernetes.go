package main

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/wherry-project/wherry/internal/testbed"
)

// The files of the repository that show the comparison, besides bench/results.md.
const (
	comparisonPage  = "docs/performance.md"
	comparisonChart = "docs/kubernetes.svg"
	chartPage       = "README.md"
)

// figure is one measurement of one system.
type figure struct {
	name  string
	value float64 // less is better
	text  string
	goal  float64       // for Kubernetes' value ÷ Wherry's; 0 for none
	limit time.Duration // the goal for Wherry's own time; 0 for none
}

// comparison holds the same figures of both systems.
type comparison struct {
	wherry, upstream []figure
	versions         string
	images           *registry
}

func (c comparison) ratio(i int) float64 { return c.upstream[i].value / c.wherry[i].value }

// kubernetes measures Wherry beside Kubernetes.
func (b *bench) kubernetes(ctx context.Context) error {
	if err := checkUpstream(b.upstream); err != nil {
		return err
	}
	if b.root != "" { // fail before the measurements
		for _, page := range []string{comparisonPage, chartPage} {
			if _, _, err := around(filepath.Join(b.root, page), "kubernetes"); err != nil {
				return err
			}
		}
	}
	n := b.counts()
	unchanged, err := recordSysctls()
	if err != nil {
		return err
	}
	c, err := b.compare(ctx, n)
	if err := errors.Join(err, unchanged()); err != nil {
		return err
	}
	t := &table{
		title: "Beside Kubernetes",
		about: fmt.Sprintf("Wherry and %s, one after the other, each alone on one host with a new ext4, driven by the same client. %s "+
			"Times are medians. Memory is the PSS of everything but the pods' own programs. "+
			"The big image has %d MB in %d layers, %d MB packed. The lived-in cluster has %v.",
			c.versions, upstreamAbout, c.images.plain/1e6, strings.Count(n.layers, ",")+1, c.images.packed/1e6, n.household),
		head: []string{"", "Wherry", "Kubernetes", "times better", "goal"},
	}
	for i, f := range c.wherry {
		met := ""
		if f.goal > 0 {
			met = goal(c.ratio(i) >= f.goal, fmt.Sprint("≥ ", f.goal))
		} else if f.limit > 0 {
			met = goal(f.value <= f.limit.Seconds(), "≤ "+duration(f.limit))
		}
		t.add(f.name, f.text, c.upstream[i].text, fmt.Sprintf("%.1f", c.ratio(i)), met)
	}
	b.out.show(t)
	if b.root == "" {
		return nil
	}
	t.head = t.head[:4]
	page := &report{to: io.Discard}
	chart := &report{to: io.Discard}
	page.showAt("##", t)
	chart.print("\n[![How many times better than Kubernetes on one node](%s)](%s)\n", comparisonChart, comparisonPage)
	return errors.Join(os.WriteFile(filepath.Join(b.root, comparisonChart), c.chart(), 0o644),
		page.save(filepath.Join(b.root, comparisonPage), "kubernetes"), chart.save(filepath.Join(b.root, chartPage), "kubernetes"))
}

// compare measures both systems in each scene.
func (b *bench) compare(ctx context.Context, n counts) (c comparison, err error) {
	if c.images, err = b.newRegistry(ctx, n.layers, n.rounds); err != nil {
		return c, err
	}
	for _, scene := range scenes() {
		if b.scene != "" && b.scene != scene.name {
			continue
		}
		err := b.withSystems(ctx, c.images, func(ctx context.Context, wherry, upstream *system) {
			c.versions = upstream.upstreamVersions(ctx, b.upstream)
			for _, s := range []*system{wherry, upstream} {
				if ctx.Err() == nil {
					scene.measure(s, ctx, n)
				}
			}
			c.wherry = append(c.wherry, wherry.figures...)
			c.upstream = append(c.upstream, upstream.figures...)
		})
		if err != nil {
			return c, fmt.Errorf("scene %s: %w", scene.name, err)
		}
	}
	return c, nil
}

// withSystems calls use with a new testbed, which has Wherry on the host c1 and Kubernetes on n1. Neither has been started.
// The registry listens on the client's host.
func (b *bench) withSystems(ctx context.Context, images *registry, use func(ctx context.Context, wherry, upstream *system)) (err error) {
	if err := b.closeBeds(ctx); err != nil { // they would share pages of the programs
		return err
	}
	d := &bed{name: "compare", dir: b.dir}
	defer func() { err = errors.Join(err, d.close(ctx)) }()
	d.Testbed, err = testbed.Up(ctx, testbed.Options{
		Name: d.name, Dir: d.dir, Bin: b.bin, Members: 1, Nodes: 1, HostsOnly: true, Disk: 8 << 30,
	})
	if err != nil {
		return err
	}
	hosts, err := d.Machines() // client, member, node
	if err != nil {
		return err
	}
	registryAt := hosts[0].Address.String() + ":5000"
	files, err := upstreamCredentials(hosts[2].Name, hosts[2].Address.String(), hosts[0].Address.String())
	if err != nil {
		return err
	}
	maps.Copy(files, upstreamFiles(b.upstream, registryAt+"/bench:pause"))
	stop, err := d.serveRegistry(ctx, registryAt, files, images)
	if err != nil {
		return err
	}
	defer stop()

	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	newSystem := func(name string, host testbed.Machine) *system {
		s := &system{
			bed: d.Testbed, host: host.Name, address: host.Address.String(), images: registryAt + "/bench",
			fail: func(err error) { fail(fmt.Errorf("%s: %w", name, err)) }, seen: map[string]time.Time{}, changed: make(chan struct{}),
			kubectl: filepath.Join(b.upstream, "kubectl"),
		}
		for name, content := range files {
			s.check(d.WriteFile(s.host, benchConfig+name, []byte(content), 0o600))
		}
		return s
	}
	wherry := newSystem("Wherry", hosts[1])
	upstream := newSystem("Kubernetes", hosts[2])
	wherry.start = func(ctx context.Context) { wherry.startWherry(ctx, b.bin) }
	upstream.start = func(ctx context.Context) { upstream.startUpstream(ctx, b.upstream) }
	use(ctx, wherry, upstream)
	return context.Cause(ctx)
}

// serveRegistry serves images by HTTPS on the client's host.
func (d *bed) serveRegistry(ctx context.Context, address string, files map[string]string, images *registry) (stop func(), err error) {
	certificate, err := tls.X509KeyPair([]byte(files["server.crt"]), []byte(files["key.pem"]))
	if err != nil {
		return nil, err
	}
	l, err := d.Listen(ctx, testbed.Client, "tcp", address)
	if err != nil {
		return nil, err
	}
	server := &http.Server{Handler: images, ReadHeaderTimeout: time.Minute, ErrorLog: log.New(io.Discard, "", 0)}
	var serving sync.WaitGroup
	l = tls.NewListener(l, &tls.Config{Certificates: []tls.Certificate{certificate}})
	serving.Go(func() { _ = server.Serve(l) }) // a failure shows in the pulls
	return func() { server.Close(); serving.Wait() }, nil
}

// chart returns an SVG file with a bar for each figure that has a goal. Its colours suit a light and a dark page.
func (c comparison) chart() []byte {
	const left, width, step = 270, 330, 20
	var rows []int
	longest := 1.0
	for i, f := range c.wherry {
		if f.goal > 0 || f.limit > 0 {
			rows = append(rows, i)
			longest = max(longest, c.ratio(i))
		}
	}
	height := (len(rows) + 1) * step
	svg := fmt.Appendf(nil, `<svg xmlns="http://www.w3.org/2000/svg" width="780" height="%d" font-family="sans-serif" font-size="13" `+
		`fill="#768390"><text x="%d" y="14" font-weight="bold">times better than Kubernetes, on one node</text>`+"\n", height+8, left)
	for row, i := range rows {
		y := (row+1)*step + 4
		bar := width * c.ratio(i) / longest
		svg = fmt.Appendf(svg, `<text x="%d" y="%d" text-anchor="end">%s</text>`+
			`<rect x="%d" y="%d" width="%.0f" height="14" fill="#2f81f7"/><text x="%.0f" y="%d">%.1f: %s, not %s</text>`+"\n",
			left-8, y+12, c.wherry[i].name, left, y, bar, left+bar+6, y+12, c.ratio(i), c.wherry[i].text, c.upstream[i].text)
	}
	return append(svg, "</svg>\n"...)
}

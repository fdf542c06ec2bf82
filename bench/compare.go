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

const (
	// comparisonPage shows the comparisons, besides bench/results.md.
	comparisonPage = "docs/reference/performance.md"
	// otherBuild is the name of the peer that -against selects.
	otherBuild = "the other build"
)

// product is Wherry or a peer.
type product struct {
	name     string
	start    func(*system, context.Context)
	versions func(*system, context.Context) string
	// prelude begins each script. It provides those of the commands kubectl and compose that the product has, and $up_flags.
	prelude string
}

// wherryIn returns the product whose programs are in a directory.
func wherryIn(bin string) product {
	return product{
		name:  "Wherry",
		start: func(s *system, ctx context.Context) { s.startWherry(ctx, bin) },
		versions: func(s *system, ctx context.Context) string {
			return strings.TrimSpace(s.shell(ctx, "controld --version"))
		},
		prelude: fmt.Sprintf(`PATH=%q:$PATH; kubectl() { wherry "$@"; }; compose() { wherry compose "$@"; }
			export XDG_CACHE_HOME=/var/cache # the hosts share ~/.cache with the machine
			up_flags="--yes --size 1536Mi"`, bin),
	}
}

// scene is a series of measurements that begins with new hosts in each round.
type scene struct {
	name    string
	measure func(*pair, context.Context)
	// keepsHosts means that the setup is too slow to repeat. measure is then called once, and takes all rounds.
	keepsHosts bool
}

// compare measures Wherry beside a peer, or beside the build of -against. Each round goes through all scenes, so the rounds of a
// row are spread over the run, unless its scene keeps its hosts.
func (b *bench) compare(ctx context.Context, peer product, images *registry, scenes ...scene) (c comparison, err error) {
	if b.against != "" {
		peer = wherryIn(b.against)
		peer.name = otherBuild
	}
	unchanged, err := recordSysctls()
	if err != nil {
		return c, err
	}
	defer func() { err = errors.Join(err, unchanged()) }()
	c.peerName = peer.name
	var own, peers []*reading
	for round := range b.counts().rounds {
		for _, scene := range scenes {
			if (b.scene != "" && b.scene != scene.name) || (scene.keepsHosts && round > 0) {
				continue
			}
			err := b.withSystems(ctx, images, []product{wherryIn(b.bin), peer}, func(ctx context.Context, systems []*system) {
				c.versions = peer.versions(systems[1], ctx)
				p := &pair{counts: b.counts(), systems: systems, selected: b.steps}
				p.begin(round)
				scene.measure(p, ctx)
				own = append(own, systems[0].readings...)
				peers = append(peers, systems[1].readings...)
			})
			if err != nil {
				if len(c.wherry) > 0 { // these have taken many minutes
					b.out.show(c.results("A later scene has failed."))
				}
				return c, fmt.Errorf("round %d, scene %s: %w", round+1, scene.name, err)
			}
			c.wherry = summarize(own)
			c.peer = summarize(peers)
		}
	}
	if len(c.wherry) == 0 {
		return c, errors.New("-scene and -steps select nothing; bench/results.md lists their names")
	}
	return c, nil
}

// publish prints a comparison. With -write, it also writes the part's table and chart into the manual.
func (b *bench) publish(part string, c comparison, about string) error {
	t := c.results(about)
	b.out.show(t)
	if costs := c.costs(); len(costs.rows) > 0 {
		b.out.show(costs)
	}
	if b.root == "" {
		return nil
	}
	t.head = t.head[:4]
	t.note("![How many times better than %s](../figures/%s.svg)", c.peerName, part)
	page := &report{to: io.Discard}
	page.showAt("##", t)
	return errors.Join(os.WriteFile(filepath.Join(b.root, "docs", "figures", part+".svg"), c.chart(), 0o644),
		page.save(filepath.Join(b.root, comparisonPage), part))
}

// withSystems calls use with a new testbed, which has a host for each of one or two products. They have not been started.
// The registry listens on the client's host.
func (b *bench) withSystems(ctx context.Context, images *registry, products []product, use func(context.Context, []*system)) (err error) {
	if err := b.closeBeds(ctx); err != nil { // they would share pages of the programs
		return err
	}
	d := &bed{name: "compare", dir: b.dir}
	defer func() { err = errors.Join(err, d.close(ctx)) }()
	d.Testbed, err = testbed.Up(ctx, testbed.Options{
		Name: d.name, Dir: d.dir, Bin: b.bin, Members: 1, Nodes: 1, HostsOnly: true, Disk: 12 << 30,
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
	var systems []*system
	for i, p := range products {
		s := &system{
			product: p,
			bed:     d.Testbed,
			host:    hosts[1+i].Name,
			address: hosts[1+i].Address.String(),
			images:  registryAt + "/bench",
			fail:    func(err error) { fail(fmt.Errorf("%s: %w", p.name, err)) },
			changed: make(chan struct{}),
		}
		for name, content := range files {
			s.check(d.WriteFile(s.host, benchConfig+name, []byte(content), 0o600))
		}
		systems = append(systems, s)
	}
	use(ctx, systems)
	for _, s := range systems {
		s.powerOff(ctx)
	}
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

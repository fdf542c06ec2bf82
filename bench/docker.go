package main

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/wherry-project/wherry/internal/testkit/hostguard"
)

var (
	//go:embed testdata/load.c
	loadSource string
	//go:embed testdata/swarm.sh
	swarmFunctions string
)

const projectsAbout = "The five services have a volume each, of 1.5 GiB under Wherry. The services of the large project each have " +
	"a published port, and a health check every 10 s. Docker waits that long before the first check, and Wherry does not. " +
	"A boot follows a power cut, before which the disk was synced."

// docker measures Wherry beside Docker Compose.
func (b *bench) docker(ctx context.Context) error {
	c, err := b.compareProjects(ctx, dockerIn(b.engine), func(p *pair, ctx context.Context) {
		p.measureCommands(ctx)
		p.measureRestartAndRun(ctx)
	})
	if err != nil {
		return err
	}
	return b.publish("docker", c, projectsAbout)
}

// swarm measures Wherry beside a Swarm of one node.
func (b *bench) swarm(ctx context.Context) error {
	peer := dockerIn(b.engine)
	peer.name = "Swarm"
	peer.prelude += "\n" + swarmFunctions
	peer.versions = (*system).engineVersion
	peer.start = func(s *system, ctx context.Context) {
		s.startDocker(ctx, b.engine)
		s.shell(ctx, "[[ -e /var/lib/engine/swarm/state.json ]] || docker swarm init --advertise-addr $NODE")
	}
	c, err := b.compareProjects(ctx, peer, (*pair).measureCommands)
	if err != nil {
		return err
	}
	for _, f := range c.wherry {
		f.goal = min(f.goal, 1)
	}
	return b.publish("swarm", c, projectsAbout+" Swarm publishes ports on the host and balances by DNS, which needs no IPVS. "+
		"Its commands are `stack deploy`, `stack rm`, `stack ps`, `service logs`, and `exec` after a `ps` for the container's name. "+
		"The first two return early, so their figures include a `docker ps` every 0.2 s until the containers run or are gone.")
}

func (b *bench) compareProjects(ctx context.Context, peer product, commands func(*pair, context.Context)) (comparison, error) {
	if usable := isVisibleToHosts(b.engine) && !strings.HasPrefix(b.engine, "/opt/"); b.against == "" && !usable {
		return comparison{}, errors.New("-docker needs an absolute path outside /opt, /var and /run; `make bench` sets it")
	}
	images, err := b.newRegistry(ctx, "lib", 0)
	if err != nil {
		return comparison{}, err
	}
	if err := b.addPrograms(ctx, images); err != nil {
		return comparison{}, err
	}
	return b.compare(ctx, peer, images,
		scene{name: "commands", measure: commands},
		scene{name: "large", measure: (*pair).measureLargeProject},
		scene{name: "loads", measure: (*pair).measureLoads})
}

func dockerPath(dir string) string { return dir + "/usr/bin:" + dir + "/usr/sbin" }

// dockerIn returns the product that scripts/docker.sh has unpacked into a directory. Compose is called directly, which is faster
// than by `docker compose`.
func dockerIn(dir string) product {
	return product{
		name:  "Docker",
		start: func(s *system, ctx context.Context) { s.startDocker(ctx, dir) },
		versions: func(s *system, ctx context.Context) string {
			return s.engineVersion(ctx) + " with Compose " + strings.TrimSpace(s.exec(ctx, "cat", dir+"/compose-version"))
		},
		prelude: fmt.Sprintf(`export PATH=%q:$PATH DOCKER_CONFIG=/run/docker-config; compose() { docker-compose "$@"; }`, dockerPath(dir)),
	}
}

func (s *system) engineVersion(ctx context.Context) string {
	version, _, _ := strings.Cut(s.shell(ctx, "dockerd --version"), ",")
	return strings.Replace(version, " version", "", 1)
}

func (s *system) startDocker(ctx context.Context, dir string) {
	s.exec(ctx, hostguard.Docker()...)
	s.shell(ctx, "mount -t tmpfs tmpfs /opt; echo {} >/run/dockerd.json") // containerd writes to /opt, which is the machine's
	if ctx.Err() != nil {
		return
	}
	s.spawn(ctx, dockerPath(dir), dir+"/usr/sbin/dockerd", "--config-file=/run/dockerd.json", "--data-root=/var/lib/engine")
	s.shell(ctx, "for ((i = 0; i < 3000; i++)); do [[ -S /run/docker.sock ]] && break; sleep 0.02; done; docker version")
}

// addPrograms adds the image with the tag programs, which has PostgreSQL, nginx, busybox and load.c.
func (b *bench) addPrograms(ctx context.Context, r *registry) error {
	if err := compile(ctx, loadSource, filepath.Join(b.dir, "load")); err != nil {
		return err
	}
	assemble := exec.CommandContext(ctx, "sh", "-ec", `cd "$(mktemp -d -p .)"; chmod 755 .
		tar -xf "${WHERRY_PROGRAMS:?is not set; make bench sets it}"; mv ../load .
		mkdir -p bin etc tmp data; chmod 1777 tmp; chown 1000 data
		cp /bin/busybox bin; ln -s busybox bin/sh; ln -s usr/lib/postgresql/*/bin postgres
		printf 'root:x:0:0::/:\nweb:x:1000:1000::/:\n' >etc/passwd; echo web:x:1000: >etc/group
		tar -c .`)
	var said strings.Builder
	assemble.Dir = b.dir
	assemble.Stderr = &said
	layer, err := assemble.Output()
	if err != nil {
		return fmt.Errorf("assemble the image of the programs: %w: %s", err, &said)
	}
	return r.add("programs", nil, []segment{newSegment(layer)})
}

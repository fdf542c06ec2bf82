package main

import (
	"context"
	_ "embed"
	"fmt"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/testbed"
)

//go:embed testdata/loads.yaml
var loadsProject string

const (
	projectFile = "/var/lib/bench/compose.yaml"
	composeUp   = "compose up -d $up_flags"
	// checkInterval is that of the large project's health checks.
	checkInterval = 10 * time.Second
)

// servingProject returns a Compose file with services s0, s1 and so on. more returns the further keys of a service.
func servingProject(services int, more func(i int) string) string {
	text := "version: '3.8'\nservices:\n"
	for i := range services {
		text += fmt.Sprintf("  s%d: {image: '$IMAGES:serve0', hostname: s%[1]d, environment: {NODE: $NODE, LINES: '100'}, "+
			"restart: unless-stopped, deploy: {endpoint_mode: dnsrr}, %s}\n", i, more(i))
	}
	return text
}

// deploy starts both systems with a project.
func (p *pair) deploy(ctx context.Context, project string) {
	for _, s := range p.inOrder(0) {
		s.prelude += "\nexport COMPOSE_FILE=" + projectFile
		s.boot(ctx)
		s.check(s.bed.WriteFile(s.host, projectFile, []byte(project), 0o644))
		if s.kubeconfig != "" {
			s.shell(ctx, "kubectl wait --timeout=5m --for=create --for=condition=Ready node/"+s.host)
		}
		s.perform(ctx, script(composeUp), 0)
	}
}

// script returns an action that records nothing.
func script(text string) action {
	return func(s *system, ctx context.Context, _ int) { s.shell(ctx, text) }
}

// command returns an action that records the time of a script, which must print want.
func command(figure string, goal float64, text, want string) action {
	return func(s *system, ctx context.Context, _ int) { s.took(figure, s.timed(ctx, text, want), goal) }
}

// measureCommands times what people type, with five services.
func (p *pair) measureCommands(ctx context.Context) {
	project := servingProject(5, func(i int) string { return fmt.Sprintf("volumes: ['v%d:/data']", i) })
	p.deploy(ctx, project+"volumes: {v0: {}, v1: {}, v2: {}, v3: {}, v4: {}}\n")
	p.run(ctx,
		step{name: "unchanged", turns: 2 * p.turns, measure: command("up -d, unchanged", 1.5, composeUp, "")},
		step{name: "ps", turns: 2 * p.turns, measure: command("ps", 1.5, "compose ps", "s4")},
		step{name: "exec", turns: 2 * p.turns, measure: command("exec", 1.5, "compose exec -T s0 /serve echo pong", "pong")},
		step{name: "logs", turns: 2 * p.turns, measure: command("logs", 1.5, "compose logs s0", "line 100")},
		step{
			name:    "down",
			turns:   2,
			measure: command("down, five services", 2, "compose down", ""),
			undo:    command("up -d, five services", 1, composeUp, ""),
		},
	)
}

// measureRestartAndRun continues measureCommands with the commands that Swarm lacks.
func (p *pair) measureRestartAndRun(ctx context.Context) {
	p.run(ctx,
		step{name: "restart", turns: 2, measure: command("restart, five services", 2, "compose restart", "")},
		step{name: "run", turns: 2, measure: command("run --rm", 3, "compose run --rm -T s0 echo pong", "pong")},
	)
}

// measureLargeProject takes the figures of many services with ports and health checks.
func (p *pair) measureLargeProject(ctx context.Context) {
	p.deploy(ctx, servingProject(p.services, func(i int) string {
		return fmt.Sprintf("ports: [{target: 80, published: %d, mode: host}], healthcheck: {test: [CMD, /serve, check], interval: %v}",
			8000+i, checkInterval)
	}))
	size := fmt.Sprintf(", %d services", p.services)
	p.observe(ctx, p.rest, checkInterval, processorGauge("idle processor time"+size, 5), memoryGauge("memory"+size, 2))
	p.run(ctx, step{
		name:    "up",
		turns:   1,
		prepare: command("down"+size, 1, "compose down", ""),
		measure: command("up -d"+size, 5, composeUp, ""),
	})
	for _, s := range p.inOrder(0) {
		s.shutDown(ctx)
	}
	p.inTurns(ctx, "boot", 1, func(s *system, ctx context.Context, _ int) {
		s.boot(ctx)
		services := podNames("s", p.services)
		s.took("boot → all run"+size, s.await(ctx, "Program", services...).Sub(s.booted), 1)
		s.took("boot → all healthy"+size, s.await(ctx, "Program healthy", services...).Sub(s.booted), 1)
		s.shutDown(ctx)
	})
}

// measureLoads takes the figures of a volume and of the network.
func (p *pair) measureLoads(ctx context.Context) {
	const inDatabase = "compose exec -T db "
	p.deploy(ctx, loadsProject)
	for _, s := range p.inOrder(0) {
		s.shell(ctx, "until "+inDatabase+"/postgres/pg_isready; do ((SECONDS < 300)); sleep 1; done")
		s.shell(ctx, inDatabase+"/postgres/pgbench --initialize --scale 5; sync")
	}
	load := func(figure string, u unit, goal float64, text string) action {
		return func(s *system, ctx context.Context, _ int) {
			s.recordRate(figure, u, goal, s.shell(ctx, inDatabase+text))
		}
	}
	withSync := func(verb string, goal float64) step {
		const writes = 500 // as in load.c
		return step{name: verb, turns: p.turns, measure: func(s *system, ctx context.Context, turn int) {
			before := s.diskCounter(ctx, flushes)
			load("volume: "+verb+"s with sync", asRate, goal, "/load "+verb+" /data/log")(s, ctx, turn)
			s.record("volume: disk flushes for each "+verb, asNumber, (s.diskCounter(ctx, flushes)-before)/writes, 0)
		}}
	}
	const pgbench = "/postgres/pgbench --client 4 --transactions 250 | sed -n 's/^tps = //p'"
	p.run(ctx,
		withSync("append", 0.95),
		withSync("overwrite", 0),
		step{name: "write", turns: p.turns, measure: load("volume: sequential writes", asThroughput, 0.95, "/load write /data/file")},
		step{name: "pgbench", turns: p.turns, measure: load("volume: pgbench, 4 clients", asRate, 0.95, pgbench)},
		step{name: "stream", turns: p.turns, measure: load("a stream between two services", asThroughput, 1, "/load fetch web")},
	)
	p.inTurns(ctx, "requests", 2, (*system).requests)
}

// requests loads the published port from the client's host.
func (s *system) requests(ctx context.Context, _ int) {
	out, err := s.bed.Exec(ctx, testbed.Client, "wrk", "-t1", "-c16", "-d1", "http://"+s.address+":8080/small")
	s.check(err)
	if strings.Contains(out, "Socket errors") || strings.Contains(out, "Non-2xx") {
		s.fail(fmt.Errorf("requests have failed: %s", out))
	}
	_, rate, _ := strings.Cut(out, "Requests/sec:")
	s.recordRate("requests through a published port", asRate, 1, rate)
}

// recordRate records the rate with which a program's output begins.
func (s *system) recordRate(figure string, u unit, goal float64, output string) {
	var rate float64
	if _, err := fmt.Sscan(output, &rate); err != nil || rate <= 0 {
		s.fail(fmt.Errorf("%s: the output %q has no rate", figure, output))
	}
	s.record(figure, u, 1/rate, goal)
}

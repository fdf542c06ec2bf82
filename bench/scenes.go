package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	defaultPods = "/api/v1/namespaces/default/pods"
	defaultJobs = "/apis/batch/v1/namespaces/default/jobs"
	deployments = "/apis/apps/v1/namespaces/default/deployments"
	mapClients  = 64
)

// counts sizes the comparisons.
type counts struct {
	rounds              int
	turns               int // of a short step in each round
	burst, resident     int // pods
	job, replicas, maps int
	services            int           // of the large Compose project
	rest                time.Duration // before idle systems are measured
	layers              string        // see bigLayers
	household
}

func (b *bench) counts() counts {
	if b.quick {
		return counts{
			rounds: 1, turns: 1, burst: 2, resident: 2, job: 2, replicas: 1, maps: 100, services: 2, rest: time.Second, layers: "lib",
			household: household{kinds: operators, apps: 2, secrets: 2, releases: 1, idle: 3 * time.Second},
		}
	}
	return counts{
		rounds: b.rounds, turns: 5, burst: 100, resident: 30, job: 50, replicas: 10, maps: 5000, services: 20,
		rest: 30 * time.Second, layers: bigLayers,
		household: household{kinds: 140, apps: 60, secrets: 200, releases: 30, idle: b.idle},
	}
}

// measureEmpty takes the figures of a cluster without applications. Memory comes first, while little has happened.
func (p *pair) measureEmpty(ctx context.Context) {
	for _, s := range p.inOrder(0) { // the first boot creates the cluster and pulls the image
		s.boot(ctx)
		s.firstPod(ctx, "first", "serve0")
		s.shutDown(ctx)
	}
	p.inTurns(ctx, "boot", 1, func(s *system, ctx context.Context, _ int) {
		s.boot(ctx)
		s.took("boot → first pod's program runs", s.firstPod(ctx, "boot", "serve0").Sub(s.booted), 0)
		s.shutDown(ctx)
	})
	for _, s := range p.inOrder(0) {
		s.boot(ctx)
		s.firstPod(ctx, "second", "serve1")
		s.watch(ctx, defaultJobs)
		s.watch(ctx, deployments)
	}
	p.observe(ctx, p.rest, p.rest/3, processorGauge("idle processor time", 0), memoryGauge("idle memory", 8))
	residents := podNames("resident", p.resident)
	for _, s := range p.inOrder(0) {
		s.create(ctx, "serve0", "", residents...)
		s.await(ctx, "Running", residents...)
	}
	p.observe(ctx, p.rest, 0, memoryGauge(fmt.Sprintf("memory with %d pods", p.resident), 7))
	p.run(ctx, p.execs(residents[0]))
	for _, s := range p.inOrder(0) {
		s.remove(ctx, residents...)
	}
	p.run(ctx, p.singlePods(), p.latePort(), p.bursts(), p.jobs(), p.rollouts(), p.pulls())
	p.measureAPI(ctx)
}

// shutDown is powerOff without the loss of recent writes.
func (s *system) shutDown(ctx context.Context) {
	s.exec(ctx, "sync", "-f", "/var")
	s.powerOff(ctx)
}

func duration(d time.Duration) string {
	if d >= time.Second {
		return fmt.Sprintf("%.1f s", d.Seconds())
	}
	return millis(d)
}

// podSpec returns the spec of a pod. more has further fields of the container, each followed by a comma.
func (s *system) podSpec(restart, tag, more string) string {
	return fmt.Sprintf(`{"restartPolicy": %q, "containers": [{%s "name": "c", "image": "%s:%s", "env": [{"name": "NODE", "value": %q}]}]}`,
		restart, more, s.images, tag, s.address)
}

func (s *system) pod(name, tag, more string) string {
	return fmt.Sprintf(`{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": %q}, "spec": %s}`, name, s.podSpec("Always", tag, more))
}

// create creates pods, 16 at a time, and returns the time before the first request.
func (s *system) create(ctx context.Context, tag, more string, names ...string) time.Time {
	began := time.Now()
	parallel(len(names), 16, func(_, i int) { s.do(ctx, "POST", defaultPods, s.pod(names[i], tag, more)) })
	return began
}

// remove deletes pods and returns the time until they were gone.
func (s *system) remove(ctx context.Context, names ...string) time.Duration {
	began := time.Now()
	parallel(len(names), 16, func(_, i int) { s.do(ctx, "DELETE", defaultPods+"/"+names[i], "") })
	return s.await(ctx, "DELETED", names...).Sub(began)
}

// removeOwner deletes a Job or Deployment and waits until no pod is left.
func (s *system) removeOwner(ctx context.Context, path string) {
	s.do(ctx, "DELETE", path+"?propagationPolicy=Background", "")
	s.retry(ctx, func() error {
		size, err := s.try(ctx, 0, "GET", defaultPods+"?limit=1", "")
		if size > 500 { // more than an empty list
			return fmt.Errorf("pods of %s are left", path)
		}
		return err
	})
}

// parallel calls f for 0 to n-1 from several workers.
func parallel(n, workers int, f func(worker, i int)) {
	var next atomic.Int64
	var wg sync.WaitGroup
	for w := range min(n, workers) {
		wg.Go(func() {
			for i := int(next.Add(1)); i <= n; i = int(next.Add(1)) {
				f(w, i-1)
			}
		})
	}
	wg.Wait()
}

func podNames(prefix string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprint(prefix, i))
	}
	return names
}

// firstPod creates a pod as soon as the API accepts it, and returns the time at which its program ran.
func (s *system) firstPod(ctx context.Context, name, tag string) time.Time {
	s.retry(ctx, func() error { _, err := s.try(ctx, 0, "POST", defaultPods, s.pod(name, tag, "")); return err })
	s.watch(ctx, defaultPods)
	s.await(ctx, "Running", name)
	s.remove(ctx, name)
	return s.await(ctx, "Program", name)
}

func (p *pair) singlePods() step {
	return step{
		name:  "pod",
		turns: p.turns,
		prepare: func(s *system, ctx context.Context, turn int) {
			offset := (p.round*p.turns + turn) * 370 % 1000
			s.check(pause(ctx, time.Duration(offset)*time.Millisecond)) // out of step with either system's timers
		},
		measure: func(s *system, ctx context.Context, turn int) {
			name := fmt.Sprint("single", turn)
			began := s.create(ctx, "serve0", "", name)
			s.took("create a pod → Running", s.await(ctx, "Running", name).Sub(began), 14)
			s.took("create a pod → its program runs", s.await(ctx, "Program", name).Sub(began), 0)
		},
		undo: func(s *system, ctx context.Context, turn int) {
			s.took("delete a pod → gone", s.remove(ctx, fmt.Sprint("single", turn)), 0)
		},
	}
}

func (p *pair) latePort() step {
	return step{
		name:  "ready",
		turns: 1,
		measure: func(s *system, ctx context.Context, turn int) {
			name := fmt.Sprint("late", turn)
			s.create(ctx, "serve0", `"args": ["300"], "readinessProbe": {"httpGet": {"port": 80}},`, name)
			s.took("start → Ready, port opens after 300 ms", s.await(ctx, "Ready", name).Sub(s.await(ctx, "Program", name)), 1)
		},
		undo: func(s *system, ctx context.Context, turn int) { s.remove(ctx, fmt.Sprint("late", turn)) },
	}
}

func (p *pair) bursts() step {
	pods := func(turn int) []string { return podNames(fmt.Sprint("burst", turn, "-"), p.burst) }
	return step{
		name:  "burst",
		turns: 1,
		measure: func(s *system, ctx context.Context, turn int) {
			began := s.create(ctx, "serve0", "", pods(turn)...)
			s.took(fmt.Sprintf("%d pods at once → Running", p.burst), s.await(ctx, "Running", pods(turn)...).Sub(began), 8)
		},
		undo: func(s *system, ctx context.Context, turn int) { s.remove(ctx, pods(turn)...) },
	}
}

func (p *pair) jobs() step {
	return step{
		name:  "job",
		turns: 1,
		measure: func(s *system, ctx context.Context, turn int) {
			name := fmt.Sprint("job", turn)
			began := time.Now()
			s.do(ctx, "POST", defaultJobs, fmt.Sprintf(`{"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": %q},
				"spec": {"completions": %d, "parallelism": 10, "template": {"spec": %s}}}`,
				name, p.job, s.podSpec("Never", "serve0", `"args": ["echo", "x"],`)))
			s.took(fmt.Sprintf("Job of %d pods, 10 at a time", p.job), s.await(ctx, "Complete", name).Sub(began), 10)
		},
		undo: func(s *system, ctx context.Context, turn int) {
			s.removeOwner(ctx, fmt.Sprint(defaultJobs, "/job", turn))
		},
	}
}

func (p *pair) rollouts() step {
	name := func(turn int) string { return fmt.Sprint("web", turn) }
	return step{
		name:  "rollout",
		turns: 1,
		prepare: func(s *system, ctx context.Context, turn int) {
			s.do(ctx, "POST", deployments, fmt.Sprintf(`{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": %q},
				"spec": {"replicas": %d, "selector": {"matchLabels": {"app": "web"}},
				"template": {"metadata": {"labels": {"app": "web"}}, "spec": %s}}}`,
				name(turn), p.replicas, s.podSpec("Always", "serve0", "")))
			s.await(ctx, "Rolled1", name(turn))
		},
		measure: func(s *system, ctx context.Context, turn int) {
			began := time.Now()
			patch := `{"spec": {"template": {"spec": ` + s.podSpec("Always", "serve1", "") + `}}}`
			s.do(ctx, "PATCH", deployments+"/"+name(turn), patch, "Content-Type", "application/merge-patch+json")
			s.took(fmt.Sprintf("rollout of %d replicas", p.replicas), s.await(ctx, "Rolled2", name(turn)).Sub(began), 0)
		},
		undo: func(s *system, ctx context.Context, turn int) { s.removeOwner(ctx, deployments+"/"+name(turn)) },
	}
}

func (p *pair) execs(pod string) step {
	return step{
		name:  "exec",
		turns: p.turns,
		measure: func(s *system, ctx context.Context, _ int) {
			took, err := s.echo(ctx, pod)
			s.check(err)
			s.took("exec round trip", took, 4)
		},
	}
}

// echo runs a command in a pod over a new WebSocket, as kubectl does. It returns the time from the TLS handshake until
// the output and the exit status have arrived.
func (s *system) echo(ctx context.Context, pod string) (time.Duration, error) {
	raw, err := s.bed.Dial(ctx, s.host, "tcp", s.address+":6443")
	if err != nil {
		return 0, err
	}
	defer raw.Close()
	began := time.Now()
	config := s.tls.Clone()
	config.ServerName = s.address
	conn := tls.Client(raw, config)
	if err = conn.SetDeadline(began.Add(time.Minute)); err == nil {
		_, err = fmt.Fprintf(conn, "GET %s/%s/exec?command=/serve&command=echo&command=pong&stdout=true HTTP/1.1\r\nHost: %s\r\n"+
			"Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n"+
			"Sec-WebSocket-Protocol: v5.channel.k8s.io\r\n\r\n", defaultPods, pod, s.address)
	}
	var got []byte
	for chunk := make([]byte, 4096); !bytes.Contains(got, []byte("pong\n")) || !bytes.Contains(got, []byte(`"Success"`)); {
		if err != nil {
			return 0, fmt.Errorf("exec: %w after %q", err, got)
		}
		var n int
		n, err = conn.Read(chunk)
		got = append(got, chunk[:n]...)
	}
	return time.Since(began), nil
}

func (p *pair) pulls() step {
	return step{
		name:  "pull",
		turns: 1,
		measure: func(s *system, ctx context.Context, turn int) {
			name := fmt.Sprint("big", turn)
			began := s.create(ctx, name, "", name)
			s.took("pull a big image → its program runs", s.await(ctx, "Program", name).Sub(began), 3)
			s.await(ctx, "Running", name)
		},
		undo: func(s *system, ctx context.Context, turn int) {
			s.remove(ctx, fmt.Sprint("big", turn))
			s.exec(ctx, "sync", "-f", "/var") // a system that has not synced must not slow the next measurement
		},
	}
}

// measureAPI reads and creates ConfigMaps. The creates come last, since they lengthen the list.
func (p *pair) measureAPI(ctx context.Context) {
	const maps = "/api/v1/namespaces/default/configmaps"
	create := func(s *system, ctx context.Context, client, i int) {
		_, err := s.try(ctx, client, "POST", maps,
			fmt.Sprintf(`{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"m%d"},"data":{"v":"%0256d"}}`, i, i))
		s.check(err)
	}
	get := func(s *system, ctx context.Context, client, i int) {
		_, err := s.try(ctx, client, "GET", fmt.Sprint(maps, "/m", i%p.maps), "")
		s.check(err)
	}
	rate := func(verb string, goal float64, call func(s *system, ctx context.Context, client, i int)) step {
		calls := p.maps / 10
		return step{name: verb, turns: p.turns, measure: func(s *system, ctx context.Context, turn int) {
			began := time.Now()
			parallel(calls, mapClients, func(client, i int) { call(s, ctx, client, p.maps+turn*calls+i) })
			s.record(fmt.Sprintf("%s ConfigMaps, %d clients", verb, mapClients), asRate, time.Since(began).Seconds()/float64(calls), goal)
		}}
	}
	list := func(format, media string, goal float64) step {
		return step{name: "list", turns: p.turns, measure: func(s *system, ctx context.Context, _ int) {
			began := time.Now()
			s.do(ctx, "GET", maps, "", "Accept", media)
			s.took(fmt.Sprintf("list %d ConfigMaps, %s", p.maps, format), time.Since(began), goal)
		}}
	}
	steps := []step{list("JSON", "application/json", 3), list("protobuf", protobufMedia, 0), rate("get", 0, get), rate("create", 4, create)}
	if !slices.ContainsFunc(steps, func(st step) bool { return p.selected.MatchString(st.name) }) {
		return
	}
	for _, s := range p.inOrder(0) {
		parallel(p.maps, mapClients, func(client, i int) { create(s, ctx, client, i) })
	}
	p.run(ctx, steps...)
}

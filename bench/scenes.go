package main

import (
	"bytes"
	"context"
	"crypto/tls"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

const (
	defaultPods = "/api/v1/namespaces/default/pods"
	mapsOfScene = "/api/v1/namespaces/maps/configmaps"
	mapClients  = 64
)

// counts sizes the comparison.
type counts struct {
	rounds                  int // of boots, pulls, rollouts and late ports
	single, burst, resident int // pods
	job, replicas, maps     int
	rest                    time.Duration // before memory is measured, and for measuring idle processor time
	layers                  string        // see bigLayers
	household
}

func (b *bench) counts() counts {
	if b.quick {
		return counts{
			rounds: 1, single: 2, burst: 2, resident: 2, job: 2, replicas: 1, maps: 100, rest: time.Second, layers: "lib",
			household: household{kinds: operators, apps: 2, secrets: 2, releases: 1, idle: 3 * time.Second},
		}
	}
	return counts{
		rounds: 3, single: 30, burst: 100, resident: 30, job: 50, replicas: 10, maps: 5000, rest: 30 * time.Second, layers: bigLayers,
		household: household{kinds: 140, apps: 60, secrets: 200, releases: 30, idle: b.idle},
	}
}

// scene is a series of measurements that begins with a new cluster.
type scene struct {
	name    string
	measure func(*system, context.Context, counts)
}

func scenes() []scene {
	return []scene{{"lived-in", (*system).measureLivedIn}, {"empty", (*system).measureEmpty}}
}

// measureEmpty takes the figures of a cluster without applications. Memory comes first, while little has happened.
func (s *system) measureEmpty(ctx context.Context, n counts) {
	var boots samples
	for i := range n.rounds + 1 { // the first boot creates the cluster and pulls the images
		if i > 0 {
			s.powerOff(ctx)
		}
		on, began := s.boot(ctx)
		boots = append(boots, s.firstPod(on, fmt.Sprint("boot", i), fmt.Sprint("serve", i%2)).Sub(began))
		if i == n.rounds {
			s.idle(on, n)
			for _, step := range []func(context.Context, counts){
				s.singlePods, s.latePort, s.burst, s.job, s.rollout, s.execs, s.pulls, s.api,
			} {
				step(on, n)
			}
		}
	}
	s.took("boot → first pod's program runs", boots[1:], 0)
	s.powerOff(ctx)
}

// took records the median of durations.
func (s *system) took(name string, all samples, goal float64) {
	s.figures = append(s.figures, figure{name: name, value: all.at(50).Seconds(), text: duration(all.at(50)), goal: goal})
}

// sized records an amount of memory or data.
func (s *system) sized(name string, bytes int64, goal float64) {
	s.figures = append(s.figures, figure{name: name, value: float64(bytes), text: fmt.Sprint(bytes>>20, " MiB"), goal: goal})
}

// idleProcessor waits for length, and records the processor time that the host has used meanwhile.
func (s *system) idleProcessor(ctx context.Context, name string, length time.Duration, goal float64) {
	share := s.processorShare(ctx, length)
	s.figures = append(s.figures, figure{name: name, value: share, text: percent(share), goal: goal})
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

func (s *system) idle(ctx context.Context, n counts) {
	s.check(pause(ctx, n.rest))
	s.idleProcessor(ctx, "idle processor time", n.rest, 0)
	s.sized("idle memory", s.memory(ctx), 8)
	pods := podNames("resident", n.resident)
	s.create(ctx, "serve0", "", pods...)
	s.await(ctx, "Running", pods...)
	s.check(pause(ctx, n.rest))
	s.sized(fmt.Sprintf("memory with %d pods", n.resident), s.memory(ctx), 7)
	s.remove(ctx, pods...)
}

func (s *system) singlePods(ctx context.Context, n counts) {
	var program, running, gone samples
	pods := podNames("single", n.single)
	for i, name := range pods {
		s.check(pause(ctx, time.Duration(30+i*37%100)*time.Millisecond)) // out of step with either system's timers
		began := s.create(ctx, "serve0", "", name)
		program = append(program, s.await(ctx, "Program", name).Sub(began))
		running = append(running, s.await(ctx, "Running", name).Sub(began))
	}
	for _, name := range pods {
		gone = append(gone, s.remove(ctx, name))
	}
	s.took("create a pod → its program runs", program, 0)
	s.took("create a pod → Running", running, 14)
	s.took("delete a pod → gone", gone, 0)
}

func (s *system) latePort(ctx context.Context, n counts) {
	var ready samples
	for _, name := range podNames("late", n.rounds) {
		s.create(ctx, "serve0", `"args": ["300"], "readinessProbe": {"httpGet": {"port": 80}},`, name)
		ready = append(ready, s.await(ctx, "Ready", name).Sub(s.await(ctx, "Program", name)))
		s.remove(ctx, name)
	}
	s.took("start → Ready, port opens after 300 ms", ready, 0)
	s.figures[len(s.figures)-1].limit = 500 * time.Millisecond
}

func (s *system) burst(ctx context.Context, n counts) {
	pods := podNames("burst", n.burst)
	began := s.create(ctx, "serve0", "", pods...)
	s.took(fmt.Sprintf("%d pods at once → Running", n.burst), samples{s.await(ctx, "Running", pods...).Sub(began)}, 10)
	s.remove(ctx, pods...)
}

func (s *system) job(ctx context.Context, n counts) {
	const jobs = "/apis/batch/v1/namespaces/default/jobs"
	s.watch(ctx, jobs)
	began := time.Now()
	s.do(ctx, "POST", jobs, fmt.Sprintf(`{"apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": "job"},
		"spec": {"completions": %d, "parallelism": 10, "template": {"spec": %s}}}`,
		n.job, s.podSpec("Never", "serve0", `"args": ["echo", "x"],`)))
	s.took(fmt.Sprintf("Job of %d pods, 10 at a time", n.job), samples{s.await(ctx, "Complete", "job").Sub(began)}, 10)
	s.removeOwner(ctx, jobs+"/job")
}

func (s *system) rollout(ctx context.Context, n counts) {
	const deployments = "/apis/apps/v1/namespaces/default/deployments"
	s.watch(ctx, deployments)
	s.do(ctx, "POST", deployments, fmt.Sprintf(`{"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "web"},
		"spec": {"replicas": %d, "selector": {"matchLabels": {"app": "web"}},
		"template": {"metadata": {"labels": {"app": "web"}}, "spec": %s}}}`,
		n.replicas, s.podSpec("Always", "serve0", "")))
	s.await(ctx, "Rolled1", "web")
	var rolled samples
	for i := range n.rounds {
		began := time.Now()
		patch := `{"spec": {"template": {"spec": ` + s.podSpec("Always", "serve1", fmt.Sprintf(`"args": ["%d"],`, i)) + `}}}`
		s.do(ctx, "PATCH", deployments+"/web", patch, "Content-Type", "application/merge-patch+json")
		rolled = append(rolled, s.await(ctx, fmt.Sprint("Rolled", i+2), "web").Sub(began))
	}
	s.took(fmt.Sprintf("rollout of %d replicas", n.replicas), rolled, 0)
	s.removeOwner(ctx, deployments+"/web")
}

func (s *system) execs(ctx context.Context, n counts) {
	s.create(ctx, "serve0", "", "exec")
	s.await(ctx, "Running", "exec")
	var trips samples
	for i := 0; i < n.single && ctx.Err() == nil; i++ {
		took, err := s.echo(ctx, "exec")
		s.check(err)
		trips = append(trips, took)
	}
	s.took("exec round trip", trips, 5)
	s.remove(ctx, "exec")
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

func (s *system) pulls(ctx context.Context, n counts) {
	var pulled samples
	for _, name := range podNames("big", n.rounds) {
		began := s.create(ctx, name, "", name)
		pulled = append(pulled, s.await(ctx, "Program", name).Sub(began))
		s.await(ctx, "Running", name)
		s.remove(ctx, name)
		s.exec(ctx, "sync", "-f", "/var") // a system that has not synced must not slow its next measurement
	}
	s.took("pull a big image → its program runs", pulled, 3)
}

func (s *system) api(ctx context.Context, n counts) {
	s.do(ctx, "POST", "/api/v1/namespaces", `{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "maps"}}`)
	get := func(client int, path string, header ...string) {
		_, err := s.try(ctx, client, "GET", mapsOfScene+path, "", header...)
		s.check(err)
	}
	for client := range systemConnections {
		get(client, "")
	}
	rate := func(name string, calls int, goal float64, call func(client, i int)) {
		began := time.Now()
		parallel(calls, mapClients, call)
		each := time.Since(began).Seconds() / float64(calls)
		name = fmt.Sprintf("%s, %d clients", name, mapClients)
		s.figures = append(s.figures, figure{name: name, value: each, text: perSecond(1 / each), goal: goal})
	}
	rate("create ConfigMaps", n.maps, 5, func(client, i int) {
		_, err := s.try(ctx, client, "POST", mapsOfScene,
			fmt.Sprintf(`{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"m%d"},"data":{"v":"%0256d"}}`, i, i))
		s.check(err)
	})
	rate("get ConfigMaps", 2*n.maps, 0, func(client, i int) { get(client, fmt.Sprint("/m", i%n.maps)) })
	list := func(format, media string, goal float64) {
		var lists samples
		for range 3 * n.rounds {
			began := time.Now()
			get(0, "", "Accept", media)
			lists = append(lists, time.Since(began))
		}
		s.took(fmt.Sprintf("list %d ConfigMaps, %s", n.maps, format), lists, goal)
	}
	list("JSON", "application/json", 3)
	list("protobuf", protobufMedia, 0)
}

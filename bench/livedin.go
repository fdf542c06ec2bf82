package main

import (
	"context"
	"crypto/rand"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"github.com/wherry-project/wherry/internal/cli/definitions"
)

const definitionsPath = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions"

// household sizes the lived-in scene.
type household struct {
	kinds             int // generated definitions, besides those of the Gateway API
	apps              int // each is a Deployment with one pod, a Service and a ConfigMap
	secrets, releases int // the first Secrets are as large as helm's releases
	idle              time.Duration
}

func (h household) String() string {
	return fmt.Sprintf("the Gateway API's definitions and %d more with CEL rules, %d operators that watch and renew a Lease every %v, "+
		"%d pods with HTTP and exec probes, %[4]d Services, and %d Secrets of which %d are helm's releases",
		h.kinds, operators, renewEvery, h.apps, h.secrets, h.releases)
}

// measureLivedIn takes the figures of a cluster that is in use. The idle figures come before the first reboot, so they include
// what the installation has left behind.
func (p *pair) measureLivedIn(ctx context.Context) {
	for _, s := range p.systems {
		s.boot(ctx)
		s.firstPod(ctx, "first", "serve0")
		s.installGatewayAPI(ctx)
		s.moveIn(ctx, p.household)
	}
	p.systems[0].check(pause(ctx, 11*p.idle)) // until the caches of the installation have expired
	written := gauge{
		name:       "lived-in: written in an idle minute",
		unit:       func(rate float64) string { return inBytes(rate * time.Minute.Seconds()) },
		goal:       3,
		read:       (*system).bytesWritten,
		cumulative: true,
	}
	p.inEachRound(func() {
		p.observe(ctx, 0, p.idle, processorGauge("lived-in: idle processor time", 6), written, memoryGauge("lived-in: memory", 9))
	})
	p.inEachRound(func() { p.inTurns(ctx, "get", p.turns, (*system).coldGet) })
	for _, s := range p.systems {
		s.shutDown(ctx)
	}
	boot := func(s *system, ctx context.Context, _ int) {
		s.boot(ctx)
		s.retry(ctx, func() error { _, err := s.try(ctx, 0, "GET", "/readyz", ""); return err })
		s.watch(ctx, defaultPods)
		s.runOperators(ctx, p.kinds)
		ready := s.await(ctx, readySinceBoot, podNames("app", p.apps)...)
		s.took(fmt.Sprintf("lived-in: power on → %d pods Ready", p.apps), ready.Sub(s.booted), 5)
		s.shutDown(ctx)
	}
	p.inEachRound(func() { p.inTurns(ctx, "boot", 1, boot) })
}

// inEachRound repeats a measurement on the same hosts.
func (p *pair) inEachRound(measure func()) {
	for round := range p.rounds {
		p.begin(round)
		measure()
	}
}

// post creates an object.
func (s *system) post(ctx context.Context, path string, o any) {
	body, err := json.Marshal(o)
	s.check(err)
	s.do(ctx, "POST", path, string(body))
}

func (s *system) installGatewayAPI(ctx context.Context) {
	all, err := definitions.Standard()
	s.check(err)
	for _, definition := range all {
		s.post(ctx, definitionsPath, definition)
	}
	s.retry(ctx, func() error {
		_, err := s.try(ctx, 0, "GET", "/apis/gateway.networking.k8s.io/v1/httproutes", "")
		return err
	})
}

// moveIn creates the rest of the scene, and returns when its operators run and its pods are ready. The pods must be watched.
func (s *system) moveIn(ctx context.Context, h household) {
	for i := range operators {
		s.installOperator(ctx, i)
	}
	for k := range customKind(h.kinds) {
		s.post(ctx, definitionsPath, k.definition())
	}
	for k := range customKind(h.kinds) {
		s.retry(ctx, func() error { _, err := s.try(ctx, 0, "GET", k.path(), ""); return err })
		if k%3 == 0 { // most kinds of a real cluster have no objects
			s.post(ctx, k.path(), k.example("first"))
			s.post(ctx, k.path(), k.example("second"))
		}
	}
	s.runOperators(ctx, h.kinds)
	for i := range h.secrets {
		size := 500 + i*97%5000
		if i < h.releases {
			size = 20_000 + i*97_000%400_000
		}
		s.createSecret(ctx, fmt.Sprint("app", i), size)
	}
	apps := podNames("app", h.apps)
	for i, name := range apps {
		s.installApp(ctx, name, i%4 == 0)
	}
	s.await(ctx, readySinceBoot, apps...)
}

// createSecret creates a Secret with size bytes of base64, which is how helm stores a compressed release.
func (s *system) createSecret(ctx context.Context, name string, size int) {
	random := make([]byte, size*3/4)
	rand.Read(random)
	s.post(ctx, "/api/v1/namespaces/default/secrets", object{
		"apiVersion": "v1", "kind": "Secret", "metadata": object{"name": name},
		"stringData": object{"content": base64.StdEncoding.EncodeToString(random)},
	})
}

// installApp creates an app whose pod has a readiness probe and a liveness probe, at the default period of 10 s. exec chooses the
// type of the liveness probe.
func (s *system) installApp(ctx context.Context, name string, exec bool) {
	meta := object{"name": name}
	labels := object{"app": name}
	readiness := object{"httpGet": object{"port": 80}}
	liveness := readiness
	if exec {
		liveness = object{"exec": object{"command": []string{"/serve", "echo", "alive"}}, "timeoutSeconds": 5}
	}
	s.post(ctx, "/api/v1/namespaces/default/configmaps", object{
		"apiVersion": "v1", "kind": "ConfigMap", "metadata": meta, "data": object{"config": strings.Repeat("setting: value\n", 100)},
	})
	s.post(ctx, "/api/v1/namespaces/default/services", object{
		"apiVersion": "v1", "kind": "Service", "metadata": meta, "spec": object{"selector": labels, "ports": []object{{"port": 80}}},
	})
	pod := object{
		"containers": []object{{
			"name": "c", "image": s.images + ":serve0", "env": []object{{"name": "NODE", "value": s.address}},
			"readinessProbe": readiness, "livenessProbe": liveness, "volumeMounts": []object{{"name": "config", "mountPath": "/config"}},
		}},
		"volumes": []object{{"name": "config", "configMap": meta}},
	}
	s.post(ctx, deployments, object{
		"apiVersion": "apps/v1", "kind": "Deployment", "metadata": meta,
		"spec": object{"selector": object{"matchLabels": labels}, "template": object{"metadata": object{"labels": labels}, "spec": pod}},
	})
}

// bytesWritten syncs the host's disk, and returns how much the block device has received, including the journal.
func (s *system) bytesWritten(ctx context.Context) float64 {
	s.exec(ctx, "sync", "-f", "/var")
	return 512 * s.diskCounter(ctx, writtenSectors)
}

// The columns of a block device's statistics; see Linux's Documentation/block/stat.rst.
const (
	writtenSectors = 7
	flushes        = 16
)

func (s *system) diskCounter(ctx context.Context, column int) (count float64) {
	_, err := fmt.Sscan(s.shell(ctx, fmt.Sprintf("awk '{ print $%d }' /sys/dev/block/$(mountpoint -d /var)/stat", column)), &count)
	s.check(err)
	return count
}

// coldGet runs the system's own kubectl, which has to discover the API first.
func (s *system) coldGet(ctx context.Context, turn int) {
	command := fmt.Sprintf("kubectl --kubeconfig %s --cache-dir /run/kubectl%d-%d get pods", s.kubeconfig, s.round, turn)
	s.took("lived-in: cold wherry get, kubectl get", s.timed(ctx, command, "app0"), 2)
}

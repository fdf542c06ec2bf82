package certs

import (
	"context"
	"encoding/pem"
	"maps"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/wherry-project/wherry/internal/base/certparse"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/ingress/kube"
	"github.com/wherry-project/wherry/internal/routing"
)

// eventLife is the time after which the API server removes an Event, so that a lasting problem needs a new one.
const eventLife = time.Hour

// reporter creates the Events of one loop, without repeating them in every pass.
type reporter struct {
	store *Store
	last  map[string]report // by managed name
}

type report struct {
	source routing.Source
	cause  string
	at     time.Time
}

func newReporter(s *Store) reporter { return reporter{s, map[string]report{}} }

// warn reports a problem, unless a problem with the same cause was reported within eventLife.
func (r reporter) warn(ctx context.Context, source routing.Source, name, cause, message string) {
	if last := r.last[name]; last.source != source || last.cause != cause || time.Since(last.at) >= eventLife {
		r.store.Log.Warn("obtain certificate failed", "name", name, "message", message)
		r.send(ctx, source, name, cause, kube.Warning, "CertificateFailed", message)
	}
}

func (r reporter) issued(ctx context.Context, source routing.Source, name, message string) {
	if last := r.last[name]; last.source != source || last.cause != message {
		r.send(ctx, source, name, message, kube.Normal, "CertificateIssued", message)
	}
}

func (r reporter) send(ctx context.Context, source routing.Source, name, cause, eventType, reason, message string) {
	r.last[name] = report{source, cause, time.Now()}
	if err := r.store.API.Event(ctx, source, eventType, reason, message); err != nil && ctx.Err() == nil {
		r.store.Log.Warn("create event failed", "name", name, "err", err)
	}
}

func (r reporter) forgetOthers(names map[string]routing.Source) {
	maps.DeleteFunc(r.last, func(name string, _ report) bool { return !hasKey(names, name) })
}

var expiry = telemetry.Gauge("wherry_ingress_certificate_expiry_timestamp_seconds", "origin name",
	"When a certificate expires, or 0 if it is missing. The origin is acme, secret, or ca for the ingress CA itself.").Desc()

// expiries is the collector of the metric expiry.
type expiries struct{ *Store }

func (expiries) Describe(to chan<- *prometheus.Desc) { to <- expiry }

func (e expiries) Collect(to chan<- prometheus.Metric) {
	send := func(origin, name, chain string) {
		to <- prometheus.MustNewConstMetric(expiry, prometheus.GaugeValue, notAfter(chain), origin, name)
	}
	cfg, w := e.current()
	for key, pair := range cfg.KeyPairs {
		send("secret", key, pair.Certificate)
	}
	for name := range w.acme {
		chain := ""
		if c := e.acme.certificate(name); c != nil {
			chain = string(c.Secret.Data[chainKey])
		}
		send("acme", name, chain)
	}
	if len(w.ca) > 0 {
		e.ca.lock.Lock()
		chain := e.ca.pair.Certificate
		e.ca.lock.Unlock()
		send("ca", routing.CASecret, chain)
	}
}

func notAfter(chain string) float64 {
	for block, rest := pem.Decode([]byte(chain)); block != nil; block, rest = pem.Decode(rest) {
		if leaf, err := certparse.Certificate(block.Bytes); err == nil {
			return float64(leaf.NotAfter.Unix())
		}
	}
	return 0
}

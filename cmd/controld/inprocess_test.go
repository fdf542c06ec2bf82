package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/wherry-project/wherry/internal/base/configfile"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/cluster/memberconfig"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testkit"
)

// runInProcess creates a cluster on the host, and runs the daemon in the test's process until the test ends.
// wrap may replace the daemon's parts.
func (h *host) runInProcess(change func(*memberconfig.Config), wrap ...func(daemon.Part) daemon.Part) *controld {
	t := h.t
	t.Helper()
	if out, err := h.do("init", "--admin-kubeconfig", h.kubeconfig()); err != nil {
		t.Fatalf("init: %v\n%s", err, out)
	}
	cfg := memberconfig.Defaults()
	cfg.AdminKubeconfig = h.kubeconfig()
	if err := configfile.Load(filepath.Join(h.dir, "controld.yaml"), true, &cfg, new(pflag.FlagSet)); err != nil {
		t.Fatal(err)
	}
	change(&cfg)
	h.log = &logBuffer{}
	d, err := open(t.Context(), cfg, slog.New(slog.NewTextHandler(h.log, nil)))
	if err != nil {
		t.Fatal(err)
	}
	d.notify = &daemon.Notifier{}
	parts := d.parts()
	for _, w := range wrap {
		for i := range parts {
			parts[i] = w(parts[i])
		}
	}
	run, stop := context.WithCancel(context.WithoutCancel(t.Context()))
	ended, up := make(chan error, 1), make(chan struct{})
	go func() { ended <- daemon.Run(run, d.log, func() { close(up) }, parts...) }()
	t.Cleanup(func() {
		stop()
		if err := <-ended; err != nil {
			t.Errorf("controld: %v", err)
		}
		if t.Failed() {
			t.Logf("log:\n%s", h.log)
		}
	})
	select {
	case <-up:
	case <-time.After(patience):
		t.Fatal("controld did not start")
	}
	return d
}

// TestExtensionsSeeNoMemberCertificate checks that the certificate that a member shows to extensions gives no rights.
func TestExtensionsSeeNoMemberCertificate(t *testing.T) {
	d := newHost(t, "c1").runInProcess(func(*memberconfig.Config) {})
	var shown *tls.Certificate
	testkit.Eventually(t, patience, func() (err error) { // until the store has the CA
		shown, err = d.webhooks.Certificate()
		return err
	})
	leaf, err := x509.ParseCertificate(shown.Certificate[0])
	if err != nil {
		t.Fatal(err)
	}
	if _, err := d.verifier.Certificate(leaf); err == nil || leaf.Subject.CommonName != pki.FrontProxyUser {
		t.Errorf("extensions see %v, and the cluster answers it with %v", leaf.Subject, err)
	}
}

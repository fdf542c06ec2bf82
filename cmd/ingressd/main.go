// Ingressd serves Ingresses and Gateways. It is not started by hand: while one exists, the cluster runs it as a DaemonSet,
// from an image that noded makes of the program beside it. It writes the access log to standard output, and its own log to
// standard error.
//
// It accepts certificates with a negative serial number, which the backends of some appliances have.
//
//go:debug x509negativeserial=1
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/base/telemetry"
	"github.com/wherry-project/wherry/internal/ingress"
	"github.com/wherry-project/wherry/internal/ingress/kube"
	"github.com/wherry-project/wherry/internal/routing"
)

// version is set by the build.
var version = "unknown"

func main() {
	showVersion := flag.Bool("version", false, "print the version")
	flag.Parse()
	if *showVersion {
		fmt.Println(routing.Name, "version", version)
		return
	}
	ctx, stop := daemon.Signals(context.Background())
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "ingressd:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	key, err := os.ReadFile(filepath.Join(routing.KeyDir, "key"))
	if errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("%w; do not start ingressd by hand: the cluster runs it as soon as an Ingress exists", err)
	} else if err != nil {
		return err
	}
	api, err := kube.InCluster()
	if err != nil {
		return err
	}
	var machine syscall.Sysinfo_t
	if err := syscall.Sysinfo(&machine); err != nil {
		return fmt.Errorf("read the size of the memory: %w", err)
	}
	memory := int64(machine.Totalram) * int64(machine.Unit)
	if os.Getenv("GOGC") == "" {
		go daemon.TuneHeap(ctx, daemon.HeapConfig{Percent: 50, Headroom: 6 << 20, Every: 5 * time.Second, Rest: 2 << 20})
	}
	log := telemetry.NewLogger(os.Stderr, slog.LevelInfo)
	log.Info("starting", "version", version)
	port := func(n int) string { return fmt.Sprint(":", n) }
	return ingress.Run(ctx, ingress.Config{
		API: api, Key: key, StateDir: routing.StateDir, MaxHeap: min(max(memory/8, 128<<20), 1<<30),
		HTTP: port(routing.HTTPPort), HTTPS: port(routing.HTTPSPort), DNS: port(routing.DNSPort), Status: port(routing.StatusPort),
		Log: log, AccessLog: os.Stdout, Registry: telemetry.NewRegistry(routing.Name, version),
	})
}

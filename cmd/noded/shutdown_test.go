package main

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/node/shutdown"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/store"
)

// When a machine shuts down, its node reports how the pods ended. They do not count as failed,
// and run again after the reboot, even without a control plane.
func TestPodsOutliveShutdown(t *testing.T) {
	c := up(t, 1)
	c.pod("p", "serve")
	c.is("p", corev1.PodRunning, true)
	c.node.Shutdown(t.Context(), shutdown.Config{Period: within, Critical: time.Second})
	p := c.is("p", corev1.PodRunning, false)
	if end := p.Status.ContainerStatuses[0].State.Terminated; end == nil || end.Reason != "NodeShutdown" || end.ExitCode != 0 {
		t.Errorf("status %+v", p.Status)
	}
	late := c.pod("late", "serve") // arrives too late to start
	c.eventually(func() error {
		snap, err := c.store.Snapshot(t.Context(), store.At{Level: store.Any})
		if err != nil {
			return err
		}
		n, err := store.Get[*corev1.Node](snap, api.Key{Resource: "nodes", Name: "n1"})
		if err != nil {
			return err
		}
		for _, cond := range n.Status.Conditions {
			if cond.Type == corev1.NodeReady && cond.Status == corev1.ConditionFalse && cond.Message == "node is shutting down" {
				return nil
			}
		}
		return fmt.Errorf("node is %+v", n.Status.Conditions)
	})
	c.stop()
	c.members[0].kill()
	rt := c.host.Open()
	defer rt.Close()
	list, err := rt.List(t.Context())
	if err != nil || len(list) != 1 || list[0].ID == string(late.UID) || list[0].Containers[0].State == runtime.Running {
		t.Errorf("after the shutdown there is %+v, %v", list, err)
	}
	c.clear()
	c.net.mu.Lock()
	c.net.pods, c.net.applied = nil, 0
	c.net.mu.Unlock()
	c.start()
	c.eventually(func() error {
		list, err := rt.List(t.Context())
		if err != nil {
			return err
		}
		for _, sb := range list {
			if sb.ID == string(p.UID) && len(sb.Containers) == 1 && sb.Containers[0].State == runtime.Running {
				return nil
			}
		}
		return fmt.Errorf("after the boot there is %+v", list)
	})
	c.members[0].start()
	c.is("p", corev1.PodRunning, true)
}

// Only a shutdown of the machine stops pods; a restart of noded does not.
func TestOnlyShutdownEndsPods(t *testing.T) {
	dir := t.TempDir()
	sock, err := net.ListenUnixgram("unixgram", &net.UnixAddr{Name: filepath.Join(dir, "notify"), Net: "unixgram"})
	if err != nil {
		t.Fatal(err)
	}
	defer sock.Close()
	t.Setenv("PATH", dir+":"+os.Getenv("PATH"))
	for state, want := range map[string]bool{"running": false, "degraded": false, "starting": false, "stopping": true} {
		if err := os.WriteFile(filepath.Join(dir, "systemctl"), []byte("#!/bin/sh\necho "+state+"\nexit 1\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		t.Setenv("NOTIFY_SOCKET", filepath.Join(dir, "notify"))
		notify, err := daemon.NewNotifier()
		if err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ended := false
		part := atShutdown(notify, slog.New(slog.DiscardHandler), shutdown.Config{Period: time.Minute},
			func(ctx context.Context, _ shutdown.Config) {
				ended = ctx.Err() == nil
			})
		if err := part.Run(ctx, cancel); err != nil || ended != want {
			t.Errorf("%s: the pods were ended: %v, want %v; %v", state, ended, want, err)
		}
		if !want {
			continue
		}
		buf := make([]byte, 256)
		if n, err := sock.Read(buf); err != nil || !strings.HasPrefix(string(buf[:n]), "EXTEND_TIMEOUT_USEC=120000000\n") {
			t.Errorf("systemd received %q, %v", buf[:n], err)
		}
	}
}

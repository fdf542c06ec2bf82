package network

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestSizeConntrack(t *testing.T) {
	for name, c := range map[string]struct {
		pidns  string
		mode   fs.FileMode // of nf_conntrack_buckets; 0 if the module is not loaded
		want   int64
		shrink bool
		result string
		err    error
	}{
		"1 GiB":             {initialPIDNamespace, 0o644, ConntrackEntries(1 << 30), false, "65536 16384", nil},
		"1 TiB":             {initialPIDNamespace, 0o644, ConntrackEntries(1 << 40), false, "4194304 1048576", nil},
		"large enough":      {initialPIDNamespace, 0o644, 4096, false, "8192 8192", nil},
		"setting":           {initialPIDNamespace, 0o644, 4096, true, "4096 8192", nil},
		"container":         {"pid:[4026532000]", 0o644, 65536, true, "8192 8192", ErrSharedKernel},
		"network namespace": {initialPIDNamespace, 0o444, 65536, true, "8192 8192", ErrSharedKernel},
		"not loaded":        {initialPIDNamespace, 0, 65536, true, "8192 ", fs.ErrNotExist},
	} {
		proc := t.TempDir()
		dir := filepath.Join(proc, "sys/net/netfilter")
		err := errors.Join(os.MkdirAll(dir, 0o700), os.MkdirAll(proc+"/self/ns", 0o700), os.Symlink(c.pidns, proc+"/self/ns/pid"),
			os.WriteFile(dir+"/nf_conntrack_max", []byte("8192"), 0o644))
		if c.mode != 0 {
			err = errors.Join(err, os.WriteFile(dir+"/nf_conntrack_buckets", []byte("8192"), c.mode))
		}
		if err != nil {
			t.Fatal(err)
		}
		err = sizeConntrack(proc, c.want, c.shrink)
		limit, _ := os.ReadFile(dir + "/nf_conntrack_max")
		buckets, _ := os.ReadFile(dir + "/nf_conntrack_buckets")
		if got := string(limit) + " " + string(buckets); got != c.result || !errors.Is(err, c.err) {
			t.Errorf("%s: %q, %v; want %q, %v", name, got, err, c.result, c.err)
		}
	}
}

func TestRaiseSharedLimits(t *testing.T) {
	const watches, neighbours = "fs/epoll/max_user_watches", "net/ipv4/neigh/default/gc_thresh3"
	for name, c := range map[string]struct {
		pidns        string
		before, want map[string]string
	}{
		"defaults, without IPv6": {initialPIDNamespace,
			map[string]string{watches: "1000", neighbours: "1024"}, map[string]string{watches: "2147483647", neighbours: "16384"}},
		"large enough":      {initialPIDNamespace, map[string]string{neighbours: "100000"}, map[string]string{neighbours: "100000"}},
		"network namespace": {initialPIDNamespace, map[string]string{watches: "1000"}, map[string]string{watches: "1000"}},
		"container": {"pid:[4026532000]",
			map[string]string{watches: "1000", neighbours: "1024"}, map[string]string{watches: "1000", neighbours: "1024"}},
	} {
		proc := t.TempDir()
		err := errors.Join(os.MkdirAll(proc+"/self/ns", 0o700), os.Symlink(c.pidns, proc+"/self/ns/pid"))
		for setting, value := range c.before {
			file := filepath.Join(proc, "sys", setting)
			err = errors.Join(err, os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(value), 0o644))
		}
		if err := errors.Join(err, raiseSharedLimits(proc)); err != nil {
			t.Fatal(err)
		}
		for setting, want := range c.want {
			if got, err := os.ReadFile(filepath.Join(proc, "sys", setting)); string(got) != want {
				t.Errorf("%s: %s is %q (%v), want %s", name, setting, got, err, want)
			}
		}
	}
}

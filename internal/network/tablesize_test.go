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

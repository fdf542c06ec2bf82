package archtest

import (
	"maps"
	"os"
	"strings"
	"testing"
	"testing/fstest"
)

// TestLayout checks this repository against its rules.
func TestLayout(t *testing.T) {
	found, err := Check(os.DirFS("../../.."), Wherry())
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range found {
		t.Error(f)
	}
}

// small returns the rules of the tree below.
func small() Rules {
	r := Wherry()
	r.Layers = []string{"", "network/nft runtime/shim", "api", "store raftstore/raftdisk network dns runtime/images",
		"raftstore runtime/runc runtime/runc/libct", "apiserver controllers/*", "cli"}
	r.Folders["dns"] = Folder{Node, "api"}
	r.TestOnly, r.Mechanisms = "testkit", "network dns runtime/images"
	return r
}

// tree returns a valid tree with one additional file.
func tree(name, text string) fstest.MapFS {
	fs := fstest.MapFS{}
	files := map[string]string{
		"gen/internalv1/a.pb.go":             "package wherryv1\nfunc init() {}\n",
		"internal/network/nft/nft.go":        "package nft\nimport _ \"embed\"\nimport \"github.com/google/nftables\"\n",
		"internal/api/api.go":                "package api\nimport \"k8s.io/api/core/v1\"\n",
		"internal/store/store.go":            "package store\nimport (\"time\"; \"" + Module + "/internal/api\")\nvar d time.Duration\n",
		"internal/raftstore/raftdisk/log.go": "package raftdisk\nimport \"github.com/hashicorp/raft\"\ntype Log struct{ raft.LogStore }\n",
		"internal/raftstore/fsm.go": "package raftstore\nimport \"github.com/hashicorp/raft\"\ntype fsm struct{}\n" +
			"func (fsm) Apply(l *raft.Log) any { return nil }\n",
		"internal/raftstore/raft.go": "package raftstore\nimport (\"time\"; \"github.com/hashicorp/raft\")\nvar now = time.Now\n" +
			"type Store struct{ r *raft.Raft }\nfunc (s *Store) inner() *raft.Raft { return s.r }\n",
		"internal/runtime/shim/shim.go":     "package shim\n",
		"internal/dns/dns.go":               "package dns\n",
		"internal/runtime/images/images.go": "package images\n",
		"internal/runtime/runc/runc.go":     "package runc\n",
		"internal/apiserver/apiserver.go":   "package apiserver\n",
		"internal/cli/cli.go":               "package cli\n",
		"internal/network/network.go":       "package network\nimport \"" + Module + "/internal/network/nft\"\n",
		"internal/network/network_test.go": "package network\nimport (\"" + Module + "/internal/dns\"; \"" + Module +
			"/internal/testkit\"; \"k8s.io/api/core/v1\")\n",
		"internal/controllers/job/job.go":      "package job\nimport \"" + Module + "/internal/store\"\n",
		"internal/runtime/runc/libct/libct.go": "package libct\nimport _ \"github.com/opencontainers/runc/libcontainer/nsenter\"\n",
		"internal/testkit/testkit.go":          "package testkit\nimport \"" + Module + "/internal/api\"\n",
		"cmd/noded/main.go": "package main\nimport (_ \"time/tzdata\"; \"" + Module + "/internal/network\"; \"" +
			Module + "/internal/raftstore\")\n",
		"cmd/podrun/main.go": "package main\nimport (\"" + Module +
			"/internal/runtime/runc/libct\"; \"github.com/opencontainers/runc/libcontainer\")\n",
		"tools/go.mod":                       "module x\n",
		"tools/util/a.go":                    "package util\n",
		"internal/api/testdata/bad/types.go": "package types\nfunc init() {}\n",
	}
	if name != "" {
		files = maps.Clone(files)
		files[name] = text
	}
	for n, text := range files {
		fs[n] = &fstest.MapFile{Data: []byte(text)}
	}
	return fs
}

func TestRules(t *testing.T) {
	imports := func(paths ...string) string {
		return "package x\nimport (\n\"" + strings.Join(paths, "\"\n\"") + "\"\n)\n"
	}
	ours := func(p string) string { return Module + "/internal/" + p }
	tests := []struct{ name, file, text, want string }{
		{"a tree that keeps them", "", "", ""},
		{"1: a new folder", "internal/queue/queue.go", "package queue\n", "in no known folder"},
		{"1: generated code that imports ours", "gen/internalv1/up.go", imports(ours("api")), "api of layer 2 from layer -1"},
		{"1: no layer", "internal/api/deep/deep.go", "package deep\n", "has no layer"},
		{"1: neither program nor internal", "pkg/api/a.go", "package api\n", "programs are in cmd/"},
		{"1: upwards", "internal/network/nft/up.go", imports(ours("network")), "network of layer 3 from layer 1"},
		{"1: same layer", "internal/raftstore/raftdisk/side.go", imports(ours("store")), "store of layer 3 from layer 3"},
		{"1: test upwards", "internal/network/nft/up_test.go", imports(ours("api")), "api of layer 2"},
		{"1: family member", "internal/controllers/job/up.go", imports(ours("apiserver")), "apiserver of layer 5"},
		{"1: testkit in the product", "internal/network/kit.go", imports(ours("testkit")), "which is for tests"},
		{"2: control to node", "internal/controllers/job/node_test.go", imports(ours("network")), "of the node from the control plane"},
		{"2: a folder that is not listed", "internal/apiserver/raft.go", imports(ours("raftstore")), "folder apiserver may import only"},
		{"2: cgo", "internal/api/c.go", imports("C"), "imports C"},
		{"3: sole", "internal/network/nl.go", imports("github.com/google/nftables/expr"), "only [network/nft] may"},
		{"3: sole, a test too", "internal/network/nl_test.go", imports("github.com/google/nftables"), "only [network/nft] may"},
		{"3: sole, sister module", "internal/apiserver/bolt.go", imports("github.com/hashicorp/raft-boltdb/v2"),
			"only [raftstore "},
		{"3: raftdisk outside raftstore", "internal/apiserver/disk_test.go", imports(ours("raftstore/raftdisk")), "only [raftstore] may"},
		{"3: raftnet outside raftstore", "internal/apiserver/net_test.go", imports(ours("raftstore/raftnet")), "only [raftstore] may"},
		{"3: libct outside podrun", "cmd/noded/libct.go", imports(ours("runtime/runc/libct")), "linked only into cmd/podrun"},
		{"3: shim", "internal/runtime/shim/big.go", imports("golang.org/x/sys/unix"), "standard library only"},
		{"3: raft in an exported function", "internal/raftstore/x.go",
			"package raftstore\nimport \"github.com/hashicorp/raft\"\nfunc (s *Store) Raft() *raft.Raft { return nil }\n",
			"raft.Raft in an exported signature"},
		{"3: raft in an exported field", "internal/raftstore/x.go",
			"package raftstore\nimport r \"github.com/hashicorp/raft\"\ntype C struct{ Raft *r.Raft }\n",
			"r.Raft in an exported signature"},
		{"4: mechanism and Kubernetes", "internal/runtime/images/k.go", imports("k8s.io/api/core/v1"), "small Config of its own"},
		{"4: mechanism and api", "internal/dns/k.go", imports(ours("api")), "small Config of its own"},
		{"5: clock in the store", "internal/store/c.go", "package store\nimport clock \"time\"\nvar now = clock.Now()\n", "time.Now"},
		{"5: chance in the store", "internal/store/c.go", imports("math/rand/v2"), "same state"},
		{"5: clock in the state machine", "internal/raftstore/fsm_c.go", "package raftstore\nimport \"time\"\nvar t = time.Since\n",
			"time.Since"},
		{"5: state machine elsewhere", "internal/raftstore/c.go",
			"package raftstore\nimport \"github.com/hashicorp/raft\"\ntype f struct{}\n" +
				"func (f) ApplyBatch(l []*raft.Log) []any { return nil }\n", "files named fsm"},
		{"6: init", "internal/api/i.go", "package api\nfunc init() {}\n", "func init"},
		{"6: blank import", "internal/api/i.go", "package api\nimport _ \"time/tzdata\"\n", "blank import of time/tzdata"},
		{"7: a made-up term", "internal/api/w.go", "package api\nfunc wishOf() {}\n", "standard term for \"wish\" is desired state"},
		{"7: its plural, in a test", "internal/api/w_test.go", "package api\nvar lostBeats int\n",
			"standard term for \"beats\" is heartbeat"},
		{"15: several assignments", "internal/api/s.go", "package api\nfunc f() { a, b := 1, 2 }\n", "several assignments"},
		{"15: a swap", "internal/api/s.go", "package api\nfunc f() { a[i], b = b, a[i] }\n", ""},
		{"15: a condition that assigns", "internal/api/s.go", "package api\nfunc f() { if m.n = 1; ok {} }\n", "changes outer state"},
		{"15: a condition that calls", "internal/api/s.go", "package api\nfunc f() { if g(); ok {} }\n", "changes outer state"},
		{"15: a checked error", "internal/api/s.go", "package api\nfunc f() { if m.n, err = g(); err != nil {} }\n", ""},
		{"15: map[bool]", "internal/api/s_test.go", "package api\nvar a = map[bool]int{true: 1}[ok]\n", "write if"},
		{"15: one", "internal/api/s.go", "package api\nvar one = list[0]\n", "for what it holds"},
		{"6: name", "internal/controllers/util/util.go", "package util\n", "says nothing"},
		{"9: a long line", "internal/api/l_test.go", "package api\nvar a = []int{" + strings.Repeat("1, ", 50) + "1}\n",
			"columns: break the line"},
		{"9: a long line without a comma", "internal/api/l_test.go", "package api\nvar a = b" + strings.Repeat(".c", 70) + "\n",
			"columns: break the line"},
		{"9: a long string", "internal/api/l_test.go",
			"package api\nvar a = []string{\n\"" + strings.Repeat("a, ", 50) + "\", \"b\"}\n", ""},
		{"9: a long comment", "internal/api/l_test.go", "package api\nvar a, b int // " + strings.Repeat("a, ", 50) + "\n", ""},
		{"9: outside tests", "internal/api/l.go", "package api\nvar a = []int{" + strings.Repeat("1, ", 50) + "1}\n", "columns"},
		{"8: a delay that doubles", "internal/network/r.go",
			"package network\nimport \"time\"\nfunc f() {\nfor d := time.Second; ; d = min(2*d, time.Minute) {\ntime.Sleep(d)\n}\n}\n",
			"use backoff"},
		{"8: with one timer", "internal/network/r.go",
			"package network\nimport \"time\"\nfunc f(t *time.Timer) {\nd := time.Second\nfor range t.C {\nd = min(2*d, time.Minute)\n" +
				"t.Reset(d)\n}\n}\n", "use backoff"},
		{"8: without a limit", "internal/network/r.go",
			"package network\nimport \"time\"\nfunc f() {\nfor d := time.Second; ; d *= 2 {\ntime.Sleep(d)\n}\n}\n", "use backoff"},
		{"8: a file replaced by hand", "internal/network/f.go", "package network\nfunc f() { os.WriteFile(a); os.Rename(a, b) }\n",
			"use base/atomicfile"},
		{"8: the mount table", "internal/network/f.go", "package network\nvar f = \"/proc/self/mountinfo\"\n", "use base/mounts"},
		{"8: a shift", "internal/network/r.go",
			"package network\nimport \"time\"\nfunc f(n int) {\ntime.Sleep(time.Second << min(n, 5))\n}\n", "use backoff.Delay"},
		{"10: a name in a path", "internal/network/p.go",
			"package network\nimport \"path/filepath\"\nvar p = filepath.Join(dir, \"a\", v.Driver)\n", "v.Driver could lead out"},
		{"10: constants and entries", "internal/network/p.go",
			"package network\nimport \"path\"\nconst sub = \"a\"\nvar p = path.Join(dir, sub, \"b\", e.Name())\n", ""},
		{"12: a bare bubble", "internal/api/b_test.go", imports("testing/synctest") + "var f = synctest.Test\n", "use faketime.Test"},
		{"17: a mixed condition", "internal/api/c.go", "package api\nvar v = a && !(b || c) && d\n", "4 operands with both"},
		{"17: as an argument", "internal/api/c.go", "package api\nvar v = a && f(a && b || c && d)\n", "4 operands with both"},
		{"17: short or plain conditions", "internal/api/c.go", "package api\nvar v, w = a && (b || c), a || b || c || d\n", ""},
		{"18: forty methods", "internal/api/t.go", "package api\n" + strings.Repeat("func (t T) m() {}\n", 40), ""},
		{"18: one more", "internal/api/t.go", "package api\nfunc (t *T[K]) m() {}\n" + strings.Repeat("func (t T[V]) m() {}\n", 40),
			"T has more than 40 methods"},
		{"8: a size that doubles", "internal/network/r.go",
			"package network\nimport \"time\"\nfunc f() {\nfor n := 1; ; n = min(2*n, 64) {\ntime.Sleep(time.Second)\n}\n}\n", ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			found, err := Check(tree(tt.file, tt.text), small())
			if err != nil {
				t.Fatal(err)
			}
			if tt.want == "" && len(found) > 0 || tt.want != "" &&
				(len(found) != 1 || !strings.Contains(found[0], tt.want) || !strings.HasPrefix(found[0], tt.file+":")) {
				t.Errorf("found %q, want one of %q", found, tt.want)
			}
		})
	}
}

func TestListedPackageIsMissing(t *testing.T) {
	for _, pattern := range []string{"volumes", "api/kinds/*"} {
		rules := small()
		rules.Layers[2] += " " + pattern
		found, err := Check(tree("", ""), rules)
		if err != nil || len(found) != 1 || !strings.Contains(found[0], "package "+pattern+" does not exist") {
			t.Errorf("%s: found %q, %v", pattern, found, err)
		}
	}
}

func TestUnreadableFile(t *testing.T) {
	if _, err := Check(tree("internal/api/broken.go", "package"), small()); err == nil {
		t.Error("a broken file was read")
	}
}

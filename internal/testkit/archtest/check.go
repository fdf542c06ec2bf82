package archtest

import (
	"fmt"
	"go/parser"
	"io/fs"
	"path"
	"slices"
	"strings"
)

// blank lists the allowed blank imports and their directories.
var blank = []struct{ path, dir string }{
	{"embed", ""},
	{"time/tzdata", "cmd/"},
	{"github.com/opencontainers/runc/libcontainer/nsenter", "internal/runtime/runc/libct"},
	{"github.com/opencontainers/cgroups/devices", "internal/runtime/runc/libct"},
	{Module + "/internal/cli/startup/composeinit", "internal/cli"},
}

// never lists package names that are too vague.
var never = []string{"util", "utils", "common", "helper", "helpers", "misc", "types", "manager"}

// Check returns the violations of the rules in the tree at root, each as "file:line: what". An
// error means that the tree cannot be read.
func Check(root fs.FS, rules Rules) ([]string, error) {
	files, err := readSources(root)
	if err != nil {
		return nil, err
	}
	c := &checker{rules: rules, root: root, constantsOf: map[string]map[string]bool{}, methods: map[string]int{}}
	c.listedExist(files)
	for _, f := range files {
		c.place(f)
		for _, im := range f.imports {
			c.layers(f, im)
			c.folders(f, im)
			c.soles(f, im)
			c.mechanisms(f, im)
			c.plainImport(f, im)
		}
		if err := c.body(f); err != nil {
			return nil, err
		}
	}
	slices.Sort(c.found)
	return slices.Compact(c.found), nil
}

type checker struct {
	rules Rules
	root  fs.FS
	found []string
	// constantsOf caches the result of constants.
	constantsOf map[string]map[string]bool
	// methods counts the methods seen so far, by directory and type.
	methods map[string]int
}

func (c *checker) report(f source, line int, format string, args ...any) {
	c.found = append(c.found, fmt.Sprintf("%s:%d: %s", f.name, line, fmt.Sprintf(format, args...)))
}

// lists reports whether a list of the rules contains the package in dir, a path below the root.
func lists(list, dir string) bool {
	return slices.ContainsFunc(strings.Fields(list), func(pattern string) bool { return matches(pattern, dir) })
}

func matches(pattern, dir string) bool {
	if parent, ok := strings.CutSuffix(pattern, "/*"); ok {
		return path.Dir(dir) == "internal/"+parent
	}
	return dir == "internal/"+pattern
}

// layer returns the layer of a directory below the root, and reports whether it has one. Generated
// code and the client are below all layers, and programs are above them.
func (c *checker) layer(dir string) (int, bool) {
	if generated(dir) || dir == "client" {
		return -1, true
	}
	if !strings.HasPrefix(dir, "internal/") {
		return len(c.rules.Layers), true
	}
	i := slices.IndexFunc(c.rules.Layers, func(list string) bool { return lists(list, dir) })
	return i, i >= 0
}

// generated reports whether a directory contains the Go code that is generated from proto/. It is
// the lowest layer.
func generated(dir string) bool { return strings.HasPrefix(dir, "gen/") || dir == "client/wherryv1" }

// testOnly reports whether only tests may import the package in a directory.
func (c *checker) testOnly(dir string) bool { return lists(c.rules.TestOnly, dir) }

// folder returns the name of the folder of internal/ that contains a directory, or "".
func folder(dir string) string {
	if parts := strings.Split(dir, "/"); len(parts) > 1 && parts[0] == "internal" {
		return parts[1]
	}
	return ""
}

// place checks the first half of rule 1 and the names of rule 6: every package has a folder, a
// layer and a meaningful name.
func (c *checker) place(f source) {
	_, known := c.layer(f.dir)
	switch top, _, _ := strings.Cut(f.dir, "/"); {
	case !slices.Contains([]string{"internal", "client", "cmd", "e2e", "examples"}, top) && !generated(f.dir):
		c.report(f, 1, "package %s: programs are in cmd/, generated code is in gen/, all else is in internal/", f.dir)
	case top == "internal" && c.rules.Folders[folder(f.dir)].Side == "":
		c.report(f, 1, "package %s is in no known folder: move it below the component that owns it", f.dir)
	case !known && !c.testOnly(f.dir):
		c.report(f, 1, "package %s has no layer: add it to %s", f.dir, rulesFile)
	}
	if slices.Contains(never, strings.TrimSuffix(f.pkg, "_test")) || slices.Contains(never, path.Base(f.dir)) {
		c.report(f, 1, "package name %s says nothing: name it for what it holds", f.pkg)
	}
}

// rulesFile contains the rules of this repository.
const rulesFile = "internal/testkit/archtest/rules.go"

// listedExist checks the opposite direction: every package that the rules list exists.
func (c *checker) listedExist(files []source) {
	all := strings.Join(c.rules.Layers, " ") + " " + c.rules.TestOnly + " " + c.rules.Mechanisms
	for _, pattern := range strings.Fields(all) {
		if !slices.ContainsFunc(files, func(f source) bool { return matches(pattern, f.dir) }) {
			c.report(source{name: rulesFile}, 1, "package %s does not exist: remove it from the rules", pattern)
		}
	}
}

// layers checks rule 1: imports go strictly to lower layers, and those of tests never to higher
// ones.
func (c *checker) layers(f source, im imported) {
	to, ok := inside(im.path)
	if !ok {
		return
	}
	if c.testOnly(to) {
		if !f.test && !c.testOnly(f.dir) && !strings.HasPrefix(f.dir, "e2e") {
			c.report(f, im.line, "imports %s, which is for tests", to)
		}
		return
	}
	from, layered := c.layer(f.dir)
	layer, known := c.layer(to)
	allowed := layer < from
	if f.test {
		allowed = layer <= from
	}
	if layered && known && !allowed {
		c.report(f, im.line, "imports %s of layer %d from layer %d: only lower layers may be imported; see %s",
			to, layer, from, rulesFile)
	}
}

// folders checks rule 2: a folder imports only the folders that the rules allow, and the control
// plane and the node do not import each other.
func (c *checker) folders(f source, im imported) {
	dir, ok := inside(im.path)
	from := folder(f.dir)
	to := folder(dir)
	leavesFolder := ok && from != "" && from != to
	if !leavesFolder || c.testOnly(dir) {
		return
	}
	switch a, b := c.rules.Folders[from], c.rules.Folders[to]; {
	case a.Side == Control && b.Side == Node, a.Side == Node && b.Side == Control:
		c.report(f, im.line, "imports %s of the %s from the %s: move what both need to a shared folder", dir, b.Side, a.Side)
	case !f.test && !slices.Contains(strings.Fields(a.Imports), to):
		c.report(f, im.line, "imports %s: the folder %s may import only [%s]", dir, from, a.Imports)
	}
}

// soles checks rule 3: some modules have a single importer, and only podrun may import libct.
func (c *checker) soles(f source, im imported) {
	if im.path == "C" {
		c.report(f, im.line, "imports C: all but podrun builds without cgo, and podrun has its C from runc")
	}
	if im.path == Module+"/internal/runtime/runc/libct" && f.dir != "cmd/podrun" && f.dir != "internal/runtime/runc/libct" {
		c.report(f, im.line, "imports libct: it is linked only into cmd/podrun")
	}
	if f.dir == "cmd/podrun" && strings.HasPrefix(im.path, "github.com/opencontainers/runc/libcontainer") {
		return // the init hook must be the first statement of main
	}
	for module, importers := range c.rules.Sole {
		if within(im.path, module) && !lists(importers, f.dir) && !c.testOnly(f.dir) {
			c.report(f, im.line, "imports %s: only [%s] may", im.path, importers)
		}
	}
	if f.dir == "internal/runtime/shim" || f.dir == "cmd/podshim" {
		if strings.Contains(im.path, ".") && im.path != Module+"/internal/runtime/shim" && !f.test {
			c.report(f, im.line, "imports %s: the shim is small by using the standard library only", im.path)
		}
	}
}

// within reports whether an import belongs to a module. hashicorp/raft also covers raft-boltdb, and
// structured-merge-diff covers all its versions.
func within(importPath, module string) bool {
	rest, ok := strings.CutPrefix(importPath, module)
	if !ok {
		return false
	}
	return rest == "" || rest[0] == '/' || rest[0] == '-'
}

// mechanisms checks rule 4: mechanisms take their own Config and do not import Kubernetes' objects.
func (c *checker) mechanisms(f source, im imported) {
	if f.test || !lists(c.rules.Mechanisms, f.dir) {
		return
	}
	if to, _ := inside(im.path); folder(to) == "api" || strings.HasPrefix(im.path, "k8s.io/") ||
		strings.HasPrefix(im.path, "sigs.k8s.io/") {
		c.report(f, im.line, "imports %s: a mechanism takes a small Config of its own, never Kubernetes' objects", im.path)
	}
}

// plainImport checks the part of rule 6 on blank imports.
func (c *checker) plainImport(f source, im imported) {
	if im.as != "_" {
		return
	}
	for _, b := range blank {
		if im.path == b.path && (strings.HasPrefix(f.dir+"/", b.dir) || f.dir == b.dir) {
			return
		}
	}
	c.report(f, im.line, "blank import of %s: nothing happens by being imported", im.path)
}

// body checks the rules that need more than a file's imports.
func (c *checker) body(f source) error {
	if generated(f.dir) && !strings.HasPrefix(path.Base(f.name), "nodes") {
		return nil
	}
	fset, file, err := parse(c.root, f.name, parser.SkipObjectResolution)
	if err != nil {
		return err
	}
	b := &body{checker: c, source: f, fset: fset, file: file}
	if generated(f.dir) {
		b.sessionProtocol()
		return nil
	}
	b.noInit()
	b.terms()
	b.bareBubbles()
	b.oneStepALine()
	if !f.test {
		b.deterministic()
		b.hidden()
		b.ownBackoff()
		b.ownFileCode()
		b.parsedTexts()
		b.oneTransport()
		b.oneKeyParser()
		b.limitedHeaders()
		b.oneWayToVolumes()
		b.mixedConditions()
		b.methodCounts()
		if err := b.joinedPaths(); err != nil {
			return err
		}
	}
	return c.longLines(f)
}

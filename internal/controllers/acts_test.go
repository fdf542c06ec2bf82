package controllers_test

import (
	"cmp"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
	"github.com/wherry-project/wherry/internal/reconcile"
)

// dataOnly lists the kinds that only hold data for other programs, as in Kubernetes.
var dataOnly = []string{"Event", "Lease", "PodTemplate"}

// passive lists the controllers and files that read a kind without giving it an effect: they count
// objects for a quota, recreate default objects, or copy the name of the default class.
var passive = []string{"resourcequota", "fixtures", "usage.go", "defaultclass.go"}

// TestEveryKindActsOrWarns checks that every kind that can be created either has a reader in Wherry or
// warns that it has no effect, and never both. A reader is a controller with the kind among its inputs,
// the nodes' assignment, or code that uses the kind's store key: admission, RBAC, aggregation, the scheduler.
// The tests of each reader check the effect itself.
func TestEveryKindActsOrWarns(t *testing.T) {
	readers := keysIn("../apiserver/admission", "../apiserver/admission/dynamic", "../apiserver/aggregation", "../scheduler",
		"../apiserver/authz/index.go", "../reconcile/workload")
	for _, k := range assignment.Kinds() {
		if k.Sent() {
			readers[k.Resource] = "the nodes"
		}
	}
	readers[deviceclaims.Classes] = "the scheduler" // by a constant of another package
	var cfg controllers.Config
	c := stoppedCluster(t, nil, func(used *controllers.Config) { cfg = *used })
	for _, loop := range controllers.Build(cfg, func(reconcile.Identity) reconcile.Recorder { return nil }) {
		for _, in := range loop.Inputs {
			if !slices.Contains(passive, loop.Name) {
				readers[in.Resource] = "the controller " + loop.Name
			}
		}
	}
	for _, k := range c.api.Kinds().Stored() {
		if k.Computed || !slices.Contains(k.Verbs, "create") || slices.Contains(dataOnly, k.Kind) {
			continue
		}
		reader := cmp.Or(readers[k.KeyResource()], readers[k.Resource+"."]) // some keys end in a constant for the group
		switch warns := k.Unused != "" && slices.Contains(k.Warnings(k.New(), nil), k.Unused); {
		case reader != "" && warns:
			t.Errorf("%s is read by %s, but warns %q", k.Kind, reader, k.Unused)
		case reader == "" && !warns:
			t.Errorf("nothing reads %s, and creating an object returns no warning: set Unused in its api.Kind", k.Kind)
		}
	}
}

// keysIn maps the string literals in the non-test code of files and packages to a file that contains them.
func keysIn(paths ...string) map[string]string {
	found := map[string]string{}
	for _, path := range paths {
		files := []string{path}
		if must(os.Stat(path)).IsDir() {
			files = must(filepath.Glob(filepath.Join(path, "*.go")))
		}
		for _, name := range files {
			if strings.HasSuffix(name, "_test.go") || slices.Contains(passive, filepath.Base(name)) {
				continue
			}
			for n := range ast.Preorder(must(parser.ParseFile(token.NewFileSet(), name, nil, 0))) {
				if literal, ok := n.(*ast.BasicLit); ok {
					found[strings.Trim(literal.Value, `"`)] = name
				}
			}
		}
	}
	return found
}

package controllers_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/api/assignment"
	"github.com/wherry-project/wherry/internal/controllers"
	"github.com/wherry-project/wherry/internal/controllers/quota"
	"github.com/wherry-project/wherry/internal/reconcile"
)

// dataOnly lists the kinds that only hold data for other programs, as in Kubernetes.
var dataOnly = []string{"PodTemplate", "Lease"}

// TestEveryKindActsOrWarns checks that every kind that can be created either has a reader in Wherry or
// warns that it has no effect, and never both. A reader is a controller with the kind among its inputs,
// the nodes' assignment, or code of the API server or the scheduler that uses the kind's key in the store.
// The tests of each reader check the effect itself.
func TestEveryKindActsOrWarns(t *testing.T) {
	readers := keysIn("../apiserver/admission", "../apiserver/admission/dynamic", "../apiserver/aggregation", "../scheduler",
		"../apiserver/authz/index.go")
	for _, k := range assignment.Kinds() {
		if k.Sent() {
			readers[k.Resource] = "the nodes"
		}
	}
	var cfg controllers.Config
	c := stoppedCluster(t, nil, func(used *controllers.Config) { cfg = *used })
	for _, loop := range controllers.Build(cfg, func(reconcile.Identity) reconcile.Recorder { return nil }) {
		for _, in := range loop.Inputs {
			if loop.Name != quota.Identity.Name || in.Resource == "resourcequotas" { // counting objects gives them no effect
				readers[in.Resource] = "the controller " + loop.Name
			}
		}
	}
	for _, k := range c.api.Kinds().Stored() {
		if k.Computed || !slices.Contains(k.Verbs, "create") || slices.Contains(dataOnly, k.Kind) {
			continue
		}
		reader, acts := readers[k.KeyResource()]
		t.Log(k.Kind, reader)
		switch warns := k.Unused != "" && slices.Contains(k.Warnings(k.New(), nil), k.Unused); {
		case acts && warns:
			t.Errorf("%s is read by %s, but warns %q", k.Kind, reader, k.Unused)
		case !acts && !warns:
			t.Errorf("nothing reads %s, and creating one returns no warning: set Unused in its api.Kind", k.Kind)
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
		for _, name := range slices.DeleteFunc(files, func(name string) bool { return strings.HasSuffix(name, "_test.go") }) {
			for n := range ast.Preorder(must(parser.ParseFile(token.NewFileSet(), name, nil, 0))) {
				if literal, ok := n.(*ast.BasicLit); ok {
					found[strings.Trim(literal.Value, `"`)] = name
				}
			}
		}
	}
	return found
}

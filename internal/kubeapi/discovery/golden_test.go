package discovery_test

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/kubeapi/discovery"
)

var update = flag.Bool("update", false, "rewrite the golden files")

// TestResources compares all served resources, in the format of kubectl
// api-resources and the order of /apis, with a golden file. Both discovery
// formats must agree.
func TestResources(t *testing.T) {
	d := discovery.New(kinds.Table())
	var b bytes.Buffer
	versions := []string{"v1"}
	for _, g := range d.Groups().Groups {
		for _, v := range g.Versions {
			versions = append(versions, v.GroupVersion)
		}
	}
	short := map[string]string{}
	for _, gv := range versions {
		group, version, ok := strings.Cut(gv, "/")
		if !ok {
			group, version = "", gv
		}
		list, ok := d.Resources(group, version)
		if !ok {
			t.Fatalf("%s has no resources", gv)
		}
		fmt.Fprintf(&b, "%s\n", gv)
		for _, r := range list.APIResources {
			scope := "cluster"
			if r.Namespaced {
				scope = "namespaced"
			}
			kind := r.Kind
			if r.Version != "" {
				kind = r.Group + "/" + r.Version + "/" + r.Kind
			}
			fmt.Fprintf(&b, "  %s %s %s [%s]", r.Name, kind, scope, strings.Join(r.Verbs, " "))
			if len(r.ShortNames)+len(r.Categories) > 0 {
				fmt.Fprintf(&b, " short=%s in=%s", strings.Join(r.ShortNames, ","), strings.Join(r.Categories, ","))
			}
			b.WriteByte('\n')
			for _, s := range r.ShortNames {
				if was, ok := short[s]; ok && was != r.Name {
					t.Errorf("%s is short for %s and %s", s, was, r.Name)
				}
				short[s] = r.Name
			}
		}
	}
	file := filepath.Join("testdata", "resources.golden")
	if *update {
		if err := os.WriteFile(file, b.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if b.String() != string(want) {
		t.Errorf("the resources differ from the golden file; got\n%s", b.String())
	}
	var aggregated bytes.Buffer
	for _, core := range []bool{true, false} {
		for _, g := range d.Aggregated(core).Items {
			for _, v := range g.Versions {
				aggregated.WriteString(strings.TrimPrefix(g.Name+"/"+v.Version, "/") + "\n")
				for _, r := range v.Resources {
					aggregated.WriteString(r.Resource + "\n")
					for _, s := range r.Subresources {
						aggregated.WriteString(r.Resource + "/" + s.Subresource + "\n")
					}
				}
			}
		}
	}
	var plain strings.Builder
	for line := range strings.Lines(b.String()) {
		plain.WriteString(strings.Fields(line)[0] + "\n")
	}
	if aggregated.String() != plain.String() {
		t.Errorf("the aggregated document lists other resources:\n%s", aggregated.String())
	}
}

package translate

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/cli/compose/manifest"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/testcluster"
)

func goldenOptions() Options {
	return Options{Node: "n1", Images: map[string]Image{
		"example.com/shop:2": {
			ID: "sha256:1", Ports: []string{"80/tcp"}, Volumes: []string{"/var/cache/shop"},
			Users:  map[string]User{"shop": {UID: 70, GID: 71}},
			Health: Health{Test: []string{"CMD", "shop", "check"}, Interval: 1500 * time.Millisecond},
		},
		"postgres:17": {ID: "sha256:2", Volumes: []string{"/var/lib/postgresql/data/"}},
		"vpn":         {}, "fetcher": {}, "player": {}, "worker": {},
	}}
}

func manifests(t *testing.T, r *Result) string {
	t.Helper()
	var out strings.Builder
	if err := manifest.Write(&out, r.Objects()); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

// TestGolden compares testdata/NAME.yaml with the translation of testdata/NAME. WHERRY_UPDATE=1 writes the files.
func TestGolden(t *testing.T) {
	for _, name := range []string{"shop", "media"} {
		t.Run(name, func(t *testing.T) {
			p, err := project.Load(t.Context(), project.Options{Files: []string{filepath.Join("testdata", name, "compose.yaml")}})
			if err != nil {
				t.Fatal(err)
			}
			text := func() string {
				r := Project(p, goldenOptions())
				var out strings.Builder
				for _, f := range r.Warnings {
					fmt.Fprintln(&out, "#", f)
				}
				return strings.ReplaceAll(out.String(), p.WorkingDir, ".") + manifests(t, r)
			}
			got := text()
			file := filepath.Join("testdata", name+".yaml")
			if os.Getenv("WHERRY_UPDATE") != "" {
				if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
					t.Fatal(err)
				}
			}
			want, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			for range 10 { // maps have another order each time
				if diff := cmp.Diff(string(want), text()); diff != "" {
					t.Fatal(diff)
				}
			}
			if warnings := create(t, Project(p, goldenOptions())); len(warnings) > 0 {
				t.Errorf("the API warns: %q", warnings)
			}
		})
	}
}

// create writes the printed objects, and a pod of each workload, to an API server, which must accept them.
func create(t *testing.T, r *Result) (warnings []string) {
	t.Helper()
	if len(r.Refusals) > 0 {
		t.Fatalf("refused: %v", r.Refusals)
	}
	codec := api.NewCodec(kinds.Table(), 0)
	server := testcluster.New(t, apiserver.Config{Store: store.NewLocal(codec), Codec: codec})
	write := func(o Object) {
		gvk := o.GetObjectKind().GroupVersionKind()
		kind, _ := codec.Kinds().ByGVK(gvk)
		target := api.Target{Group: gvk.Group, Version: gvk.Version, Resource: kind.Resource, Namespace: o.GetNamespace()}
		value, err := server.Create(t.Context(), testcluster.Admin, target, o, api.WriteOptions{})
		if err != nil {
			t.Errorf("create %s %s: %v", gvk.Kind, o.GetName(), err)
		}
		warnings = append(warnings, value.Warnings...)
	}
	objects := r.Objects()
	for i, text := range strings.Split(manifests(t, r), "\n---\n") {
		gvk := objects[i].GetObjectKind().GroupVersionKind()
		o, _ := codec.Kinds().NewBody(gvk)
		if err := yaml.UnmarshalStrict([]byte(text+"\n"), o); err != nil {
			t.Fatal(err)
		}
		write(o)
	}
	meta := metav1.ObjectMeta{Name: "default", Namespace: r.Namespace.Name}
	write(&corev1.ServiceAccount{TypeMeta: core("ServiceAccount"), ObjectMeta: meta})
	for _, w := range r.Workloads {
		pod := &corev1.Pod{TypeMeta: core("Pod"), ObjectMeta: template(w).ObjectMeta, Spec: template(w).Spec}
		pod.Name, pod.Namespace = w.Name, r.Namespace.Name
		write(pod)
	}
	return warnings
}

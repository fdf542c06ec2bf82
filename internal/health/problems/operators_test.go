package problems

import (
	"fmt"
	"maps"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/store"
)

func operatorKind(group, name, resource string) *api.Kind {
	return &api.Kind{
		Group: group, Version: "v1", Kind: name, Resource: resource,
		Namespaced: name != "Tenant" && name != "GatewayClass" && name != "VolumeSnapshotContent",
		Schema:     func() map[string]any { return nil },
		New:        func() api.Object { return &api.Dynamic{} },
	}
}

var operatorKinds = sync.OnceValue(func() *api.Kinds {
	return must(kindTable().With(
		operatorKind("kustomize.toolkit.fluxcd.io", "Kustomization", "kustomizations"),
		operatorKind("helm.toolkit.fluxcd.io", "HelmRelease", "helmreleases"),
		operatorKind("argoproj.io", "Application", "applications"),
		operatorKind("cert-manager.io", "Certificate", "certificates"),
		operatorKind("cert-manager.io", "CertificateRequest", "certificaterequests"),
		operatorKind("acme.cert-manager.io", "Challenge", "challenges"),
		operatorKind("gateway.networking.k8s.io", "GatewayClass", "gatewayclasses"),
		operatorKind("snapshot.storage.k8s.io", "VolumeSnapshot", "volumesnapshots"),
		operatorKind("snapshot.storage.k8s.io", "VolumeSnapshotContent", "volumesnapshotcontents"),
		operatorKind("gateway.networking.k8s.io", "Gateway", "gateways"),
		operatorKind("example.com", "Database", "databases"),
		operatorKind("gateway.networking.k8s.io", "HTTPRoute", "httproutes"),
		operatorKind("example.com", "Stack", "stacks"),
		operatorKind("example.com", "Tenant", "tenants"),
	))
})

// withOperators is like broken for patches with custom resources, which have an apiVersion.
func withOperators(t *testing.T, patches ...patch) (*store.Snapshot, Observations) {
	cluster := healthy()
	for _, p := range patches {
		cluster = merged(cluster, p).(patch)
	}
	var changes []store.Change
	for name, fields := range cluster {
		meta := decodeAs[metav1.TypeMeta](fields)
		kind, known := operatorKinds().ByGVK(schema.FromAPIVersionAndKind(meta.APIVersion, meta.Kind))
		if name == "certificate" {
			wanted := decodeAs[struct {
				Days        int
				Annotations map[string]string
			}](fields)
			secret := keyPair(wanted.Days)
			secret.Annotations = wanted.Annotations
			changes = append(changes, putObject(secret))
			continue
		}
		if !known || kind.Schema == nil {
			changes = append(changes, changesOf(name, fields)...)
			continue
		}
		obj := decodeAs[*api.Dynamic](fields)
		obj.UID = types.UID(kind.Kind + "/" + obj.Name)
		if kind.Namespaced && obj.Namespace == "" {
			obj.Namespace = "shop"
		}
		r := must(kind.Record(obj))
		changes = append(changes, store.Change{Op: store.Put, Key: r.Key, Record: r})
	}
	st := store.NewLocal(api.NewCodec(operatorKinds(), 1<<20))
	must(st.Commit(t.Context(), store.Command{Changes: changes}))
	return must(st.Snapshot(t.Context(), store.At{})), observedIn(cluster)
}

func findWithOperators(t *testing.T, patches ...patch) *Report {
	snap, observed := withOperators(t, patches...)
	return Find(snap, observed, noon)
}

// TestOperators compares the findings of each case in testdata/operators.yaml with testdata/operators.txt.
func TestOperators(t *testing.T) {
	want := openGolden(t, "operators.txt")
	for name, fault := range readYAML[map[string]patch]("operators.yaml") {
		t.Run(name, func(t *testing.T) {
			like, _ := fault["like"].(string)
			if like != "" && cases()[like] == nil {
				t.Fatalf("cases.yaml has no case %q", like)
			}
			delete(fault, "like")
			want.compare(t, name, formatFindings(findWithOperators(t, orEmpty(cases()[like]), fault)))
		})
	}
}

func orEmpty(p patch) patch {
	if p == nil {
		return patch{}
	}
	return p
}

// TestNoRemedyChangesAManagedObject lets Flux, Argo CD and an operator manage all objects of every case.
func TestNoRemedyChangesAManagedObject(t *testing.T) {
	programs := patch{
		"kustomization": patch{"apiVersion": "kustomize.toolkit.fluxcd.io/v1", "kind": "Kustomization", "metadata": patch{"name": "apps"}},
		"tenant":        patch{"apiVersion": "example.com/v1", "kind": "Tenant", "metadata": patch{"name": "all"}},
	}
	marks := map[string]func(name any) patch{
		"Flux": func(any) patch {
			return patch{"labels": patch{"kustomize.toolkit.fluxcd.io/name": "apps", "kustomize.toolkit.fluxcd.io/namespace": "shop"}}
		},
		"Argo CD": func(name any) patch {
			return patch{"annotations": patch{"argocd.argoproj.io/tracking-id": fmt.Sprint("apps:group/Kind:shop/", name)}}
		},
		"an operator": func(any) patch {
			tenant := patch{"apiVersion": "example.com/v1", "kind": "Tenant", "name": "all", "uid": "Tenant/all"}
			return patch{"ownerReferences": []any{tenant}}
		},
	}
	changes := regexp.MustCompile(`^wherry (-n \S+ )?(edit|patch|delete|set|scale|annotate|rollout|apply|replace) `)
	leadsToManager := regexp.MustCompile(`kustomizations|tenants|^argocd `)
	// Changing the owner is right. So is removing the finalizer of what is deleted anyway. No manifest has the
	// annotations that acknowledge a transfer or answer a waiting update, so no tool sets them back.
	allowed := regexp.MustCompile(`edit tenants|/metadata/finalizers/|local.wherry.dev/acknowledged=|wherry.dev/rollback-request=`)
	// Unless an operator is above it, a built-in controller may lose a pod or a run.
	ends := regexp.MustCompile(`^(ClaimDamaged|StuckTerminating): .* delete pod|^CronJobMissed: .* delete job/|Its StatefulSet has changed`)
	for manager, mark := range marks {
		redirected := 0
		for name, fault := range allFaults() {
			marked := maps.Clone(programs)
			for _, quota := range []string{"small", "other", "jobs"} { // the cases only name them
				marked["quota "+quota] = patch{"kind": "ResourceQuota", "metadata": merged(mark(quota), patch{"name": quota})}
			}
			for entry, fields := range merged(healthy(), fault).(patch) {
				object, _ := fields.(patch)
				if meta, ok := object["metadata"].(patch); ok && meta["ownerReferences"] == nil {
					marked[entry] = patch{"metadata": mark(meta["name"])}
				}
			}
			for _, f := range findWithOperators(t, fault, marked).Findings {
				if leadsToManager.MatchString(f.Remedy.String()) {
					redirected++
				}
				mayEnd := manager != "an operator" && ends.MatchString(f.Reason+": "+f.Advice+": "+f.Remedy.String())
				if changes.MatchString(f.Remedy.String()) && !allowed.MatchString(f.Remedy.String()) && !mayEnd {
					t.Errorf("case %q with %s: the remedy of %s is %s", name, manager, report.Name(f.subject()), f.Remedy)
				}
			}
		}
		if redirected < 30 {
			t.Errorf("only %d remedies lead to %s", redirected, manager)
		}
	}
}

// TestRemedyDoesNotRevealWhatExists: a tenant sets Flux's labels to guess the names of objects in another namespace.
func TestRemedyDoesNotRevealWhatExists(t *testing.T) {
	for group, kind := range map[string]string{"kustomize.toolkit.fluxcd.io": "Kustomization", "helm.toolkit.fluxcd.io": "HelmRelease"} {
		guess := patch{"deployment": patch{
			"metadata": patch{"labels": patch{group + "/name": "secret", group + "/namespace": "other"}},
			"spec":     patch{"replicas": 0},
		}}
		meta := patch{"name": "secret", "namespace": "other"}
		guessed := patch{"guessed": patch{"apiVersion": group + "/v1", "kind": kind, "metadata": meta}}
		remedy := func(may MayRead, patches ...patch) string {
			step := findWithOperators(t, patches...).Explain(may, keyOf(deployments, "shop", "web"))[0].GetSteps()[0]
			return step.GetAdvice() + ": " + report.Command(step.GetRemedy())
		}
		if right, wrong := remedy(inShop, guess, guessed), remedy(inShop, guess); right != wrong {
			t.Errorf("a tenant gets %q if the %s exists, and otherwise %q", right, kind, wrong)
		}
		if right, wrong := remedy(Everything, guess, guessed), remedy(Everything, guess); right == wrong {
			t.Errorf("an administrator gets %q whether the %s exists or not", right, kind)
		}
	}
}

// allFaults returns the cases of cases.yaml and edges.yaml that have only built-in kinds.
func allFaults() map[string]patch {
	all := maps.Clone(cases())
	for name, fault := range readYAML[map[string]patch]("edges.yaml") {
		like, _ := fault["like"].(string)
		delete(fault, "like")
		all[name] = merged(merged(healthy(), orEmpty(cases()[like])), fault).(patch)
		for entry := range healthy() {
			if _, stays := all[name][entry]; !stays {
				all[name][entry] = nil
			}
		}
	}
	maps.DeleteFunc(all, func(_ string, fault patch) bool {
		text := fmt.Sprint(fault)
		return strings.Contains(text, "kind:Gateway") || strings.Contains(text, "Route")
	})
	return all
}

// TestFailureOutlastsItsAttempts: the controller resets the condition's time with each attempt.
func TestFailureOutlastsItsAttempts(t *testing.T) {
	steps := []struct {
		status string
		want   string
	}{
		{"Unknown", ""},
		{"False", ""},
		{"Unknown", ""},
		{"False", "2m0s: it is not ready: step 3"},
		{"Unknown", "3m0s: its controller is trying again after a failure: step 3"},
		{"True", ""},
		{"False", ""},
	}
	var before *Report
	for i, step := range steps {
		now := noon.Add(time.Duration(i) * time.Minute)
		ready := patch{"type": "Ready", "status": step.status, "message": fmt.Sprint("step ", i), "lastTransitionTime": now}
		snap, observed := withOperators(t, patch{"database": patch{
			"apiVersion": "example.com/v1", "kind": "Database", "metadata": patch{"name": "db"},
			"status": patch{"conditions": []any{ready}},
		}})
		observed.Previous = before
		r := Find(snap, observed, now)
		before = r
		got := ""
		for _, p := range r.Problems(Everything, "") {
			got += fmt.Sprint(now.Sub(p.Root.Since), ": ", p.Cause)
		}
		if got != step.want {
			t.Errorf("in minute %d, with Ready=%s: %q, want %q", i, step.status, got, step.want)
		}
	}
}

// manyCustomObjects returns a cluster with 150 definitions, and some healthy objects of 2 KiB for each.
func manyCustomObjects(t testing.TB, each int) *store.Snapshot {
	var custom []*api.Kind
	for i := range 150 {
		custom = append(custom, operatorKind("example.com", fmt.Sprint("Kind", i), fmt.Sprint("kinds", i)))
	}
	st := store.NewLocal(api.NewCodec(must(kindTable().With(custom...)), 1<<20))
	content := patch{
		"spec": patch{"values": strings.Repeat(`"status":"False","type":"Ready" `, 50)},
		"status": patch{"conditions": []any{
			patch{"type": "Stalled", "status": "False"}, patch{"type": "Ready", "status": "True"},
			patch{"type": "Issuing", "status": "False"},
		}},
	}
	for _, kind := range custom {
		var changes []store.Change
		for i := range each {
			meta := metav1.ObjectMeta{Namespace: "shop", Name: fmt.Sprint("o", i)}
			r := must(kind.Record(&api.Dynamic{ObjectMeta: meta, Content: content}))
			changes = append(changes, store.Change{Op: store.Put, Key: r.Key, Record: r})
		}
		must(st.Commit(t.Context(), store.Command{Changes: changes}))
	}
	return must(st.Snapshot(t.Context(), store.At{}))
}

func TestReadyObjectsAreNotDecoded(t *testing.T) {
	allocations := func(each int) float64 {
		snap := manyCustomObjects(t, each)
		return testing.AllocsPerRun(3, func() { Find(snap, Observations{}, noon) })
	}
	if few, many := allocations(1), allocations(21); many-few > 3000 {
		t.Errorf("a search allocates %v times with 150 objects, and %v times with 3000 more", few, many)
	}
}

// TestLargeObjectIsDecodedOnce: otherwise a tenant with one large object and many small ones could delay everybody's alerts.
func TestLargeObjectIsDecodedOnce(t *testing.T) {
	const entries = 5000
	large := patch{}
	for i := range entries {
		large[fmt.Sprint("key", i)] = "value"
	}
	custom := func(apiVersion, kind string, fields patch) patch {
		return merged(patch{"apiVersion": apiVersion, "kind": kind, "metadata": patch{"name": "large"}}, fields).(patch)
	}
	ownedBy := func(name string) []any {
		return []any{patch{"apiVersion": "example.com/v1", "kind": "Stack", "name": name, "uid": "Stack/" + name}}
	}
	claim := func(meta, spec patch) patch {
		return patch{"kind": "PersistentVolumeClaim", "metadata": meta, "spec": spec}
	}
	withoutClass := patch{"storageClassName": "missing"}
	tests := []struct {
		name           string
		cluster, small patch
	}{
		{"an owner", patch{
			"large": custom("example.com/v1", "Stack", patch{"metadata": patch{"annotations": large, "ownerReferences": ownedBy("gone")}}),
		}, claim(patch{"ownerReferences": ownedBy("large")}, withoutClass)},
		{"an Application", patch{
			"large": custom("argoproj.io/v1", "Application", patch{"spec": large}),
		}, claim(patch{"labels": patch{"app.kubernetes.io/instance": "large"}}, withoutClass)},
		{"a snapshot", patch{
			"large": custom("snapshot.storage.k8s.io/v1", "VolumeSnapshot", patch{"spec": large}),
			"csi":   patch{"kind": "StorageClass", "metadata": patch{"name": "csi"}, "provisioner": "csi.example.com"},
		}, claim(patch{}, patch{
			"storageClassName": "csi",
			"dataSource":       patch{"apiGroup": "snapshot.storage.k8s.io", "kind": "VolumeSnapshot", "name": "large"},
		})},
		{"a root cause", merged(cases()["container crashes"], patch{"deployment": patch{"metadata": patch{"annotations": large}}}).(patch),
			patch{"kind": "Service", "spec": patch{"selector": patch{"app": "web"}}}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			allocations := func(count int) float64 {
				small := patch{}
				for i := range count {
					name := fmt.Sprint("small", i)
					small[name] = merged(tt.small, patch{"metadata": patch{"name": name}})
				}
				snap, observed := withOperators(t, tt.cluster, small)
				if found := len(Find(snap, observed, noon).Findings); found < count {
					t.Fatalf("%d objects have %d findings", count, found)
				}
				return testing.AllocsPerRun(1, func() { Find(snap, observed, noon) })
			}
			if each := (allocations(21) - allocations(1)) / 20; each > entries/2 {
				t.Errorf("each small object costs %v allocations", each)
			}
		})
	}
}

func BenchmarkCustomResources(b *testing.B) {
	snap := manyCustomObjects(b, 100)
	for b.Loop() {
		Find(snap, Observations{}, noon)
	}
}

package support

import (
	"flag"
	"fmt"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	batchv1 "k8s.io/api/batch/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	resourcev1 "k8s.io/api/resource/v1"
	storagev1 "k8s.io/api/storage/v1"
	"sigs.k8s.io/yaml"
)

var update = flag.Bool("update", false, "rewrite the tables in docs/reference/fields.md")

// uncovered returns the fields of the types that have no row for all their values, and the rows' fields that do not exist.
func uncovered(rows []row) (out []string) {
	rules, seen := parse(rows), map[string]bool{}
	var visit func(t reflect.Type)
	visit = func(t reflect.Type) {
		t = element(t)
		if t.Kind() != reflect.Struct || t.PkgPath() != corePackage {
			return
		}
		for f := range t.Fields() {
			name := t.Name() + "." + jsonName(f)
			i := slices.IndexFunc(rules[name], func(r rule) bool { return r.key == "" && !r.hasValue })
			switch {
			case jsonName(f) == "":
				visit(f.Type)
			case seen[name]:
			case i < 0:
				out = append(out, name+" has no row")
			case i < len(rules[name])-1:
				out = append(out, name+" has a row that never applies")
			case rules[name][i].verdict == Works:
				visit(f.Type)
			}
			seen[name] = true
		}
	}
	for _, obj := range []any{corev1.Pod{}, corev1.PodTemplateSpec{}, corev1.Service{}, corev1.PersistentVolumeClaim{},
		corev1.PersistentVolume{}} {
		visit(reflect.TypeOf(obj))
	}
	// Of other kinds, the table has only the fields that are dropped.
	var others func(t reflect.Type)
	others = func(t reflect.Type) {
		t = element(t)
		if t.Kind() == reflect.Struct && strings.HasPrefix(t.PkgPath(), apiPackages) {
			for f := range t.Fields() {
				if name := typeName(t) + "." + jsonName(f); len(rules[name]) == 1 && rules[name][0].verdict == Dropped {
					seen[name] = true
				}
				others(f.Type)
			}
		}
	}
	for _, obj := range []any{corev1.Node{}, batchv1.Job{}, coordinationv1.Lease{}, discoveryv1.EndpointSlice{}, storagev1.CSINode{},
		resourcev1.ResourceSlice{}, resourcev1.ResourceClaim{}} {
		others(reflect.TypeOf(obj))
	}
	for name := range rules {
		if !seen[name] {
			out = append(out, name+" is in the table, but not in the types")
		}
	}
	return out
}

// TestEveryFieldHasARow fails when an update of k8s.io/api brings a new field. Give the field the verdict Works only if code
// acts on it.
func TestEveryFieldHasARow(t *testing.T) {
	for _, text := range uncovered(table) {
		t.Error(text)
	}
	without := slices.DeleteFunc(slices.Clone(table), func(r row) bool { return r.fields == "bindMountOptions" })
	if got := uncovered(without); !slices.Contains(got, "VolumeMount.bindMountOptions has no row") {
		t.Errorf("a missing row was not noticed: %q", got)
	}
}

// TestRestrictionsAreNotOnlyWarnings checks the types whose fields confine a container.
func TestRestrictionsAreNotOnlyWarnings(t *testing.T) {
	confining := strings.Fields(contexts + " Capabilities SeccompProfile AppArmorProfile VolumeMount VolumeDevice")
	for name, rules := range parse(table) {
		of, field, _ := strings.Cut(name, ".")
		excepted := strings.HasPrefix(field, "seLinux") || field == "windowsOptions" // restricts nothing on Linux
		if slices.Contains(confining, of) && !excepted &&
			slices.ContainsFunc(rules, func(r rule) bool { return r.verdict == Warns || r.verdict == Deprecated }) {
			t.Errorf("%s must work or be refused", name)
		}
	}
}

func TestCheck(t *testing.T) {
	const filter = "container.seccomp.security.alpha.kubernetes.io/"
	for text, want := range map[string]map[string]Verdict{
		`{metadata: {annotations: {a: b}}, spec: {hostUsers: true, evictionResponders: [], volumes: [{emptyDir: {medium: HugePages-2Mi}}],
		  containers: [{securityContext: {procMount: Default, appArmorProfile: {type: Unconfined}}, resources: {limits: {cpu: 1}}}]}}`: {},
		`spec: {hostUsers: false, volumes: [{emptyDir: {}}, {emptyDir: {medium: Tape, mode: 0}}, {iscsi: {}}]}`: {
			"spec.volumes[1].emptyDir.medium": Refused, "spec.volumes[1].emptyDir.mode": Dropped,
			"spec.volumes[2].iscsi": Warns,
		},
		`spec: {initContainers: [{livenessProbe: {grpc: {mode: TLS}}, resources: {limits: {hugepages-2Mi: 2Mi}}}],
		  ephemeralContainers: [{securityContext: {procMount: Unmasked, seLinuxOptions: {}}}]}`: {
			"spec.initContainers[0].livenessProbe.grpc.mode":             Dropped,
			"spec.ephemeralContainers[0].securityContext.seLinuxOptions": Warns,
		},
		`metadata: {annotations: {` + filter + `a: localhost/x}}`: {
			"metadata.annotations[" + filter + "a]": Refused,
		},
	} {
		pod := &corev1.Pod{}
		if err := yaml.UnmarshalStrict([]byte(strings.ReplaceAll(text, "\t", " ")), pod); err != nil {
			t.Fatal(err)
		}
		got := map[string]Verdict{}
		for _, f := range NewChecker(pod).Check(pod) {
			got[f.Path.String()] = f.Verdict
		}
		if !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\n got %v\nwant %v", text, got, want)
		}
	}
}

func TestDropInOtherGroups(t *testing.T) {
	s := &discoveryv1.EndpointSlice{Endpoints: []discoveryv1.Endpoint{{}, {DeprecatedTopology: map[string]string{"a": "b"}}}}
	found := NewChecker(s).Check(s)
	if len(found) != 1 || found[0].Path.String() != "endpoints[1].deprecatedTopology" {
		t.Fatalf("found %v", found)
	}
	found[0].Drop()
	if s.Endpoints[1].DeprecatedTopology != nil {
		t.Errorf("the field is still there: %+v", s)
	}
}

func TestDocs(t *testing.T) {
	const file, first = "../../../docs/reference/fields.md", "\n## Refused\n"
	text, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	want, _, _ := strings.Cut(string(text), first)
	list := func(words string) string { return "`" + strings.Join(strings.Fields(words), "`, `") + "`" }
	for _, section := range []struct {
		title    string
		verdicts []Verdict
	}{
		{"Refused", []Verdict{Refused}}, {"Dropped, with a Warning", []Verdict{Dropped}},
		{"Stored, with a Warning", []Verdict{Warns}}, {"Deprecated, with Kubernetes' own Warning", []Verdict{Deprecated}},
		{"Works", []Verdict{Works}},
	} {
		want += "\n## " + section.title + "\n\n| type | fields | note |\n| --- | --- | --- |\n"
		for _, r := range table {
			if slices.Contains(section.verdicts, r.verdict) {
				want += fmt.Sprintf("| %s | %s | %s |\n", strings.ReplaceAll(r.types, " ", ", "),
					list(strings.ReplaceAll(r.fields, "metadata[", "annotations[")), r.why)
			}
		}
	}
	if *update {
		if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if want != string(text) {
		t.Errorf("the tables in %s are old; run this test with -update", file)
	}
}

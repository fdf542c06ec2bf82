package problems

import (
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/client/wherryv1"
)

// TestOldWarningsChangeNothing gives every object of every case a Warning from two days ago, with each reason
// that a rule reads. The findings must stay the same.
func TestOldWarningsChangeNothing(t *testing.T) {
	t.Parallel()
	reasons := []string{
		"BackOff", "CertificateFailed", "FailedCreate", "FailedMount", "ProvisioningFailed", "Pulling",
		"RestoreFailed", "Unhealthy", "VolumeConditionAbnormal", "VolumeResizeFailed",
	}
	for name, fault := range cases() {
		if fault["event"] != nil {
			continue // its own Event would have to be the newest
		}
		want := formatFindings(broken(t, fault))
		for _, reason := range reasons {
			got := formatFindings(broken(t, fault, oldWarnings(merged(healthy(), fault).(patch), reason)))
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("case %q with old Warnings %s (-without +with):\n%s", name, reason, diff)
			}
		}
	}
}

// oldWarnings returns a Warning about each object of a cluster.
func oldWarnings(cluster patch, reason string) patch {
	then := noon.AddDate(0, 0, -2).Format(time.RFC3339)
	warnings := patch{}
	for name, fields := range cluster {
		object, _ := fields.(patch)
		metadata, isObject := object["metadata"].(patch)
		if !isObject {
			continue
		}
		warnings["warning about "+name] = patch{
			"kind":           "Event",
			"metadata":       patch{"name": name},
			"involvedObject": patch{"uid": fmt.Sprint(object["kind"], "/", metadata["name"])},
			"type":           "Warning",
			"reason":         reason,
			"message":        `configmap "old" not found`,
			"firstTimestamp": then,
			"lastTimestamp":  then,
		}
	}
	return warnings
}

// hiding is an entry of testdata/hiding.yaml.
type hiding struct {
	Why           string
	Shown, Hidden []string
}

func (h hiding) covers(shown, hidden string) bool {
	has := func(list []string, reason string) bool { return list[0] == "any" || slices.Contains(list, reason) }
	return has(h.Shown, shown) && has(h.Hidden, hidden)
}

// fault is a case with a problem.
type fault struct {
	name, reason string
	patch        patch
}

// distinctFaults returns one case for each combination of a reason and the objects that the case changes.
func distinctFaults(t *testing.T) []fault {
	var list []fault
	seen := map[string]bool{}
	for _, name := range slices.Sorted(maps.Keys(cases())) {
		if strings.HasPrefix(name, "fine") {
			continue
		}
		f := fault{name: name, patch: cases()[name]}
		f.reason = broken(t, f.patch).Problems(Everything, "")[0].Reason
		if kind := fmt.Sprint(f.reason, slices.Sorted(maps.Keys(f.patch))); !seen[kind] {
			seen[kind] = true
			list = append(list, f)
		}
	}
	return list
}

// TestEveryPairOfFaultsIsShown combines every two faults. Both must be problems, unless testdata/hiding.yaml
// says why not.
func TestEveryPairOfFaultsIsShown(t *testing.T) {
	t.Parallel()
	allowed := readYAML[[]hiding]("hiding.yaml")
	used := make([]bool, len(allowed))
	expect := func(found []Problem, f, beside fault) {
		if slices.ContainsFunc(found, func(p Problem) bool { return p.Reason == f.reason }) {
			return
		}
		i := slices.IndexFunc(allowed, func(h hiding) bool { return h.covers(beside.reason, f.reason) })
		if i < 0 {
			t.Errorf("%s hides %s: the cases are %q and %q", beside.reason, f.reason, beside.name, f.name)
			return
		}
		used[i] = true
	}
	faults := distinctFaults(t)
	for i, a := range faults {
		for _, b := range faults[:i] {
			if both := combine(a.patch, b.patch); both != nil {
				found := broken(t, both...).Problems(Everything, "")
				expect(found, a, b)
				expect(found, b, a)
			}
		}
	}
	for i, h := range allowed {
		if !used[i] {
			t.Errorf("no pair needs this entry of hiding.yaml: %s", h.Why)
		}
	}
}

// combine returns the patches that cause two faults at once, or nil if they contradict each other. If both
// change the pod, the workload gets a second pod.
func combine(a, b patch) []patch {
	_, firstChangesPod := a["pod"].(patch)
	_, secondChangesPod := b["pod"].(patch)
	if firstChangesPod && secondChangesPod {
		b = maps.Clone(b)
		b["second pod"] = merged(merged(healthy()["pod"], b["pod"]), patch{"metadata": patch{"name": "web-1-b"}})
		delete(b, "pod")
	}
	if contradict(a, b) {
		return nil
	}
	return []patch{a, b}
}

// contradict reports whether two merge patches give a field different values.
func contradict(a, b any) bool {
	first, firstIsMap := a.(patch)
	second, secondIsMap := b.(patch)
	if !firstIsMap || !secondIsMap {
		return !reflect.DeepEqual(a, b)
	}
	for key, value := range first {
		if other, both := second[key]; both && contradict(value, other) {
			return true
		}
	}
	return false
}

func TestLastBackupIsTheOldest(t *testing.T) {
	hoursAgo := func(hours time.Duration) patch {
		return patch{"backup": patch{"succeeded": noon.Add(-hours * time.Hour)}}
	}
	optOut := patch{"metadata": patch{"annotations": patch{"wherry.dev/backup-schedule": "never"}}}
	tests := []struct {
		name          string
		state, series patch
		claim         patch
		want          string
	}{
		{"the claim's is older", hoursAgo(1), hoursAgo(6), patch{}, "6h0m0s, 0 without"},
		{"the state's is older", hoursAgo(6), hoursAgo(1), patch{}, "6h0m0s, 0 without"},
		{"the claim has none", hoursAgo(1), patch{}, patch{}, "1h0m0s, 1 without"},
		{"the claim has opted out", hoursAgo(1), patch{}, optOut, "1h0m0s, 0 without"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := broken(t, patch{"settings": nil, "claim": tt.claim, "series": patch{"state": tt.state, "claim": tt.series}})
			if got := fmt.Sprintf("%v, %d without", noon.Sub(r.LastBackup), r.ClaimsWithoutBackup); got != tt.want {
				t.Errorf("with the state %v and the claim %v: %s, want %s", tt.state, tt.series, got, tt.want)
			}
		})
	}
}

// The undo of a restore gives a claim a new volume, and so a new series. A restore still uses the backups of the former series.
func TestLastBackupIncludesFormerSeries(t *testing.T) {
	tests := []struct {
		name, formerClaim, formerVolume string
		chosen                          bool
		want                            string
	}{
		{"the data were restored", "data", "former", true, "backup 6h ago"},
		{"the volume continues in a new series", "data", "PersistentVolume/v", false, "backup 6h ago"},
		{"the claim was created again", "data", "former", false, "no backup"},
		{"only another claim has a backup", "logs", "former", true, "no backup"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			former := patch{
				"name":      "former",
				"volumeUID": tt.formerVolume,
				"closed":    true,
				"claim":     patch{"metadata": patch{"namespace": "shop", "name": tt.formerClaim}},
				"backup":    patch{"succeeded": noon.Add(-6 * time.Hour)},
			}
			backups := patch{"settings": nil, "directory": former, "series": patch{"claim": patch{"chosen": tt.chosen}}}
			r := broken(t, cases()["node lost"], backups)
			if hasNone := tt.want == "no backup"; (r.ClaimsWithoutBackup == 1) != hasNone {
				t.Errorf("%d claims have no backup, want the claim to have %s", r.ClaimsWithoutBackup, tt.want)
			}
			if got := r.of[nodeKey("n1")][0].Cause; !strings.Contains(got, "claim shop/data ("+tt.want+")") {
				t.Errorf("the cause lacks %q: %s", tt.want, got)
			}
		})
	}
}

func TestLastBackupIncludesDirectories(t *testing.T) {
	fault := readYAML[map[string]patch]("edges.yaml")["directory whose backup and drill fail"]
	if r := broken(t, fault); r.DirectoriesWithoutBackup != 1 || r.ClaimsWithoutBackup != 0 {
		t.Errorf("%d directories and %d claims have no backup, want 1 and 0", r.DirectoriesWithoutBackup, r.ClaimsWithoutBackup)
	}
	then := noon.Add(-9 * time.Hour)
	if r := broken(t, fault, patch{"directory": patch{"backup": patch{"succeeded": then}}}); !r.LastBackup.Equal(then) {
		t.Errorf("the last backup is of %v, want %v", r.LastBackup, then)
	}
}

func TestNoRestoreBypassesThePlanner(t *testing.T) {
	for name, cluster := range fixtures() {
		r := findIn(t, cluster)
		for _, f := range r.Findings {
			p := f.describe(Everything)
			r.CheckRestores(t.Context(), []*wherryv1.Problem{p}, nil)
			for _, command := range append(inlineCommand.FindAllString(p.Advice, -1), p.GetRemedy().GetCommand()) {
				if restoreCommand.MatchString(command) && !strings.HasSuffix(command, "--cancel") {
					t.Errorf("%s: %s is offered without a plan", name, command)
				}
			}
		}
	}
}

var restoreCommand = regexp.MustCompile(`wherry( compose -p \S+)?( -n \S+)? restore`)

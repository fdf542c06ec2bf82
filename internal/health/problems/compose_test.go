package problems

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

func withLabels(labels patch) patch { return patch{"metadata": patch{"labels": labels}} }

func describedAs(service string) patch {
	text := fmt.Sprintf(`{"services": [{"name": %q, "container": "main", "unhealthy": %d}]}`, service, 30*time.Second)
	return patch{"metadata": patch{"annotations": patch{projects.ServicesAnnotation: text}}}
}

// asProject turns the healthy cluster's application into the service my_web of the Compose project shop.
func asProject() patch {
	ofProject := withLabels(patch{projects.ProjectLabel: "shop"})
	ofService := merged(ofProject, withLabels(patch{projects.ServiceLabel: "web"}))
	return patch{
		"compose record": patch{"kind": "ConfigMap", "metadata": patch{"name": projects.RecordName}},
		"namespace":      ofProject,
		"claim":          ofProject,
		"deployment":     merged(ofService, describedAs("my_web")),
		"pod":            ofService,
		"service":        merged(ofService, withLabels(patch{projects.CreatedLabel: projects.CreatedValue("Service", "web")})),
		"ingress":        ofService,
	}
}

var kubernetesWords = regexp.MustCompile(`(?i)\b(pod|deployment|namespace)| (edit|delete) (job|service|ingress)/`)

// beyondCompose matches the cases that no Compose file and no Compose command can cause.
var beyondCompose = regexp.MustCompile(`device|ResourceClaim|DRA|^pod of a (StatefulSet|ReplicaSet)|^deletion of a namespace`)

// TestProjectsGetComposeTerms gives a Compose project every fault of testdata/cases.yaml.
func TestProjectsGetComposeTerms(t *testing.T) {
	want := openGolden(t, "compose.txt")
	for name, fault := range cases() {
		var shown []string
		for _, p := range broken(t, asProject(), fault).Problems(Everything, "") {
			if p.Object.Project == "" || beyondCompose.MatchString(name) {
				continue
			}
			shown = append(shown, formatProblem(p))
		}
		want.compare(t, name, strings.Join(shown, "\n"))
	}
}

// faultsOfServices returns the faults of the fixtures, and those that only a Compose service has.
func faultsOfServices() map[string]patch {
	faults := readYAML[map[string]patch]("edges.yaml")
	maps.Copy(faults, cases())
	const (
		update = `"id": "u", "from": "web-1", "to": "web-2", "started": [0]`
		lost   = `"volumes": [{"claim": "data", "name": "former", "snapshot": "s", "content": "c"}]`
		failed = `"phase": "Running", "overdue": true, "obstacle": "a pod was Ready"`
	)
	for _, state := range []string{
		`"delay": {"revision": "web-2", "problem": "no room"}`,
		`"delay": {"revision": "web-2", "problem": "no room", "outages": 1}`,
		`"delay": {"revision": "web-0", "downgrade": true}, "last": {` + update + `}`,
		`"delay": {"revision": "web-0", "downgrade": true}, "last": {` + update + `, ` + lost + `}`,
		`"update": {` + update + `, "phase": "Reverting", "problem": "no room"}`,
		`"update": {` + update + `, ` + failed + `}`,
		`"update": {` + update + `, ` + failed + `, ` + lost + `}`,
	} {
		faults[state] = patch{"deployment": patch{"metadata": patch{"annotations": patch{
			autoupdate.Follow:         autoupdate.Digest,
			rollback.RecordAnnotation: `{"data": true, "current": "web-1", "pinned": true, ` + state + `}`,
		}}}}
	}
	unmounted := patch{"type": "PodReadyToStartContainers", "status": "False", "message": messages.MissingDisk{MountPoint: "/usb"}.Error()}
	faults["disk is not mounted"] = patch{"pod": patch{"status": patch{"conditions": []any{unmounted}}}}
	once := withLabels(patch{projects.ProjectLabel: "shop", projects.ServiceLabel: "once"})
	faults["run has failed"] = patch{"like": "pod failed", "bare": once}
	faults["service has exited"] = patch{"job": merged(merged(once, describedAs("once")), patch{
		"kind":     "Job",
		"metadata": patch{"name": "once"},
		"status":   patch{"conditions": []any{patch{"type": "Failed", "status": "True"}}},
	})}
	return faults
}

// TestNoFindingOfAProjectHasKubernetesWords covers what `why` and the notes show too. A new reason for pods or workloads fails it
// until a fault gives that reason to a project.
func TestNoFindingOfAProjectHasKubernetesWords(t *testing.T) {
	covered := map[string]bool{"CronJobMissed": true, "AutoscalerFailing": true} // no Compose file has these kinds
	for name, fault := range faultsOfServices() {
		like, _ := fault["like"].(string)
		fault = maps.Clone(fault)
		delete(fault, "like")
		for _, f := range broken(t, asProject(), cases()[like], fault).Findings {
			p := f.describe(Everything)
			if p.Object.Project == "" || beyondCompose.MatchString(name) {
				continue
			}
			covered[p.Reason] = true
			text := fmt.Sprintln(report.Name(p.Object), p.Reason, p.Cause, p.Advice, report.Command(p.Remedy))
			if word := kubernetesWords.FindString(text); word != "" {
				t.Errorf("case %q has %q: %s", name, word, text)
			}
		}
	}
	manual := string(must(os.ReadFile("../../../docs/reference/problems.md")))
	rows := regexp.MustCompile(`(?m)^\| (pods|workloads) \|.*`).FindAllString(manual, -1)
	if len(rows) != 2 {
		t.Fatalf("docs/reference/problems.md has the rows %q, want one for pods and one for workloads", rows)
	}
	for _, match := range regexp.MustCompile("`([A-Z]\\w+)`").FindAllStringSubmatch(strings.Join(rows, ""), -1) {
		if reason := match[1]; !covered[reason] && !covered[composeReasons[reason]] {
			t.Errorf("no fault gives a project the reason %s: add one to faultsOfServices", reason)
		}
	}
}

func TestServiceIsOneStepOfAChain(t *testing.T) {
	r := broken(t, asProject(), cases()["node lost"])
	var got []string
	for _, step := range r.Explain(Everything, keyOf(view.Ingresses, "shop", "web"))[0].GetSteps() {
		got = append(got, report.Name(step.GetObject()))
	}
	want := []string{"service my_web of project shop", "volume data of project shop", "node n1"}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("the chain (-want +got):\n%s", diff)
	}
	if got := report.Affected(r.Problems(Everything, "")[0].Problem); got != want[0]+", "+want[1] {
		t.Errorf("the problem affects %s, want %q", got, want[:2])
	}
}

func TestTenantDoesNotChooseTheCommand(t *testing.T) {
	const plain = "wherry -n shop logs web-1-a -c main"
	ofBank := withLabels(patch{projects.ProjectLabel: "bank"})
	annotated := func(project string) patch {
		return patch{"metadata": patch{"labels": nil, "annotations": patch{projects.ProjectLabel: project}}}
	}
	for _, c := range []struct {
		name   string
		change patch
		want   string
	}{
		{"an honest project", nil, "wherry compose -p shop logs my_web"},
		{"in a namespace that was named", patch{"namespace": annotated("shop")}, "wherry compose -p shop -n shop logs my_web"},
		{"of another name", patch{"namespace": ofBank, "deployment": ofBank}, "wherry compose -p bank -n shop logs my_web"},
		{"the label of another project", patch{"deployment": ofBank, "pod": ofBank}, plain},
		{"a namespace that names no project", patch{"namespace": annotated("")}, plain},
		{"the output of convert", patch{"compose record": nil}, plain},
		{"a command as the service", patch{"deployment": describedAs("a$(reboot)")}, plain},
		{"an option as the service", patch{"deployment": describedAs("--server=evil")}, plain},
	} {
		p := broken(t, asProject(), cases()["container crashes"], c.change).Problems(Everything, "")[0]
		if got := report.Command(p.Remedy); got != c.want {
			t.Errorf("%s: the remedy is %q, want %q", c.name, got, c.want)
		}
	}
}

func TestFailingCheckShowsItsOutput(t *testing.T) {
	started := noon.Add(-time.Minute)
	r := broken(t, asProject(), patch{
		"pod": patch{
			"spec": patch{"containers": []any{patch{"name": "main", "readinessProbe": patch{"exec": patch{}}}}},
			"status": patch{
				"conditions":        nil,
				"containerStatuses": []any{patch{"name": "main", "state": patch{"running": patch{"startedAt": started}}}},
			},
		},
		"event": patch{
			"kind": "Event", "metadata": patch{"name": "e"}, "involvedObject": patch{"uid": "Pod/web-1-a"}, "lastTimestamp": noon,
			"type": "Warning", "reason": "Unhealthy", "message": "Readiness probe failed: no\x1bway\npassword hunter2\n",
		},
	})
	found := r.Problems(Everything, "")
	if len(found) != 1 {
		t.Fatalf("a minute after the start, the problems are %v, want one", found)
	}
	if want := []string{"no way", "password hunter2"}; !slices.Equal(found[0].CheckOutput, want) {
		t.Errorf("the output is %q, want %q", found[0].CheckOutput, want)
	}
	withoutEvents := r.Problems(func(key api.Key) bool { return key.Resource != events }, "")
	if text := formatProblem(found[0]) + fmt.Sprint(withoutEvents); strings.Contains(text, "hunter2") {
		t.Errorf("the output reaches an alert, or a user who may not read Events: %s", text)
	}
}

func TestContainersAreCountedOnlyWithoutOtherApplications(t *testing.T) {
	podIn := func(namespace string) patch {
		return patch{"other": merged(healthy()["pod"], patch{"metadata": patch{"namespace": namespace}})}
	}
	if got := broken(t, asProject(), podIn("wherry-ingress")).ComposeContainers(Everything); got.GetTotal() != 1 {
		t.Errorf("beside the ingress, the count is %v, want 1", got)
	}
	if got := broken(t, asProject(), podIn("blog")).ComposeContainers(Everything); got != nil {
		t.Errorf("beside another application, the count is %v, want none", got)
	}
}

package problems

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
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

// aboutDRA matches the cases with ResourceClaims, which no Compose file has.
var aboutDRA = regexp.MustCompile(`device|ResourceClaim|DRA`)

// TestProjectsGetComposeTerms gives a Compose project every fault of the fixtures.
func TestProjectsGetComposeTerms(t *testing.T) {
	want := openGolden(t, "compose.txt")
	faults := readYAML[map[string]patch]("edges.yaml")
	maps.Copy(faults, cases())
	for name, fault := range faults {
		like, _ := fault["like"].(string)
		fault = maps.Clone(fault)
		delete(fault, "like")
		var shown []string
		for _, p := range broken(t, asProject(), cases()[like], fault).Problems(Everything, "") {
			if p.Object.Project == "" || aboutDRA.MatchString(name) {
				continue
			}
			text := fmt.Sprintln(report.Name(p.Object), p.Reason, p.Cause, p.Advice, report.Command(p.Remedy))
			if word := kubernetesWords.FindString(text); word != "" {
				t.Errorf("case %q has %q: %s", name, word, text)
			}
			shown = append(shown, formatProblem(p))
		}
		if cases()[name] != nil {
			want.compare(t, name, strings.Join(shown, "\n"))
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

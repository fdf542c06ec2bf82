package problems

import (
	"fmt"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/routecompiler/view"
)

// TestProblems checks that each fault in testdata/cases.yaml is exactly one problem, with the wording in
// testdata/problems.txt and a reason that the manual lists.
func TestProblems(t *testing.T) {
	want := openGolden(t, "problems.txt")
	manual := string(must(os.ReadFile("../../../docs/reference/problems.md")))
	for name, fault := range cases() {
		t.Run(name, func(t *testing.T) {
			found := slices.DeleteFunc(broken(t, fault).Problems(Everything, ""), Problem.GetSilenced)
			if strings.HasPrefix(name, "fine") {
				if len(found) > 0 {
					t.Errorf("found %v, want no problem", found)
				}
				return
			}
			if len(found) != 1 {
				t.Fatalf("found %v, want one problem", found)
			}
			p := found[0]
			want.compare(t, name, formatProblem(p))
			if p.Remedy == nil || p.Root.Since.IsZero() {
				t.Errorf("the problem lacks its remedy or its beginning: %v", p)
			}
			if !strings.Contains(manual, "`"+p.Reason+"`") {
				t.Errorf("docs/reference/problems.md lacks %s", p.Reason)
			}
		})
	}
}

func formatProblem(p Problem) string {
	affected := report.Affected(p.Problem)
	if affected == "" {
		affected = "-"
	}
	return fmt.Sprintf("%s %s: %s\n%s\nAffects: %s\n%s:\n  %s",
		report.Severity(p.Severity), report.Name(p.Object), p.Reason, report.Sentence(p.Cause), affected,
		p.Advice, report.Command(p.Remedy))
}

// TestEdges compares all findings of each case in testdata/edges.yaml with testdata/edges.txt.
func TestEdges(t *testing.T) {
	want := openGolden(t, "edges.txt")
	for name, fault := range readYAML[map[string]patch]("edges.yaml") {
		t.Run(name, func(t *testing.T) {
			want.compare(t, name, formatFindings(brokenLike(t, fault)))
		})
	}
}

// brokenLike returns the report for a case of testdata/edges.yaml.
func brokenLike(t *testing.T, fault patch) *Report {
	t.Helper()
	var base patch
	if like, ok := fault["like"].(string); ok {
		base = cases()[like]
		if base == nil {
			t.Fatalf("cases.yaml has no case %q", like)
		}
		delete(fault, "like")
	}
	return broken(t, base, fault)
}

func TestTenantLearnsWhyButNotHowManyDevices(t *testing.T) {
	r := brokenLike(t, readYAML[map[string]patch]("edges.yaml")["devices small, tainted or in use"])

	got := r.Problems(inShop, "shop")[0].GetCause()

	const want = "pod web-1-a: it waits for a device of class gpu (request r of ResourceClaim gpu): the suitable devices are in use"
	if got != want {
		t.Errorf("the tenant gets the cause %q, want %q", got, want)
	}
}

func TestNotesAreForThoseWhoMayReadTheNode(t *testing.T) {
	r := brokenLike(t, readYAML[map[string]patch]("edges.yaml")["claim has begun empty"])
	if notes := r.Notes(Everything, "shop"); len(notes) != 1 || notes[0].GetReason() != "ClaimRecreated" {
		t.Errorf("the notes are %v, want ClaimRecreated", notes)
	}
	if notes := slices.Concat(r.Notes(inShop, "shop"), r.Notes(Everything, "blog")); len(notes) > 0 {
		t.Errorf("a tenant, or another namespace, has the notes %v", notes)
	}
	if found := r.Problems(Everything, ""); len(found) > 0 {
		t.Errorf("a note is a problem: %v", found)
	}
}

func TestHowToChangeAClaim(t *testing.T) {
	generated := deviceclaims.Use{Claim: "c", Template: "t"}
	tests := []struct {
		name     string
		workload api.Key
		use      deviceclaims.Use
		want     string
	}{
		{"shared claim", keyOf(jobs, "shop", "w"), deviceclaims.Use{Claim: "c"}, "ResourceClaim c)"},
		{"Deployment", keyOf(deployments, "shop", "w"), generated, "ResourceClaimTemplate t and the pod)"},
		{"Job", keyOf(jobs, "shop", "w"), generated, "ResourceClaimTemplate t and the Job)"},
		{"CronJob", keyOf(cronJobs, "shop", "w"), generated, "ResourceClaimTemplate t and the Job)"},
	}
	for _, tt := range tests {
		devices := podDevices{workloadResource: tt.workload.Resource}
		if got := devices.howToChangeClaim(tt.use); !strings.HasSuffix(got, tt.want) {
			t.Errorf("%s: the advice is %q, want the ending %q", tt.name, got, tt.want)
		}
	}
}

// formatFindings has a line for each finding, and one more for the remedy of each root cause.
func formatFindings(r *Report) string {
	if len(r.Findings) == 0 {
		return "no findings"
	}
	var lines []string
	for _, f := range r.Findings {
		line := fmt.Sprintf("%s: %s for %v", report.Name(f.subject()), f.Reason, noon.Sub(f.Since))
		switch {
		case f.Parent != nil:
			line += ", because of " + report.Name(f.Parent.subject())
		case f.Quiet:
			line += ", quiet"
		case f.Critical:
			line += ", critical"
		}
		lines = append(lines, line+": "+f.Cause)
		if f.Parent == nil {
			lines = append(lines, strings.TrimRight("  "+f.Advice+": "+f.Remedy.String(), " "))
		}
	}
	return strings.Join(lines, "\n")
}

func inShop(key api.Key) bool { return key.Namespace == "shop" }

func TestExplain(t *testing.T) {
	toClaim := []string{
		"ingress shop/web", "service shop/web", "deployment shop/web", "pod shop/web-1-a", "claim shop/data",
	}
	tests := []struct {
		name     string
		may      MayRead
		wantLast string
	}{
		{"an administrator", Everything, "node n1"},
		{"a tenant does not learn the node's name", inShop, "node"},
	}
	r := broken(t, cases()["node lost"])
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			var got []string
			for _, step := range r.Explain(tt.may, keyOf(view.Ingresses, "shop", "web"))[0].GetSteps() {
				got = append(got, report.Name(step.GetObject()))
			}
			if diff := cmp.Diff(append(slices.Clone(toClaim), tt.wantLast), got); diff != "" {
				t.Errorf("the chain of the Ingress (-want +got):\n%s", diff)
			}
			if found := r.Problems(tt.may, ""); len(found) != 1 {
				t.Errorf("found %v, want one problem", found)
			}
		})
	}
}

func TestMostImportantProblemComesFirst(t *testing.T) {
	silenced := &Finding{Key: nodeKey("silenced"), Critical: true, Silenced: true}
	warning := &Finding{Key: nodeKey("warning")}
	wide := &Finding{Key: nodeKey("wide")}
	consequence := &Finding{Key: nodeKey("consequence"), Parent: wide}
	critical := &Finding{Key: nodeKey("critical"), Critical: true}
	r := &Report{Findings: []*Finding{silenced, warning, wide, consequence, critical}}

	var got []string
	for _, p := range r.Problems(Everything, "") {
		got = append(got, p.GetObject().GetName())
	}

	if diff := cmp.Diff([]string{"critical", "wide", "warning", "silenced"}, got); diff != "" {
		t.Errorf("the order of the problems (-want +got):\n%s", diff)
	}
}

func TestNoCaseRevealsWhatUserMayNotRead(t *testing.T) {
	users := []struct {
		name    string
		may     MayRead
		secrets *regexp.Regexp
	}{
		{
			name:    "the tenant",
			may:     inShop,
			secrets: regexp.MustCompile(`\b[nc][123]\b|gpu|LOG`),
		},
		{
			name:    "a reader of Deployments",
			may:     func(key api.Key) bool { return key.Resource == deployments },
			secrets: regexp.MustCompile(`web-1-a|exit code|not found`),
		},
		{
			name:    "another tenant",
			may:     func(key api.Key) bool { return key.Namespace == "other" },
			secrets: regexp.MustCompile(`shop|\b[nc][123]\b`),
		},
	}
	for name, fault := range cases() {
		r := broken(t, fault)
		for _, user := range users {
			shown := fmt.Sprint(r.Problems(user.may, ""), r.Explain(user.may, keyOf(deployments, "shop", "web")))
			if secret := user.secrets.FindString(shown); secret != "" {
				t.Errorf("case %q reveals %q to %s: %s", name, secret, user.name, shown)
			}
		}
	}
}

// FuzzFind combines three faults. Every problem needs a remedy, and every finding a chain to its root cause.
func FuzzFind(f *testing.F) {
	f.Add(uint8(1), uint8(30), uint8(60))
	names := slices.Sorted(maps.Keys(cases()))
	f.Fuzz(func(t *testing.T, a, b, c uint8) {
		faults := patch{}
		for _, n := range []uint8{a, b, c} {
			maps.Copy(faults, cases()[names[int(n)%len(names)]])
		}
		r := broken(t, faults)
		for _, p := range slices.Concat(r.Problems(Everything, ""), r.Problems(inShop, "shop")) {
			if p.Remedy == nil {
				t.Errorf("no remedy: %v", p)
			}
		}
		for _, finding := range r.Findings {
			if len(r.Explain(Everything, finding.Key)) == 0 {
				t.Errorf("no chain for %v", finding.Key)
			}
		}
	})
}

func TestPodIsNotAboutToStartForEver(t *testing.T) {
	for name, cure := range map[string]patch{
		"pod without its ConfigMap": {"site": patch{"kind": "ConfigMap", "metadata": patch{"name": "site"}}},
		"pod that waits for a Service": {
			"pod":     patch{"metadata": patch{"annotations": patch{"wherry.dev/start-after": "web"}}},
			"service": patch{"spec": patch{"selector": nil}},
		},
	} {
		found := broken(t, cases()[name], cure).Problems(Everything, "")
		if len(found) != 1 || !strings.Contains(found[0].GetCause(), "its node has not noticed") {
			t.Errorf("%s, days after the cure: found %v, want one problem that blames the node", name, found)
		}
	}
}

package health_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/report"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// scenario is the life of one problem. All functions but cause may be nil.
type scenario struct {
	name string
	// want is the problem as OBJECT: REASON, and says is a part of its cause.
	want, says string
	// affects is an object among its consequences, or empty.
	affects string
	// prepare changes the healthy cluster without harming it, and cause harms it.
	prepare, cause func(*testCluster)
	// backdated means that cause pretends that the problem began earlier.
	backdated bool

	// blanks has pairs of a word in capitals and its replacement. edit is what the user does in an editor, for sed.
	blanks []string
	edit   string
	// before and after are what the advice tells the user to do before and after the command.
	before, after func(*testCluster)
}

// TestRemedies causes each problem in a healthy cluster, and runs its remedy as it is printed. The problem
// must be the only one, must not be older than its cause, and must end without another one beginning.
func TestRemedies(t *testing.T) {
	receiver := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/down" {
			w.WriteHeader(http.StatusBadGateway)
		}
	}))
	t.Cleanup(receiver.Close)
	for _, s := range scenarios() {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			faketime.Test(t, func(t *testing.T) { s.play(newTestCluster(t, receiver.URL)) })
		})
	}
}

func (s scenario) play(c *testCluster) {
	pass(10 * time.Second)
	c.apply(deployment("web", "image: good", ""), service("web", ""))
	c.do(s.prepare)
	pass(3 * time.Minute)
	if found := c.problems(); len(found) > 0 {
		c.Fatalf("before the cause, the problems are %v", found)
	}

	caused := time.Now().Truncate(time.Second)
	s.cause(c)
	p := c.awaitOnly(s.want)
	if !strings.Contains(p.GetCause(), s.says) {
		c.Errorf("the cause is %q, want it to contain %q", p.GetCause(), s.says)
	}
	isAffected := func(o *wherryv1.Subject) bool { return report.Name(o) == s.affects }
	if s.affects != "" && !slices.ContainsFunc(p.GetConsequences(), isAffected) {
		c.Errorf("the consequences are %v, want %s among them", p.GetConsequences(), s.affects)
	}
	if since := p.GetStartTime().AsTime(); since.Before(caused) && !s.backdated {
		c.Errorf("the problem is said to have begun %v before its cause", caused.Sub(since))
	}

	c.do(s.before)
	if _, err := c.shell(strings.NewReplacer(s.blanks...).Replace(report.Command(p.GetRemedy())), s.edit); err != nil {
		c.Fatalf("the remedy of %v fails: %v", p, err)
	}
	c.do(s.after)
	c.awaitEnd(s.want)
}

func (c *testCluster) do(step func(*testCluster)) {
	if step != nil {
		step(c)
	}
}

func headline(p *wherryv1.Problem) string {
	return report.Name(p.GetObject()) + ": " + p.GetReason()
}

// awaitOnly waits for a problem, and returns it a minute later. By then it must be the only problem.
func (c *testCluster) awaitOnly(want string) *wherryv1.Problem {
	isWanted := func(p *wherryv1.Problem) bool { return headline(p) == want }
	for deadline := time.Now().Add(20 * time.Minute); time.Now().Before(deadline); pass(15 * time.Second) {
		if slices.ContainsFunc(c.problems(), isWanted) {
			break
		}
	}
	pass(time.Minute)
	found := c.problems()
	if len(found) != 1 || !isWanted(found[0]) {
		c.Fatalf("the problems are %v, want only %s", found, want)
	}
	return found[0]
}

// awaitEnd waits until there has been no problem for three minutes. Until then only one may be shown.
func (c *testCluster) awaitEnd(want string) {
	deadline := time.Now().Add(20 * time.Minute)
	for lastSeen := time.Now(); time.Since(lastSeen) < 3*time.Minute; {
		pass(5 * time.Second)
		for _, p := range c.problems() {
			if headline(p) != want || time.Now().After(deadline) {
				c.Fatalf("after the remedy of %s, there is the problem %v", want, p)
			}
			lastSeen = time.Now()
		}
	}
}

// TestEveryReasonHasItsRemedyRun fails if the manual lists a reason for which neither a scenario nor an
// end-to-end test runs the remedy.
func TestEveryReasonHasItsRemedyRun(t *testing.T) {
	tested := map[string]bool{}
	for _, s := range scenarios() {
		_, reason, _ := strings.Cut(s.want, ": ")
		tested[reason] = true
	}
	// A row of the table in TestRemedies, or a call of followRemedy or followRestore.
	onRealNodes := regexp.MustCompile(`(?m)^\t+(?:\{|followRe(?:medy|store)\(d, )"(\w+)", `)
	endToEnd := readFile("../../e2e/isolated/recovery_status_test.go") + readFile("../../e2e/suites/recovery_status_test.go")
	for _, match := range onRealNodes.FindAllStringSubmatch(endToEnd, -1) {
		tested[match[1]] = true
	}

	_, table, _ := strings.Cut(readFile("../../docs/reference/problems.md"), "| About | Reasons |\n")
	table, _, _ = strings.Cut(table, "\n\n")
	listed := regexp.MustCompile("`([A-Z]\\w+)`").FindAllStringSubmatch(table, -1)
	if len(listed) == 0 {
		t.Fatal("docs/reference/problems.md has no table of reasons")
	}
	for _, match := range listed {
		if !tested[match[1]] {
			t.Errorf("no test runs the remedy of %s: add a scenario to scenarios_test.go", match[1])
		}
	}
}

func readFile(path string) string { return string(must(os.ReadFile(path))) }

package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/report"
)

const (
	// The numbers of problems that fit on one screen: with their remedies, and in all.
	detailedProblems = 4
	listedProblems   = 10
	detailedNotes    = 2

	// logLines is the number of lines of a log that follow a cause, and logTimeout limits fetching them.
	logLines   = 3
	logBytes   = 64 << 10
	logTimeout = 3 * time.Second
)

// problemPrinter prints problems for `wherry status` and `wherry why`.
type problemPrinter struct {
	out io.Writer
	// logTail returns the last lines of a log.
	logTail func(ctx context.Context, namespace string, log *wherryv1.ContainerLog) (string, error)
}

func newProblemPrinter(s *session) problemPrinter {
	return problemPrinter{out: s.Out, logTail: s.logTail}
}

func (s *session) logTail(ctx context.Context, namespace string, log *wherryv1.ContainerLog) (string, error) {
	kube, err := s.kubeClient()
	if err != nil {
		return "", err
	}
	ctx, cancel := context.WithTimeout(ctx, logTimeout)
	defer cancel()
	options := &corev1.PodLogOptions{
		Container:  log.GetContainer(),
		Previous:   log.GetPrevious(),
		TailLines:  new(int64(logLines)),
		LimitBytes: new(int64(logBytes)),
	}
	text, err := kube.CoreV1().Pods(namespace).GetLogs(log.GetPod(), options).DoRaw(ctx)
	return string(text), err
}

// printAll prints the problems that fit on one screen or, if wide is set, all problems with all details.
func (p problemPrinter) printAll(ctx context.Context, status *wherryv1.GetStatusResponse, wide bool) {
	fmt.Fprintln(p.out, problemsHeading(status))
	count := int(status.GetProblemCount())
	shown := status.GetProblems() // silenced problems come last
	if !wide {
		shown = shown[:min(count, listedProblems)]
	}
	for i, problem := range shown {
		if wide || i <= detailedProblems { // the problems without details form one paragraph
			fmt.Fprintln(p.out)
		}
		p.printHeadline(problem)
		if wide || i < detailedProblems {
			fmt.Fprintf(p.out, "  %s\n", report.Sentence(problem.GetCause()))
			p.printRemedy(ctx, problem)
		}
	}
	if count > len(shown) {
		fmt.Fprintf(p.out, "and %d more\n", count-len(shown))
	}
	if count > detailedProblems && !wide {
		fmt.Fprintln(p.out, "`wherry status -o wide` shows all details.")
	}
}

// printNotes prints the first notes or, if wide is set, all.
func (p problemPrinter) printNotes(ctx context.Context, notes []*wherryv1.Problem, wide bool) {
	if !wide { // the summary has a line for it
		notes = slices.DeleteFunc(slices.Clone(notes), report.IsIgnored)
	}
	for i, note := range notes {
		if i == detailedNotes && !wide {
			fmt.Fprintf(p.out, "`wherry status -o wide` shows all %d notes.\n", len(notes))
			return
		}
		fmt.Fprintf(p.out, "\n%-8s %s: %s\n", "NOTE", report.Name(note.GetObject()), note.GetReason())
		fmt.Fprintf(p.out, "  %s\n", report.Sentence(note.GetCause()))
		p.printRemedy(ctx, note)
	}
}

func problemsHeading(status *wherryv1.GetStatusResponse) string {
	count := int(status.GetProblemCount())
	heading := "No problems"
	if count > 0 {
		heading = report.Count(count, "problem")
	}
	if silenced := len(status.GetProblems()) - count; silenced > 0 {
		heading += fmt.Sprintf(" (%d silenced)", silenced)
	}
	return heading
}

func (p problemPrinter) printHeadline(problem *wherryv1.Problem) {
	severity := strings.ToUpper(report.Severity(problem.GetSeverity()))
	if problem.GetSilenced() {
		severity = "SILENCED"
	}
	name := report.Name(problem.GetObject())
	fmt.Fprintf(p.out, "%-8s %s: %s%s\n", severity, name, problem.GetReason(), ageSuffix(problem))
}

// printChain prints the steps from an object to a root cause, and its remedy. steps must not be empty.
func (p problemPrinter) printChain(ctx context.Context, steps []*wherryv1.Problem) {
	var lines []string
	for _, step := range steps {
		lines = append(lines, report.Name(step.GetObject())+": "+step.GetCause())
	}
	root := steps[len(steps)-1]
	fmt.Fprintln(p.out, strings.Join(lines, "\n→ ")+ageSuffix(root))
	p.printRemedy(ctx, root)
}

// printRemedy prints what follows the cause of a problem.
func (p problemPrinter) printRemedy(ctx context.Context, problem *wherryv1.Problem) {
	if output := problem.GetCheckOutput(); len(output) > 0 {
		fmt.Fprintln(p.out, "  The check prints:")
		printLogLines(p.out, strings.Join(output, "\n"))
	} else if problem.GetLog() != nil {
		p.printLog(ctx, problem)
	}
	if affected := report.Affected(problem); affected != "" {
		fmt.Fprintf(p.out, "  Affects %s.\n", affected)
	}
	fmt.Fprintf(p.out, "  %s:\n    %s\n", problem.GetAdvice(), report.Command(problem.GetRemedy()))
}

func (p problemPrinter) printLog(ctx context.Context, problem *wherryv1.Problem) {
	tail, err := p.logTail(ctx, problem.GetObject().GetNamespace(), problem.GetLog())
	if err != nil {
		return // the remedy leads to the log, and so to this error
	}
	printLogLines(p.out, tail)
}

func printLogLines(out io.Writer, tail string) {
	for line := range strings.Lines(tail) {
		fmt.Fprintf(out, "  | %.200s\n", strings.TrimRight(line, "\r\n"))
	}
}

// ageSuffix returns a text such as " (5m)", or "" if the beginning of a problem is unknown.
func ageSuffix(problem *wherryv1.Problem) string {
	if problem.GetStartTime() == nil {
		return ""
	}
	return " (" + report.Age(problem.GetStartTime()) + ")"
}

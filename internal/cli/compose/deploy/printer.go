package deploy

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
)

// printer shows a command's messages and the logs of containers, and asks the user. It is safe for concurrent use.
type printer struct {
	scope scope
	ask   func(ctx context.Context, question string) (string, error) // nil without a terminal

	mu             sync.Mutex // keeps lines whole
	stdout, stderr io.Writer
}

func (p *printer) printf(format string, args ...any) {
	p.mu.Lock()
	defer p.mu.Unlock()
	fmt.Fprintf(p.stderr, format+"\n", args...)
}

func (p *printer) warn(format string, args ...any) { p.printf("Warning: "+format, args...) }

func (p *printer) warnOfOrphans(orphans []*workload) {
	var names []string
	for _, w := range orphans {
		names = append(names, p.scope.containerName(w.Services[0], 1))
	}
	if len(names) > 0 {
		p.warn("found orphan containers (%s), whose services the file no longer has: --remove-orphans removes them",
			strings.Join(names, ", "))
	}
}

// report prints a line such as " Container shop-db-1  Started" for each container of a workload.
func (p *printer) report(w *workload, event string) {
	for _, s := range w.Services {
		p.reportService(w, s, event)
	}
}

func (p *printer) reportService(w *workload, s service, event string) {
	for i := range w.Replicas {
		p.printf(" Container %s  %s", p.scope.containerName(s, i+1), event)
	}
}

func (p *printer) printLog(lines ...string) error {
	if len(lines) == 0 {
		return nil
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	_, err := io.WriteString(p.stdout, strings.Join(lines, "\n")+"\n")
	return err
}

// confirm returns an error unless the user agrees. Without a terminal, the command line is the agreement.
func (p *printer) confirm(ctx context.Context, question string) error {
	if p.ask == nil {
		return nil
	}
	answer, err := p.ask(ctx, question+" [y/N] ")
	if err != nil {
		return err
	}
	if !strings.EqualFold(answer, "y") && !strings.EqualFold(answer, "yes") {
		return Refusals{"the answer was not yes"}
	}
	return nil
}

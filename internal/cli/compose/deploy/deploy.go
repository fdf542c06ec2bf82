// Package deploy carries out the commands of `wherry compose` on a cluster. It checks a translated project against the
// cluster's state, fills its claims, applies its objects in the order of depends_on, and removes them again.
//
// It changes only objects with the project's label, and every command can be killed and repeated.
package deploy

import (
	"context"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/cli/compose/docker"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
	"github.com/wherry-project/wherry/internal/routing"
)

// fieldManager is the name under which all objects are written.
const fieldManager = "wherry-compose"

// Project is a Compose project in a cluster.
type Project struct {
	Name, Namespace string
	// Named means that the user has named Namespace by a flag. Only then may it be a namespace that Compose did not create.
	Named bool

	Kube    kubernetes.Interface
	Dynamic dynamic.Interface
	Images  wherryv1.ImagesClient
	// ClusterDomain returns the DNS domain of Services.
	ClusterDomain func(ctx context.Context) (string, error)
	// ImportImage loads an archive of images onto nodes.
	ImportImage func(ctx context.Context, nodes []string, archive io.Reader) error
	// ImportFiles fills a claim on a node from a local directory or file. A new claim appears only with all its data. The
	// former data of an existing claim go to the trash.
	ImportFiles func(ctx context.Context, claim *corev1.PersistentVolumeClaim, node, path string) error
	// DeletedClaims returns the names of a namespace's claims that have data in the trash or in a backup.
	DeletedClaims func(ctx context.Context, namespace string) ([]string, error)

	Machine Machine
	Engine  docker.Engine
	// PortWait limits the wait for a port that a program of the node has.
	PortWait time.Duration

	// Out gets the output of containers, and ErrOut all messages.
	Out, ErrOut io.Writer
	Progress    func(label string) Progress
	// Ask returns the user's answer to a question. It is nil without a terminal.
	Ask func(ctx context.Context, question string) (string, error)

	writing sync.Mutex // to Out and ErrOut
}

// Progress shows long work.
type Progress interface {
	Set(detail string)
	Done()
}

func (p *Project) label() string { return translate.ProjectLabelValue(p.Name) }

func (p *Project) printf(format string, args ...any) {
	p.writing.Lock()
	defer p.writing.Unlock()
	fmt.Fprintf(p.ErrOut, format+"\n", args...)
}

func (p *Project) warn(format string, args ...any) { p.printf("Warning: "+format, args...) }

// report prints a line such as " Container shop-db-1  Started" for each container of a workload.
func (p *Project) report(w *workload, event string) {
	for _, s := range w.Services {
		p.reportService(w, s, event)
	}
}

func (p *Project) reportService(w *workload, s service, event string) {
	for i := range w.Replicas {
		p.printf(" Container %s  %s", p.containerName(s, i+1), event)
	}
}

// confirm returns an error unless the user agrees. Without a terminal, the command line is the agreement.
func (p *Project) confirm(ctx context.Context, question string) error {
	if p.Ask == nil {
		return nil
	}
	answer, err := p.Ask(ctx, question+" [y/N] ")
	if err != nil {
		return err
	}
	if !strings.EqualFold(answer, "y") && !strings.EqualFold(answer, "yes") {
		return Refusals{"the answer was not yes"}
	}
	return nil
}

// Refusals lists why a command has done nothing, each reason with its remedy.
type Refusals []string

func (r Refusals) Error() string { return "nothing was changed:\n  - " + strings.Join(r, "\n  - ") }

func (r *Refusals) add(format string, args ...any) { *r = append(*r, fmt.Sprintf(format, args...)) }

// checkNamespace returns an error unless the project may use its namespace. It decodes the record.
func (p *Project) checkNamespace(s *state) error {
	const remedy = "choose another project name with -p, or pass `-n %s` to use this namespace anyway"
	reserved := strings.HasPrefix(p.Namespace, "kube-") || p.Namespace == routing.Namespace
	switch {
	case s.namespace != nil && s.namespace.DeletionTimestamp != nil:
		return fmt.Errorf("namespace %s is being deleted: repeat the command when it is gone", p.Namespace)
	case p.Named:
	case reserved:
		return fmt.Errorf("namespace %s is reserved for the cluster: "+remedy, p.Namespace, p.Namespace)
	case s.namespace != nil && !p.owns(s.namespace):
		return fmt.Errorf("namespace %s was not created for the Compose project %s: "+remedy, p.Namespace, p.Name, p.Namespace)
	}
	if s.stored == nil {
		return nil
	}
	var err error
	if s.record, err = decodeRecord(s.stored); err != nil {
		return err
	}
	if s.record.Project != p.Name {
		return fmt.Errorf("namespace %s has the Compose project %s, and cannot have %s too: choose another namespace with -n",
			p.Namespace, s.record.Project, p.Name)
	}
	return nil
}

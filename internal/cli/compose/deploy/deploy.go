// Package deploy carries out the commands of `wherry compose` on a cluster. It checks a translated project against the
// cluster's state, fills its claims, applies its objects in the order of depends_on, and removes them again.
//
// It changes only objects with the project's label, and every command can be killed and repeated.
package deploy

import (
	"context"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/kubernetes"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/cli/compose/docker"
)

// fieldManager is the name under which all objects are written.
const fieldManager = "wherry-compose"

// Config names a project, and has its connections to the cluster, to Docker and to the user.
type Config struct {
	Name, Namespace string
	// Named means that the user has named Namespace by a flag. Only then may it be a namespace that Compose did not create.
	Named bool

	Kube    kubernetes.Interface
	Dynamic dynamic.Interface
	Images  wherryv1.ImagesClient
	Pods    wherryv1.PodsClient
	History wherryv1.HistoryClient
	// ClusterDomain is the DNS domain of Services.
	ClusterDomain string
	// ImportImage loads an archive of images onto nodes.
	ImportImage func(ctx context.Context, nodes []string, archive io.Reader) error
	// ImportFiles fills a claim on a node from a local directory or file. A new claim appears only with all its data. The
	// former data of an existing claim go to the trash. It reads only source: path is its name, and may lead elsewhere by now.
	ImportFiles func(ctx context.Context, claim *corev1.PersistentVolumeClaim, node, path string, source *os.File) error
	// SavedData returns the names of a namespace's claims, and its directories as NODE:PATH, that have data in a restore point.
	SavedData func(ctx context.Context, namespace string) ([]string, error)
	// HasBackups reports whether backups are configured.
	HasBackups func(ctx context.Context) (bool, error)

	// Host identifies the computer that runs the command.
	Host   HostID
	Engine docker.Engine
	// PortWait limits the wait for a port that a program of the node has.
	PortWait time.Duration
	// SteadyTime is how long an updated service without a health check must run, to count as having come up.
	SteadyTime time.Duration

	// Out gets the output of containers, and ErrOut all messages.
	Out, ErrOut io.Writer
	Progress    func(label string) Progress
	// Ask returns the user's answer to a question. It is nil without a terminal.
	Ask func(ctx context.Context, question string) (string, error)
	// ConsentKey returns a secret of the user, which signs the consents in a project's record.
	ConsentKey func() ([]byte, error)
}

// Project is a Compose project in a cluster. Its methods are the commands of `wherry compose`.
type Project struct {
	// Config must not change after New, which hands it to the parts.
	Config

	scope   scope
	out     *printer
	store   *stateStore
	nodes   *nodeChooser
	watcher *podWatcher
	runner  *runner
	logs    *logReader
	trash   *trash
}

// New returns a project. It does not contact the cluster.
func New(c Config) *Project {
	p := &Project{Config: c, scope: scope{name: c.Name, namespace: c.Namespace, command: c.Command()}}
	p.out = &printer{scope: p.scope, ask: c.Ask, stdout: c.Out, stderr: c.ErrOut}
	p.store = &stateStore{scope: p.scope, named: c.Named, kube: c.Kube}
	p.nodes = &nodeChooser{namespace: c.Namespace, kube: c.Kube, host: c.Host}
	p.watcher = &podWatcher{scope: p.scope, kube: c.Kube, progress: c.Progress}
	p.runner = &runner{scope: p.scope, dynamic: c.Dynamic, watcher: p.watcher, out: p.out}
	p.logs = &logReader{namespace: c.Namespace, kube: c.Kube, pods: c.Pods, out: p.out}
	p.trash = &trash{scope: p.scope, kube: c.Kube, store: p.store, out: p.out}
	return p
}

// Progress shows long work.
type Progress interface {
	Set(detail string)
	Done()
}

// Refusals lists why a command has done nothing, each reason with its remedy.
type Refusals []string

func (r Refusals) Error() string { return "nothing was changed:\n  - " + strings.Join(r, "\n  - ") }

func (r *Refusals) add(format string, args ...any) {
	*r = append(*r, oneLine(fmt.Sprintf(format, args...)))
}

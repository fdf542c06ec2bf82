// Package restoreplan turns a request for a restore into a plan or a refusal, and changes nothing. Package points chooses the copies;
// this package adds the objects, and asks the nodes, the repository and admission whether each part can work.
package restoreplan

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/cluster/backupcatalog"
	"github.com/wherry-project/wherry/internal/cluster/restorerecord"
	"github.com/wherry-project/wherry/internal/cluster/savedobjects"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

const (
	claimsResource  = "persistentvolumeclaims"
	volumesResource = "persistentvolumes"
)

// Request says what is to return, and to when.
type Request struct {
	Namespace string
	// Subject is a claim, a directory or a workload. It is zero for the whole namespace.
	Subject api.Key
	// Point or Time selects the point. Without them, only what is missing returns.
	Point string
	Time  time.Time
	// As is the claim or the path that gets the data of the subject, and Node the node for new volumes. Both may be empty.
	As, Node string
	DataOnly bool
}

func (r Request) forClaim() bool     { return r.Subject.Resource == claimsResource }
func (r Request) forNamespace() bool { return r.Subject.Resource == "" }
func (r Request) withObjects() bool {
	return !r.DataOnly && !r.forClaim() && r.Subject.Resource != DirectoryResource
}

// Repository reads the backups. backupscheduler.Scheduler provides it.
type Repository interface {
	FindBackup(ctx context.Context, namespace, claim, id string) (backupcatalog.Found, error)
	ReadNamespace(ctx context.Context, q backupcatalog.NamespaceQuery) (backupcatalog.Namespace, error)
}

// Nodes asks the nodes about their data. volumedata.Disks provides it.
type Nodes interface {
	transfers.Nodes
	Measure(ctx context.Context, node, volume string) (data, arrived int64, err error)
	Inspect(ctx context.Context, d hostdirs.Directory, stoppedPods []string) (hostdirs.State, error)
}

// Cluster is what a plan is made from.
type Cluster struct {
	State   *store.Snapshot
	History points.History
	// API makes the dry runs, with the caller's rights.
	API   transfers.Objects
	Nodes Nodes
	// Repository is nil if backups are not configured.
	Repository Repository
}

// planner makes one plan.
type planner struct {
	Cluster
	Request
	// future is the state after the steps so far, and ops works on that state.
	future *future
	ops    *transfers.Client
	// deleted asks the nodes for their deleted volumes, once.
	deleted func() ([]transfers.Deleted, error)

	// copies are the data that return.
	copies []points.Copy
	// saved has the objects that may return. revert means that they are of the point's moment, so existing objects return too.
	saved  []savedobjects.Object
	revert bool
	// savedNamespace is the Namespace in the backup that has these objects, or nil.
	savedNamespace api.Object
	// omitted has the missing claims that must not be created.
	omitted []string

	plan restorerecord.Plan
}

// Make returns the plan for a request. The error is a points.Ambiguity if a person must choose a point.
func Make(ctx context.Context, c Cluster, r Request) (restorerecord.Plan, error) {
	plan, err := makePlan(ctx, c, r)
	question, mustChoose := errors.AsType[*points.Ambiguity](err)
	if !mustChoose {
		return plan, err
	}
	var choices []points.Point
	for _, point := range question.Choices {
		hasData := len(point.Copies) > 0 // objects alone mostly have nothing that may return
		if hasData && len(choices) < MaxChoices && !refusesSnapshots(ctx, c, r, point) {
			choices = append(choices, point)
		}
	}
	if len(choices) > 0 { // otherwise each choice at least says what stands in its way
		question.Choices = choices
	}
	return plan, err
}

// MaxChoices limits the points that a person is offered.
const MaxChoices = 10

// refusesSnapshots reports whether a point has snapshots that cannot return, for example because their claim has moved.
func refusesSnapshots(ctx context.Context, c Cluster, r Request, point points.Point) bool {
	if point.Copies[0].Form != points.Snapshot {
		return false
	}
	r.Point = point.ID()
	c.Repository = nil // reading the objects would take seconds for each point
	_, err := makePlan(ctx, c, r)
	return err != nil
}

func newPlanner(ctx context.Context, c Cluster, r Request) *planner {
	p := &planner{Cluster: c, Request: r, future: &future{Objects: c.API, state: c.State, planned: map[api.Key]api.Object{}}}
	p.plan.NamespaceUID = c.History.Namespace
	p.ops = &transfers.Client{Objects: p.future, Nodes: c.Nodes, Namespace: r.Namespace, Report: warnings{&p.plan}, ValidateOnly: true}
	p.deleted = sync.OnceValues(func() ([]transfers.Deleted, error) {
		all, _, err := p.ops.Deleted(ctx, "", "")
		return all, err
	})
	return p
}

func makePlan(ctx context.Context, c Cluster, r Request) (restorerecord.Plan, error) {
	p := newPlanner(ctx, c, r)
	if err := p.make(ctx); err != nil {
		return restorerecord.Plan{}, err
	}
	return p.plan, nil
}

func (p *planner) make(ctx context.Context) error {
	if namespace := p.State.Lookup(api.Key{Resource: "namespaces", Name: p.Namespace}); isDeleting(namespace) {
		return transfers.Refuse(transfers.Busy, "namespace %s is being deleted: repeat the command when it is gone", p.Namespace)
	}
	mayCreateNamespace := p.forNamespace() && !p.DataOnly // otherwise it would lack its saved labels, such as those of Pod Security
	if p.History.Namespace == "" && !mayCreateNamespace { // before any point is offered as a choice
		return transfers.Refuse(transfers.Missing, "namespace %s does not exist: apply its manifest, or run "+
			"`wherry create namespace %[1]s`, and repeat the command", p.Namespace)
	}
	if err := choose(ctx, p); err != nil || p.plan.Undo != "" {
		return err
	}
	if err := omitReplicas(ctx, p); err != nil {
		return err
	}
	if err := planObjects(ctx, p); err != nil {
		return err
	}
	if len(p.copies)+len(p.plan.Create)+len(p.plan.Update) == 0 {
		return errNothingToDo(p)
	}
	if p.History.Namespace == "" && p.plan.Namespace == nil {
		p.plan.Namespace = &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: p.Namespace}}
		p.ops.Warn("namespace %s is created for the data, without its former labels and objects: apply your manifests", p.Namespace)
	}
	if err := planData(ctx, p); err != nil {
		return err
	}
	if err := planDirectories(ctx, p); err != nil {
		return err
	}
	if err := checkOnlyMissing(p); err != nil {
		return err
	}
	return checkMoment(ctx, p)
}

// checkOnlyMissing refuses a plan that would replace a claim's data although nobody has named a point. A plan asks a node about the
// same data more than once, and data that were missing at first can return meanwhile, for example by another restore.
func checkOnlyMissing(p *planner) error {
	if p.hasMoment() {
		return nil
	}
	for _, step := range p.plan.Steps {
		if step.Target.Replaces {
			return transfers.Refuse(transfers.Busy, "claim %s has data again, and nothing was restored: repeat the command", step.Claim)
		}
	}
	return nil
}

func isDeleting(obj api.Object) bool { return obj != nil && obj.GetDeletionTimestamp() != nil }

// hasMoment reports whether a person has chosen the point.
func (p *planner) hasMoment() bool { return p.Point != "" || !p.Time.IsZero() }

// restores reports whether the data of a claim or a directory return.
func (p *planner) restores(name string) bool {
	d, isDirectory := hostdirs.Parse(name)
	return slices.ContainsFunc(p.copies, func(c points.Copy) bool {
		movesHere := isDirectory && c.Directory == d.Path && wasRemoved(p, c.Node)
		return c.Name() == name || movesHere
	})
}

// exists reports whether the namespace has a claim now.
func (p *planner) exists(claim string) bool { return p.History.Present[claim] != "" }

// unrestored returns the present claims and directories whose data do not return.
func (p *planner) unrestored() []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(p.History.Present)), p.restores)
}

// workloads returns the workloads and the pods without a controller, as they are after the steps so far.
func (p *planner) workloads() []api.Object {
	var all []api.Object
	for _, resource := range []string{"deployments.apps", "statefulsets.apps", "daemonsets.apps", "cronjobs.batch", "jobs.batch", "pods"} {
		for _, obj := range p.future.list(resource, p.Namespace) {
			if job, isJob := obj.(*batchv1.Job); isJob && job.Status.CompletionTime != nil {
				continue
			}
			if resource != "pods" || metav1.GetControllerOf(obj) == nil {
				all = append(all, obj)
			}
		}
	}
	return all
}

// nameOf returns an object as KIND/NAME.
func (p *planner) nameOf(obj api.Object) string {
	kind, _ := p.State.Codec().Kinds().Of(obj)
	return strings.ToLower(kind.Kind) + "/" + obj.GetName()
}

// maxWarnings limits the warnings of a plan, and maxWarning the bytes of each.
const (
	maxWarnings = 200
	maxWarning  = 1000
)

// warnings implements transfers.Reporter for a plan.
type warnings struct{ plan *restorerecord.Plan }

// Warn implements transfers.Reporter.
func (w warnings) Warn(warning string) {
	warning = messages.ShortenBytes(warning, maxWarning)
	if len(w.plan.Warnings) == maxWarnings {
		warning = "further warnings are left out: restore one workload at a time to see them"
	}
	if !slices.Contains(w.plan.Warnings, warning) && len(w.plan.Warnings) <= maxWarnings {
		w.plan.Warnings = append(w.plan.Warnings, warning)
	}
}

// Retry implements transfers.Reporter. A plan waits for nothing.
func (warnings) Retry(string) {}

// Show implements transfers.Reporter.
func (warnings) Show(string) {}

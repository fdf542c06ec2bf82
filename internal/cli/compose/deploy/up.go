package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
	"github.com/wherry-project/wherry/internal/report"
)

// UpOptions has the flags of Up.
type UpOptions struct {
	Origin Origin
	// Services is empty for all services.
	Services []string
	NoDeps   bool

	// Node, Skip, WithoutDockerSocket and Replicated are recorded. Their zero values keep the recorded values.
	Node                string
	Skip                []string
	WithoutDockerSocket *bool
	Replicated          *bool

	// Copy lists the absolute paths whose bind mounts move into the cluster.
	Copy []string
	// Backup and NoBackup list the absolute paths of bind mounts to add to the backups, and to drop. They are recorded.
	Backup, NoBackup []string
	// Sizes has the sizes of new claims by name, and DefaultSize, unless it is zero, the size of the others.
	Sizes       map[string]resource.Quantity
	DefaultSize resource.Quantity
	// Import and Empty list volumes, or All.
	Import, Empty []string

	// Pull replaces the services' pull_policy, unless it is empty or "policy".
	Pull                      string
	Build, NoBuild, QuietPull bool

	ForceRecreate, RemoveOrphans, DryRun, Yes bool
	// NoRecreate leaves the services that exist as they are, but starts them. NoStart starts no service.
	NoRecreate, NoStart bool
	// NoRestorePoint updates services without a restore point. ExpectsExit means that the caller awaits the end of containers, so
	// an end is no failure of an update.
	NoRestorePoint, ExpectsExit bool
	// RecreateDeps is ForceRecreate for the dependencies of Services.
	RecreateDeps bool
	// Wait waits until the services are healthy. WaitTimeout, unless it is 0, limits their start and that wait.
	Wait        bool
	WaitTimeout time.Duration
	// Grace, unless it is nil, limits the seconds that a container has to stop.
	Grace *int64
}

// TranslateOptions returns what the options say about a translation.
func (o UpOptions) TranslateOptions() translate.Options {
	return translate.Options{
		Skip:                o.Skip,
		WithoutDockerSocket: ptr.Deref(o.WithoutDockerSocket, false),
		Replicated:          ptr.Deref(o.Replicated, false),
		Copy:                o.Copy,
		Sizes:               o.Sizes,
	}
}

// SetDefaultSize gives DefaultSize to the claims without a size of their own.
func (o UpOptions) SetDefaultSize(r *translate.Result) {
	for i, c := range r.Claims {
		if !c.Sized && !o.DefaultSize.IsZero() {
			c.Object.Spec.Resources.Requests[corev1.ResourceStorage] = o.DefaultSize
			r.Claims[i].Sized = true
		}
	}
}

// Up creates or updates the selected services, and returns their names when their containers have started. If it returns
// Refusals, it has changed nothing but the node's images.
func (p *Project) Up(ctx context.Context, file *project.Project, o UpOptions) ([]string, error) {
	pl, err := p.newPlan(ctx, file, o)
	if err != nil {
		return nil, err
	}
	var unsaved []string
	if !o.NoRecreate { // otherwise the services stay those of the former files
		pl.changes.files, unsaved = collectFiles(file)
	}
	if err := pl.complete(ctx); err != nil {
		return nil, err
	}
	for _, text := range unsaved {
		p.out.warn("%s", text)
	}
	if o.DryRun {
		if err := pl.update.decide(ctx); err != nil {
			return nil, err
		}
		pl.reportChanges()
		pl.backups.report(ctx, slices.Concat(pl.changes.wanted, pl.changes.retained))
		return nil, nil
	}
	if err := pl.rollout.carryOut(ctx); err != nil {
		return nil, err
	}
	pl.backups.report(ctx, slices.Concat(pl.changes.wanted, pl.changes.retained))
	started := append(pl.services.selected(), serviceNames(pl.services.existing)...)
	if len(started) > 0 {
		pl.rollout.printOutcome(ctx, started)
	}
	return started, nil
}

// complete gets the images, checks everything, and shows the user what is about to happen.
func (p *plan) complete(ctx context.Context) error {
	if err := p.askFirst(ctx); err != nil {
		return err
	}
	pending, refusals, err := p.images.findImages(ctx)
	if err != nil {
		return err
	}
	if err := p.check(ctx, refusals); err != nil {
		return err
	}
	if len(pending) > 0 && !p.options.DryRun {
		if slices.ContainsFunc(pending, func(n need) bool { return n.build }) { // a build runs the project's code
			if err := p.access.showAccess(ctx, pending); err != nil {
				return err
			}
		}
		if err := p.images.getImages(ctx, pending); err != nil {
			return err
		}
		p.access.grantNames(pending)
		if err := p.check(ctx, nil); err != nil {
			return err
		}
	}
	for _, f := range p.services.result.Warnings {
		p.out.warn("%v", f)
	}
	for _, text := range unique(p.found.warnings) {
		p.out.warn("%s", text)
	}
	if last := p.record.Last.Directory; last != "" && last != p.options.Origin.Directory {
		p.out.warn("project %s was last started from %s; if this is another application, give it a name of its own with -p", p.Name, last)
	}
	p.out.warnOfOrphans(orphansOf(p.changes.retained, p.known()))
	return p.access.showAccess(ctx, pending)
}

func (p *plan) reportChanges() {
	if data := p.update.point.GetData(); len(data) > 0 {
		p.out.printf(" Restore point (%s)  Would be created", oneLine(strings.Join(data, ", ")))
	}
	for _, f := range p.data.fills {
		p.out.printf(" Volume %s  Would be created", f.claim.Name)
	}
	for _, w := range p.changes.obsolete {
		p.out.report(w, "Would be removed")
	}
	for _, w := range filter.Slice(p.changes.wanted, p.changes.replacesPods) {
		p.out.report(w, "Would be created")
	}
}

// rollout carries a complete plan out.
type rollout struct {
	*request
	site     *sitePlan
	services *servicePlan
	backups  *backupPlan
	changes  *objectPlan
	data     *dataPlan
	update   *updatePlan

	// unchanged means that there was nothing to write or to wait for.
	unchanged bool
}

// carryOut changes the cluster. After each step, the cluster is in a state from which a new plan continues.
func (p *rollout) carryOut(ctx context.Context) error {
	if err := p.store.checkRecord(ctx, p.state); err != nil {
		return err
	}
	if err := p.update.decide(ctx); err != nil {
		return err
	}
	if err := p.createNamespace(ctx); err != nil {
		return err
	}
	for _, pod := range p.pods { // a Deployment waits for its former pods
		if err := p.watcher.giveUpLost(ctx, pod); err != nil {
			return err
		}
	}
	if err := p.update.makePoint(ctx); err != nil {
		return err
	}
	if err := p.runner.removeAll(ctx, p.changes.obsolete, p.options.Grace); err != nil {
		return err
	}
	staying := users{workloads: p.changes.staying()}
	if slices.ContainsFunc(p.pods, func(pod *corev1.Pod) bool { return p.scope.isLeftover(pod, p.workloads) }) {
		if err := p.watcher.awaitLeftovers(ctx, staying, p.options.Grace); err != nil {
			return err
		}
	}
	p.backups.createEmpty()
	if err := p.fillClaims(ctx); err != nil {
		return err
	}
	before := p.record
	p.recordResult()
	p.forgetRunVolumes(before)
	if err := p.store.save(ctx, p.state); err != nil {
		return err
	}
	if err := p.writeSupport(ctx); err != nil {
		return err
	}
	if err := p.start(ctx); err != nil {
		return p.update.withWayBack(err)
	}
	if err := p.pruneSupport(ctx); err != nil {
		return err
	}
	return p.warnOfHostPorts(ctx)
}

func (p *rollout) createNamespace(ctx context.Context) error {
	if p.namespace == nil {
		// If the namespace has appeared since the plan was made, it may belong to someone else, so that is an error too.
		_, err := p.Kube.CoreV1().Namespaces().Create(ctx, p.services.result.Namespace, metav1.CreateOptions{FieldManager: fieldManager})
		if err != nil {
			return err
		}
	}
	p.record.Project = p.Name
	p.record.Node = p.site.home
	p.record.Replicated = p.replicated()
	p.record.Architecture = ""
	if p.replicated() {
		p.record.Architecture = p.site.node.Status.NodeInfo.Architecture
	}
	p.record.Named = p.namespace != nil && !p.scope.owns(p.namespace)
	if p.record.Named {
		return p.annotateNamespace(ctx)
	}
	return nil
}

// fillClaims creates the new claims. Services that use the data to copy are stopped first.
func (p *rollout) fillClaims(ctx context.Context) error {
	readers := filter.Slice(p.changes.staying(), p.data.usesSource)
	if err := p.runner.stopAll(ctx, readers, p.options.Grace); err != nil {
		return err
	}
	var g errgroup.Group
	g.SetLimit(concurrency)
	for _, f := range filter.Slice(p.data.fills, func(f fill) bool { return f.path == "" }) {
		g.Go(func() error {
			client := p.Kube.CoreV1().PersistentVolumeClaims(p.Namespace)
			_, err := client.Create(ctx, f.claim, metav1.CreateOptions{FieldManager: fieldManager})
			if err == nil {
				p.out.printf(" Volume %s  Created", f.claim.Name)
			}
			return err
		})
	}
	if err := g.Wait(); err != nil {
		return err
	}
	for _, f := range filter.Slice(p.data.fills, func(f fill) bool { return f.path != "" }) {
		name := f.claim.Name
		p.record.Filling = unique(append(p.record.Filling, name))
		if err := p.store.save(ctx, p.state); err != nil {
			return err
		}
		if f.bind {
			p.record.Uploaded = with(p.record.Uploaded, name, time.Now())
		}
		if err := p.importFill(ctx, f); err != nil {
			return fmt.Errorf("copy %s to claim %s: %w", f.path, name, err)
		}
		p.out.printf(" Volume %s  Copied from %s", name, f.path)
	}
	return nil
}

func (p *rollout) importFill(ctx context.Context, f fill) error {
	source, err := f.open()
	if err != nil {
		return err
	}
	defer source.Close()
	return p.ImportFiles(ctx, f.claim, p.site.node.Name, f.path, source)
}

// recordResult notes where the services are going to have their data.
func (p *rollout) recordResult() {
	r := &p.record
	selected := p.services.selected()
	mounts := p.services.mounts()
	for i, m := range mounts {
		if m.HostPath != "" {
			mounts[i].Bound = p.changes.bounds.boundOf(m.HostPath)
		}
	}
	r.Mounts = append(filter.Slice(r.Mounts, func(m mount) bool {
		removed := p.options.RemoveOrphans && !slices.Contains(p.known(), m.Service)
		return !slices.Contains(selected, m.Service) && !removed
	}), mounts...)
	slices.SortStableFunc(r.Mounts, func(a, b mount) int { return cmp.Compare(a.Service, b.Service) })
	r.Filling = filter.Slice(r.Filling, func(claim string) bool {
		return !slices.ContainsFunc(r.Mounts, func(m mount) bool { return m.Claim == claim })
	})
	r.Choices = p.services.result.Choices
	r.Skip = p.options.Skip
	r.WithoutDockerSocket = *p.options.WithoutDockerSocket
	r.Last = p.options.Origin
	r.Backups = p.backups.paths
}

// writeSupport writes all but the workloads, so that no pod starts without its policies.
func (p *rollout) writeSupport(ctx context.Context) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(concurrency)
	for _, o := range filter.Slice(p.changes.support, p.changes.differs) {
		g.Go(func() error {
			if err := p.changes.write(ctx, o, nil); err != nil {
				return fmt.Errorf("%v: %w", keyOf(o), err)
			}
			return nil
		})
	}
	return g.Wait()
}

// pruneSupport deletes the objects that the file no longer has.
func (p *rollout) pruneSupport(ctx context.Context) error {
	staying := users{workloads: p.changes.retained, pods: filter.Slice(p.pods, p.scope.isOneOff)}
	return p.runner.prune(ctx, p.state, p.changes.support, staying)
}

// start writes the workloads in the order of their dependencies.
func (p *rollout) start(ctx context.Context) error {
	if limit := p.options.WaitTimeout; limit > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeoutCause(ctx, limit, fmt.Errorf("application not healthy after %v", limit))
		defer cancel()
	}
	recreated := map[*workload]bool{}
	for _, w := range p.changes.wanted { // each after its dependencies
		followsDependency := slices.ContainsFunc(p.changes.wanted, func(other *workload) bool {
			return recreated[other] && w.restartsWith(other)
		})
		needsNewPods := p.options.forces(w) || p.changes.replacesPods(w) || followsDependency
		recreated[w] = p.changes.predecessor(w) != nil && needsNewPods
	}
	if p.options.NoStart {
		return p.createStopped(ctx, recreated)
	}
	starts := func(w *workload) bool {
		live := p.changes.predecessor(w)
		if live == nil {
			return true
		}
		resumes := live.stopped && w.Replicas > 0
		return recreated[w] || live.failed || resumes
	}
	succeeded := func(w *workload) bool { return p.changes.predecessor(w) != nil && p.changes.predecessor(w).succeeded }
	named := p.options.Services
	if t, _, found := p.services.result.Find(p.oneOff); found {
		named = nil
		for _, d := range t.DependsOn {
			named = append(named, d.Service)
		}
	}
	all := slices.Concat(p.changes.wanted, p.services.existing)
	s := &starter{
		Project:  p.Project,
		all:      all,
		before:   p.pods,
		writes:   map[*workload]func(context.Context) error{},
		finished: finishedOf(all, named, succeeded, starts),
		grace:    p.options.Grace,
	}
	for _, w := range p.changes.wanted {
		live := p.changes.predecessor(w)
		reruns := succeeded(w) && !s.finished[w]
		updatesInPlace := w.GetKind() == deploymentKind && (p.changes.differs(w.object) || wasRolledBack(live))
		switch {
		case starts(w) || reruns || updatesInPlace:
			s.writes[w] = func(ctx context.Context) error { return p.writeWorkload(ctx, w, recreated[w]) }
		case live.GetLabels()[hashKey] != w.GetLabels()[hashKey]:
			if err := p.patchMetadata(ctx, w); err != nil {
				return err
			}
		}
	}
	s.restartAll(p.services.existing)
	err := s.run(ctx)
	if err == nil {
		err = p.update.confirm(ctx, s)
	}
	if err == nil && p.oneOff != "" {
		err = p.awaitForOneOff(ctx, s)
	}
	if err == nil && p.options.Wait {
		err = s.awaitHealthy(ctx)
	}
	p.unchanged = !s.waited.Load() && !slices.ContainsFunc(p.changes.support, p.changes.differs)
	if err != nil && ctx.Err() != nil {
		return p.update.withLogs(ctx, context.Cause(ctx))
	}
	return err
}

func (p *rollout) writeWorkload(ctx context.Context, w *workload, recreate bool) error {
	if err := p.store.checkRecord(ctx, p.state); err != nil { // its dependencies may have taken long
		return err
	}
	live := p.changes.predecessor(w)
	if recreate {
		p.out.report(w, "Recreate")
	}
	var err error
	switch {
	case live == nil:
	case w.GetKind() == jobKind:
		err = p.runner.remove(ctx, live, p.options.Grace)
	case live.stopped, recreate && !p.changes.replacesPods(w): // with a new template, the controller waits for the former pods
		err = p.runner.stop(ctx, live, p.options.Grace)
	}
	if err != nil {
		return err
	}
	return p.changes.write(ctx, w.object, nil)
}

// patchMetadata updates a Job that keeps its pods.
func (p *rollout) patchMetadata(ctx context.Context, w *workload) error {
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"labels": w.GetLabels(), "annotations": w.GetAnnotations()}})
	if err != nil {
		return err
	}
	_, err = w.key().client(p.Dynamic).Patch(ctx, w.GetName(), types.MergePatchType, patch, metav1.PatchOptions{FieldManager: fieldManager})
	return err
}

// warnOfHostPorts passes on what the node has said about the ports of new pods, as when the ingress has port 80.
func (p *rollout) warnOfHostPorts(ctx context.Context) error {
	publishesAnew := func(w *workload) bool { return p.changes.replacesPods(w) && len(hostPorts(&w.template.Spec)) > 0 }
	if !slices.ContainsFunc(p.changes.wanted, publishesAnew) {
		return nil
	}
	events, err := p.Kube.CoreV1().Events(p.Namespace).List(ctx, metav1.ListOptions{FieldSelector: "reason=HostPortNotServed"})
	if err != nil {
		return err
	}
	pods, err := p.Kube.CoreV1().Pods(p.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return err
	}
	current := podsByName(pods)
	for _, e := range events.Items {
		if current[e.InvolvedObject.Name] != nil {
			p.out.warn("%s: %s", holderOf(current[e.InvolvedObject.Name]), report.InComposeTerms(e.Message))
		}
	}
	return nil
}

package deploy

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/backoff"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
	"github.com/wherry-project/wherry/internal/cli/compose/translate"
)

const (
	// runLabel names the workload of which a pod of `wherry compose run` is a copy.
	runLabel = "compose.wherry.dev/run"
	// runAnnotation names the Compose service of a pod of `wherry compose run`.
	runAnnotation = "compose.wherry.dev/run-service"
)

// RunOptions has the flags of Run. The file's service has the command, and all other settings of the container.
type RunOptions struct {
	UpOptions
	Service string
	// Name is the name of the pod. The default is random.
	Name string
	// Volumes has further mounts, as SOURCE:TARGET[:OPTIONS].
	Volumes []string
	// Attach means that the command starts only when the caller attaches to the container.
	Attach bool
	// Stdin means that the caller attaches to the container's input, and ServicePorts that the ports are published.
	Stdin, TTY, ServicePorts bool
}

// oneOffSupport returns the objects that a one-off pod needs. The pod lacks the label by which Services would select
// it, so it gets copies of the policies that select by that label.
func oneOffSupport(t translate.Workload) []translate.Object {
	var all []translate.Object
	for _, o := range t.Support {
		switch o := o.(type) {
		case *corev1.Secret:
			all = append(all, o)
		case *networkingv1.NetworkPolicy:
			policy := o.DeepCopy()
			policy.Name += ".run"
			delete(policy.Labels, projects.ServiceLabel)
			policy.Spec.PodSelector = metav1.LabelSelector{MatchLabels: map[string]string{runLabel: t.Name}}
			all = append(all, policy)
		}
	}
	return all
}

// Run starts a service's dependencies, and then a one-off pod of the service. It returns the pod, also with an error if it
// has created it.
func (p *Project) Run(ctx context.Context, file *project.Project, o RunOptions) (*corev1.Pod, error) {
	pl, w, err := p.planRun(ctx, file, o)
	if err != nil {
		return nil, err
	}
	pod := oneOffPod(w, o)
	if o.Attach {
		if err := setAwaitAttach(pod); err != nil {
			return nil, err
		}
	}
	if err := pl.rollout.carryOut(ctx); err != nil {
		return nil, err
	}
	if err := p.awaitAccount(ctx); err != nil {
		return nil, err
	}
	pod, err = p.Kube.CoreV1().Pods(p.Namespace).Create(ctx, pod, metav1.CreateOptions{FieldManager: fieldManager})
	if err != nil {
		return nil, err
	}
	progress := p.Progress("starting " + pod.Name)
	defer progress.Done()
	began := time.Now()
	return pod, p.watcher.watchOneOff(ctx, pod, func(c instance) (bool, error) {
		if c.waitingReason() == podspec.WaitingForAttach {
			return true, nil
		}
		progress.Set(c.delay())
		started, err := c.meets(types.ServiceConditionStarted, time.Since(began))
		if err != nil {
			return false, fmt.Errorf("container %s %w", c.Alias, err)
		}
		if started && o.Attach {
			return false, fmt.Errorf("container %s has started for another client, which gets its output", c.Alias)
		}
		return started, nil
	})
}

// planRun returns the complete plan of a Run, and the workload of which the one-off pod is a copy.
func (p *Project) planRun(ctx context.Context, file *project.Project, o RunOptions) (*plan, *workload, error) {
	o.Services = []string{o.Service}
	var targets []string
	for _, text := range o.Volumes {
		target, err := file.AddVolume(o.Service, text)
		if err != nil {
			return nil, nil, fmt.Errorf("--volume %s: %w", text, err)
		}
		targets = append(targets, target)
	}
	pl, err := p.newPlan(ctx, file, o.UpOptions)
	if err != nil {
		return nil, nil, err
	}
	if t, _, found := pl.services.result.Find(o.Service); found && len(t.Services) > 1 {
		return nil, nil, fmt.Errorf("service %s shares a network_mode, so it cannot run alone: use `wherry compose exec`", o.Service)
	}
	if o.ServicePorts && pl.replicated() {
		return nil, nil, fmt.Errorf("a replicated project publishes only the ports of `up`: use `wherry -n %s port-forward`", p.Namespace)
	}
	pl.oneOff = o.Service
	pl.publishes = o.ServicePorts
	pl.runTargets = targets
	pl.backups.decide() // again, without those mounts
	if err := pl.services.checkRunVolumes(); err != nil {
		return nil, nil, err
	}
	granted := slices.Clone(pl.record.Granted)
	if err := pl.complete(ctx); err != nil {
		return nil, nil, err
	}
	if len(targets) > 0 { // consent to a path for one command must not let the file mount that path later
		pl.record.Granted = filter.Slice(pl.record.Granted, func(text string) bool { return slices.Contains(granted, text) })
	}
	t, _, found := pl.services.result.Find(o.Service)
	if !found {
		return nil, nil, fmt.Errorf("no such service: %s", o.Service)
	}
	w, err := pl.changes.workloadOf(t)
	return pl, w, err
}

func (p *rollout) awaitForOneOff(ctx context.Context, s *starter) error {
	t, _, _ := p.services.result.Find(p.oneOff)
	w, err := p.changes.workloadOf(t)
	if err != nil {
		return err
	}
	return s.awaitDependencies(ctx, w)
}

// awaitAccount waits until a new namespace accepts pods.
func (p *Project) awaitAccount(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, placementLimit)
	defer cancel()
	retry := backoff.Backoff{First: 10 * time.Millisecond, Last: time.Second}
	for {
		account, err := optional(p.Kube.CoreV1().ServiceAccounts(p.Namespace).Get(ctx, "default", metav1.GetOptions{}))
		if account != nil || err != nil {
			return err
		}
		if err := retry.Wait(ctx); err != nil {
			return fmt.Errorf("wait for the service account of project %s: %w", p.Namespace, err)
		}
	}
}

func oneOffPod(w *workload, o RunOptions) *corev1.Pod {
	template := w.template.DeepCopy()
	pod := &corev1.Pod{ObjectMeta: template.ObjectMeta, Spec: template.Spec}
	pod.Name = o.Name
	pod.GenerateName = w.GetName() + "-run-"
	delete(pod.Labels, projects.ServiceLabel)
	delete(pod.Annotations, podspec.StartAfter)
	pod.Labels[runLabel] = w.GetName()
	pod.Annotations[runAnnotation] = o.Service
	pod.Spec.RestartPolicy = corev1.RestartPolicyNever
	c := &pod.Spec.Containers[0]
	c.ReadinessProbe = nil
	c.Stdin = o.Stdin
	c.StdinOnce = o.Stdin
	c.TTY = o.TTY
	if !o.ServicePorts {
		c.Ports = nil
	}
	return pod
}

func setAwaitAttach(pod *corev1.Pod) error {
	all, err := podspec.OptionsOf(pod.Annotations, &pod.Spec)
	if err != nil {
		return err
	}
	name := pod.Spec.Containers[0].Name
	o := all[name]
	o.AwaitAttach = true
	if all == nil {
		all = map[string]podspec.Options{}
	}
	all[name] = o
	text, err := json.Marshal(all)
	pod.Annotations[podspec.ContainerOptions] = string(text)
	return err
}

// ExitCode waits until the node reports the end of a one-off pod whose output has ended.
func (p *Project) ExitCode(ctx context.Context, pod *corev1.Pod) (int, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, startLimit, errors.New("the command has ended, but its node reports no exit code"))
	defer cancel()
	var code int
	err := p.watcher.watchOneOff(ctx, pod, func(c instance) (bool, error) {
		exit := c.exit()
		if exit == nil && podstate.Done(c.pod) {
			return false, errors.New("the container has failed: " + c.pod.Status.Message)
		}
		if exit != nil {
			code = int(exit.ExitCode)
		}
		return exit != nil, nil
	})
	if err != nil {
		return 0, cmp.Or(context.Cause(ctx), err)
	}
	return code, nil
}

// DeletePod deletes a one-off pod, and does not wait for it.
func (p *Project) DeletePod(ctx context.Context, pod *corev1.Pod) error {
	options := metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions(string(pod.UID))}
	return unlessGone(p.Kube.CoreV1().Pods(p.Namespace).Delete(ctx, pod.Name, options))
}

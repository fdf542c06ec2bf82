package health_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	metricsv1beta1 "k8s.io/metrics/pkg/apis/metrics/v1beta1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/events"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/store"
)

// kubelet is one round of a simulated node. A pod has one container, whose image says what its program does:
// see containerState.
type kubelet struct {
	*node
	name   string
	api    *apiserver.Direct
	snap   *store.Snapshot
	events *events.Recorder
}

func (k kubelet) runPods(ctx context.Context) error {
	if k.pods == nil {
		k.pods = map[string]string{}
	}
	for r := range k.snap.ByField("pods", "spec.nodeName", k.name) {
		err := k.runPod(ctx, r.Key, must(store.Decode[*corev1.Pod](k.snap, r)))
		if err != nil && !errors.Is(err, apierr.ErrNotFound) && !errors.Is(err, apierr.ErrConflict) {
			return err
		}
	}
	return nil
}

// runPod reports a pod if its state has changed, and removes it when it has ended after its deletion.
func (k kubelet) runPod(ctx context.Context, key api.Key, p *corev1.Pod) error {
	if podstate.Done(p) {
		if p.DeletionTimestamp == nil || ptr.Deref(p.DeletionGracePeriodSeconds, 0) == 0 {
			return nil
		}
		return k.api.Delete(ctx, key, metav1.DeleteOptions{
			GracePeriodSeconds: new(int64(0)),
			Preconditions:      metav1.NewUIDPreconditions(string(p.UID)),
		})
	}
	state := k.stateOf(p)
	if k.pods[string(p.UID)] == state.String() {
		return nil
	}
	k.pods[string(p.UID)] = state.String()
	if state.setUpFailure != "" {
		k.events.Event(p, corev1.EventTypeWarning, "FailedMount", state.setUpFailure)
	}
	status := state.status(p)
	status.HostIP = k.address
	status.PodIP = k.addressOf(p)
	return k.api.ReportPod(ctx, p.Namespace, p.Name, string(p.UID), status)
}

func (k kubelet) addressOf(p *corev1.Pod) string {
	if p.Spec.HostNetwork {
		return k.address
	}
	if p.Status.PodIP != "" {
		return p.Status.PodIP
	}
	self := must(store.Get[*corev1.Node](k.snap, api.Key{Resource: "nodes", Name: k.name}))
	address := netip.MustParsePrefix(self.Spec.PodCIDR).Addr().As4()
	k.started++
	address[3] = byte(2 + k.started%200)
	return netip.AddrFrom4(address).String()
}

// podState is how far a pod has come.
type podState struct {
	phase        corev1.PodPhase
	setUpFailure string
	// waiting is the reason for which the container does not run, and message has the details.
	waiting, message string
	// ended is the reason of the container's last run.
	ended    string
	exitCode int32
	ready    bool
}

func (s podState) String() string {
	return fmt.Sprint(s.phase, s.setUpFailure, s.waiting, s.message, s.ended, s.ready)
}

func (k kubelet) stateOf(p *corev1.Pod) podState {
	hasNFS := slices.ContainsFunc(p.Spec.Volumes, func(v corev1.Volume) bool { return v.NFS != nil })
	mountFailure := k.missingConfig(p.Namespace, &corev1.PodSpec{Volumes: p.Spec.Volumes})
	switch {
	case p.DeletionTimestamp != nil:
		return podState{phase: corev1.PodFailed, ended: "Error", exitCode: 143}
	case p.Status.Phase == corev1.PodRunning:
		return containerState(p)
	case mountFailure != "":
		return podState{phase: corev1.PodPending, setUpFailure: mountFailure, waiting: "ContainerCreating"}
	case k.unmounted != "":
		failure := messages.MissingDisk{MountPoint: k.unmounted}
		return podState{phase: corev1.PodPending, setUpFailure: failure.Error(), waiting: "ContainerCreating"}
	case hasNFS && k.offline:
		return podState{phase: corev1.PodPending, setUpFailure: "mount: no route to host", waiting: "ContainerCreating"}
	case !k.servicesAreReady(p):
		return podState{phase: corev1.PodPending, waiting: podspec.WaitingForServices}
	case k.offline:
		message := messages.PullFailed(messages.RegistryUnreachable, errors.New("no such host"))
		return podState{phase: corev1.PodPending, waiting: "ErrImagePull", message: message}
	}
	if message := k.missingConfig(p.Namespace, &p.Spec); message != "" {
		return podState{phase: corev1.PodPending, waiting: "CreateContainerConfigError", message: message}
	}
	return containerState(p)
}

// containerState returns the state of a pod that has all that it needs.
func containerState(p *corev1.Pod) podState {
	c := p.Spec.Containers[0]
	switch {
	case c.Image == "typo":
		return podState{phase: corev1.PodPending, waiting: "ErrImagePull", message: "not found"}
	case c.SecurityContext != nil && ptr.Deref(c.SecurityContext.RunAsNonRoot, false) && c.Image == "root":
		return podState{phase: corev1.PodPending, waiting: "CreateContainerConfigError", message: "it would run as root"}
	case c.Image == "crash" && p.Spec.RestartPolicy == corev1.RestartPolicyNever:
		return podState{phase: corev1.PodFailed, ended: "Error", exitCode: 3}
	case c.Image == "crash":
		return podState{phase: corev1.PodRunning, waiting: "CrashLoopBackOff", ended: "Error", exitCode: 3}
	case c.Image == "hungry" && c.Resources.Limits.Memory().Value() < 40<<20:
		return podState{phase: corev1.PodRunning, waiting: "CrashLoopBackOff", ended: "OOMKilled", exitCode: 137}
	default:
		return podState{phase: corev1.PodRunning, ready: c.Image != "deaf"}
	}
}

// missingConfig returns noded's message about a ConfigMap or a Secret that a spec lacks, or "".
func (k kubelet) missingConfig(namespace string, spec *corev1.PodSpec) string {
	for _, source := range podspec.ConfigSources(spec) {
		obj := k.snap.Lookup(api.Key{Resource: source.Resource, Namespace: namespace, Name: source.Name})
		if obj == nil && !source.Optional {
			return messages.MissingConfig(source.Resource[:len(source.Resource)-1], source.Name).Error()
		}
		secret, isSecret := obj.(*corev1.Secret)
		for _, key := range source.Keys {
			if isSecret && secret.Data[key] == nil {
				return "couldn't find key " + key
			}
		}
	}
	return ""
}

func (k kubelet) servicesAreReady(p *corev1.Pod) bool {
	isReady := func(e discoveryv1.Endpoint) bool { return ptr.Deref(e.Conditions.Ready, true) }
	for _, name := range podspec.StartsAfter(p) {
		var endpoints []discoveryv1.Endpoint
		for r := range k.snap.EndpointSlices(name.Namespace, name.Name) {
			endpoints = append(endpoints, must(store.Decode[*discoveryv1.EndpointSlice](k.snap, r)).Endpoints...)
		}
		if !slices.ContainsFunc(endpoints, isReady) {
			return false
		}
	}
	return true
}

// status returns the state as noded reports it.
func (s podState) status(p *corev1.Pod) *corev1.PodStatus {
	now := metav1.Now()
	condition := func(kind corev1.PodConditionType, met bool, reason, message string) corev1.PodCondition {
		if met {
			return corev1.PodCondition{Type: kind, Status: corev1.ConditionTrue, LastTransitionTime: now}
		}
		return corev1.PodCondition{
			Type:               kind,
			Status:             corev1.ConditionFalse,
			Reason:             reason,
			Message:            message,
			LastTransitionTime: now,
		}
	}
	c := corev1.ContainerStatus{Name: p.Spec.Containers[0].Name, Ready: s.ready}
	run := &corev1.ContainerStateTerminated{Reason: s.ended, ExitCode: s.exitCode, StartedAt: now, FinishedAt: now}
	switch {
	case s.phase == corev1.PodFailed:
		c.State.Terminated = run
	case s.waiting == "":
		c.State.Running = &corev1.ContainerStateRunning{StartedAt: now}
	default:
		c.State.Waiting = &corev1.ContainerStateWaiting{Reason: s.waiting, Message: s.message}
		if s.ended != "" {
			c.LastTerminationState.Terminated = run
		}
	}
	return &corev1.PodStatus{
		Phase:             s.phase,
		StartTime:         new(ptr.Deref(p.Status.StartTime, now)),
		ContainerStatuses: []corev1.ContainerStatus{c},
		Conditions: []corev1.PodCondition{
			condition(corev1.PodReadyToStartContainers, s.setUpFailure == "", "FailedMount", s.setUpFailure),
			condition(corev1.PodInitialized, s.waiting != podspec.WaitingForServices, s.waiting, ""),
			condition(corev1.PodReady, s.ready, "ContainersNotReady", ""),
		},
	}
}

// podMetrics lists the usage of the ready pods, which is always the same.
func (m *machines) podMetrics(_ context.Context, _ api.User, t api.Target, sel api.Selection) ([]api.Object, error) {
	usage := corev1.ResourceList{
		corev1.ResourceCPU:    resource.MustParse("5m"),
		corev1.ResourceMemory: resource.MustParse("9Mi"),
	}
	pods, err := store.List[*corev1.Pod](m.store.Mem().Snapshot(), "pods", t.Namespace)
	var list []api.Object
	for _, p := range pods {
		if !podstate.Ready(p) || sel.Labels != nil && !sel.Labels.Matches(labels.Set(p.Labels)) {
			continue
		}
		list = append(list, &metricsv1beta1.PodMetrics{
			ObjectMeta: metav1.ObjectMeta{Namespace: p.Namespace, Name: p.Name, Labels: p.Labels},
			Timestamp:  metav1.Now(),
			Window:     metav1.Duration{Duration: time.Second},
			Containers: []metricsv1beta1.ContainerMetrics{{Name: p.Spec.Containers[0].Name, Usage: usage}},
		})
	}
	return list, err
}

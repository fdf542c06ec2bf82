package translate

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api/autoupdate"
	"github.com/wherry-project/wherry/internal/api/jobs"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/cli/compose/names"
)

// pod collects the parts of a workload.
type pod struct {
	*translation
	name string
	// members has the service that owns the network, and then the services that join it, each after its dependencies.
	members   []types.ServiceConfig
	after     []*pod
	dependsOn []Dependency

	template corev1.PodTemplateSpec
	spec     *corev1.PodSpec
	support  []Object
	results  []Service
	pins     projects.Pins
	options  map[string]podspec.Options
	tmpfs    map[string][]projects.Tmpfs
	pids     map[string]int64
	// copiers lists for each volume the containers whose image may fill it. withoutCopy has the volumes that other
	// containers mount too.
	copiers                     map[string][]string
	withoutCopy                 map[string]bool
	containerNames, volumeNames names.Set
	// isolated means that no port is published.
	isolated bool
}

func newPod(t *translation, owner types.ServiceConfig) *pod {
	p := &pod{
		translation:    t,
		name:           t.nameOf[owner.Name],
		members:        []types.ServiceConfig{owner},
		options:        map[string]podspec.Options{},
		tmpfs:          map[string][]projects.Tmpfs{},
		pids:           map[string]int64{},
		pins:           projects.Pins{},
		copiers:        map[string][]string{},
		withoutCopy:    map[string]bool{},
		containerNames: names.Set{},
		volumeNames:    names.Set{},
	}
	p.template.Labels = p.objectMeta("").Labels
	p.template.Annotations = map[string]string{}
	p.spec = &p.template.Spec
	p.spec.AutomountServiceAccountToken = new(false)
	p.spec.EnableServiceLinks = new(false)
	p.spec.SecurityContext = &corev1.PodSecurityContext{}
	p.spec.HostNetwork = owner.NetworkMode == "host"
	p.spec.NodeSelector = map[string]string{}
	p.chooseNodes()
	if t.opts.PullSecret != "" {
		p.spec.ImagePullSecrets = []corev1.LocalObjectReference{{Name: t.opts.PullSecret}}
	}
	return p
}

// objectMeta returns the metadata of an object that belongs to the workload.
func (p *pod) objectMeta(name string) metav1.ObjectMeta {
	meta := p.meta(name)
	meta.Labels[projects.ServiceLabel] = p.name
	return meta
}

func (p *pod) selector() map[string]string { return map[string]string{projects.ServiceLabel: p.name} }

func (p *pod) replicas() int32 { return int32(min(p.members[0].GetScale(), math.MaxInt32)) }

// defaultGracePeriod is Docker's.
const defaultGracePeriod = 10 * time.Second

// build fills the template with the members' containers.
func (p *pod) build(storage *storage) {
	var grace time.Duration
	for _, s := range p.members {
		p.containerNames.Reserve(p.nameOf[s.Name], s.Name)
		grace = max(grace, duration(s.StopGracePeriod, defaultGracePeriod))
	}
	p.spec.TerminationGracePeriodSeconds = new(int64(seconds(grace)))
	for _, s := range p.members {
		p.addMember(s, storage)
		annotations, rejected := annotationsOf(s.Annotations)
		maps.Copy(p.template.Annotations, annotations)
		for _, key := range rejected {
			p.about(s.Name).refuse("annotations", "the name "+key+" is invalid or reserved", "remove it")
		}
	}
	p.shareNamespaces()
	p.allowFailover()
	p.annotate()
}

func (p *pod) addMember(s types.ServiceConfig, storage *storage) {
	spec := s.ContainerSpec
	spec.Image = ImageName(p.project.Name, s)
	result := Service{Name: s.Name, Container: p.nameOf[s.Name], Images: []string{spec.Image}}
	for i, hook := range s.PreStart {
		name := fmt.Sprintf("%s-pre-start-%d", result.Container, i+1)
		c := p.newHook(s, hook.ContainerSpec, p.containerNames.Take(name, "/"+name))
		c.mountAll(storage, slices.Concat(storage.mountsOf(s.Name), ownMounts(s.Name, c.config)))
		p.spec.InitContainers = append(p.spec.InitContainers, c.out)
		result.Images = append(result.Images, c.images...)
	}
	c := p.newContainer(p.about(s.Name), spec, result.Container)
	c.out.TTY = s.Tty
	c.out.Stdin = s.StdinOpen
	c.addLifecycle(s)
	result.UnhealthyAfter = c.addHealthCheck(s.HealthCheck)
	c.mountAll(storage, storage.mountsOf(s.Name))
	c.addPodSettings()
	result.Images = dependenciesFirst(append(result.Images, c.images...), func(string) []string { return nil })
	p.results = append(p.results, result)
	p.place(s, c.out)
}

// place adds a member's container. In a shared pod, the dependencies of other members start first, as sidecars or init containers.
func (p *pod) place(s types.ServiceConfig, c corev1.Container) {
	joiners := p.members[1:]
	if len(joiners) == 0 {
		p.spec.Containers = append(p.spec.Containers, c)
		return
	}
	r := p.about(s.Name)
	if s.GetScale() != 1 {
		r.refuse("scale", "services that share a network run once", "remove it")
	}
	owner := s.Name == p.members[0].Name
	policy := restartPolicy(r, s)
	switch {
	case awaitedBy(joiners, s.Name, types.ServiceConditionCompletedSuccessfully):
		c.ReadinessProbe = nil
		c.Lifecycle = nil
		if len(s.PostStart)+len(s.PreStop) > 0 {
			r.refuse("post_start", "a service that must end before others on its network_mode start cannot have hooks", "use `pre_start`")
		}
	case owner || awaitedBy(joiners, s.Name, ""):
		c.RestartPolicy = new(corev1.ContainerRestartPolicyAlways)
		if policy == corev1.RestartPolicyNever {
			r.warn("restart", "the service is restarted, because others share its network, and depend on it", "")
		}
		if c.ReadinessProbe != nil && awaitedBy(joiners, s.Name, types.ServiceConditionHealthy) {
			c.StartupProbe = c.ReadinessProbe.DeepCopy()
			c.StartupProbe.FailureThreshold = math.MaxInt32 // ill health restarts nothing
		}
	default:
		if policy != corev1.RestartPolicyAlways {
			c.RestartPolicy = new(corev1.ContainerRestartPolicy(policy))
		}
		p.spec.Containers = append(p.spec.Containers, c)
		return
	}
	p.spec.InitContainers = append(p.spec.InitContainers, c)
}

func (p *pod) annotate() {
	set := func(key string, items []string) {
		if len(items) > 0 {
			p.template.Annotations[key] = strings.Join(items, ",")
		}
	}
	var healthy, copies []string
	for _, d := range p.dependsOn {
		if d.Required && d.Condition == types.ServiceConditionHealthy && !slices.Contains(healthy, d.Workload) {
			healthy = append(healthy, d.Workload)
		}
	}
	for _, volume := range sortedKeys(p.copiers) {
		if p.withoutCopy[volume] {
			volume += "=" + p.copiers[volume][0]
		}
		copies = append(copies, volume)
	}
	set(podspec.StartAfter, healthy)
	set(podspec.CopyImageFiles, copies)
	set(podspec.BackupDirectories, p.backedUpVolumes())
	p.pins.Annotate(p.template.Annotations)
	if len(p.options) == 0 {
		return
	}
	text, err := json.Marshal(p.options)
	if err == nil {
		p.template.Annotations[podspec.ContainerOptions] = string(text)
		_, err = podspec.OptionsOf(p.template.Annotations, p.spec)
	}
	if err != nil {
		p.about(p.members[0].Name).refuse("{devices,ulimits,stop_signal}", err.Error(), "")
	}
}

func (p *pod) backedUpVolumes() (volumes []string) {
	writable := podspec.WritableMounts(p.spec)
	for _, v := range p.spec.Volumes {
		if v.HostPath != nil && slices.Contains(p.opts.BackedUp, v.HostPath.Path) && writable[v.Name] {
			volumes = append(volumes, v.Name)
		}
	}
	return volumes
}

// restartPolicy returns a service's policy. A Job's limit of restarts is of no use: reboots count, so they would end a server.
func restartPolicy(r reporter, s types.ServiceConfig) corev1.RestartPolicy {
	value, count, limited := strings.Cut(s.Restart, ":")
	if s.Deploy != nil && s.Deploy.RestartPolicy != nil {
		policy := s.Deploy.RestartPolicy
		value = cmp.Or(policy.Condition, "any")
		limited = policy.MaxAttempts != nil
		if limited {
			count = strconv.FormatUint(*policy.MaxAttempts, 10)
		}
	}
	switch value {
	case types.RestartPolicyAlways, types.RestartPolicyUnlessStopped, "any":
		return corev1.RestartPolicyAlways
	case types.RestartPolicyNo, "none":
		return corev1.RestartPolicyNever
	case types.RestartPolicyOnFailure, "":
		n, err := strconv.ParseUint(count, 10, 31)
		if err == nil && n > 0 {
			r.warn("restart", "the number of restarts is ignored, because reboots would count too", "")
		}
		if !limited || err == nil {
			return corev1.RestartPolicyOnFailure
		}
	}
	r.refuse("restart", "the policy is invalid", "use no, always, unless-stopped, on-failure or on-failure:NUMBER")
	return corev1.RestartPolicyNever
}

func (p *pod) workload() Workload {
	meta := p.objectMeta(p.name)
	meta.Annotations = map[string]string{}
	for _, s := range p.members {
		labels := maps.Clone(s.Labels)
		delete(labels, autoupdate.Follow)
		delete(labels, autoupdate.Window)
		maps.DeleteFunc(labels, func(key, _ string) bool { return strings.HasPrefix(strings.ToLower(key), "traefik.") })
		p.about(s.Name).annotateWithLabels(meta.Annotations, "labels", labels)
	}
	out := Workload{Name: p.name, Support: p.support, Services: p.results, DependsOn: p.dependsOn}
	owner := p.members[0]
	policy := restartPolicy(p.about(owner.Name), owner)
	if awaitedBy(slices.Collect(maps.Values(p.all)), owner.Name, types.ServiceConditionCompletedSuccessfully) {
		policy = corev1.RestartPolicyNever
	}
	if policy == corev1.RestartPolicyAlways || len(p.members) > 1 {
		out.Object = &appsv1.Deployment{
			TypeMeta:   metav1.TypeMeta{APIVersion: "apps/v1", Kind: "Deployment"},
			ObjectMeta: meta,
			Spec: appsv1.DeploymentSpec{
				Replicas: new(p.replicas()),
				Selector: &metav1.LabelSelector{MatchLabels: p.selector()},
				Strategy: appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType},
				Template: p.template,
			},
		}
		p.followTags(out.Object)
		return out
	}
	p.spec.RestartPolicy = policy
	var restarts int32
	if policy == corev1.RestartPolicyOnFailure {
		restarts = math.MaxInt32
		meta.Annotations[jobs.ReplaceDeletedPods] = "true"
	}
	// With the policy Failed, a pod has ended before its successor opens the same data.
	spec := batchv1.JobSpec{BackoffLimit: &restarts, PodReplacementPolicy: new(batchv1.Failed), Template: p.template}
	if p.leavesLostNode() && policy == corev1.RestartPolicyOnFailure { // a pod on a lost node never ends
		spec.PodReplacementPolicy = new(batchv1.TerminatingOrFailed)
	}
	if n := p.replicas(); n != 1 {
		spec.Parallelism = &n
		spec.Completions = new(max(n, 1))
	}
	out.Object = &batchv1.Job{TypeMeta: metav1.TypeMeta{APIVersion: "batch/v1", Kind: "Job"}, ObjectMeta: meta, Spec: spec}
	p.followTags(out.Object)
	return out
}

func duration(d *types.Duration, otherwise time.Duration) time.Duration {
	if d == nil {
		return otherwise
	}
	return time.Duration(*d)
}

// seconds rounds d up.
func seconds(d time.Duration) int32 { return int32(min(math.Ceil(max(d, 0).Seconds()), math.MaxInt32)) }

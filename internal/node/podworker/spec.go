package podworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/netip"
	"path"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// These container labels tell noded after a restart which image a container uses.
const (
	labelImage   = "image"
	labelImageID = "imageID"
	// labelImageConfig identifies the image even after it has lost its names.
	labelImageConfig = "imageConfig"
)

// configBuilder translates a pod's spec into what the runtime takes.
type configBuilder struct {
	nodeName      string
	nodeAddresses []netip.Addr
	cluster       Cluster
	cgroups       Cgroups          // nil on a node that measures nothing
	appArmor      AppArmor         // nil if the node cannot apply profiles
	instances     *instances.Store // may be nil
	files         podFiles
	volumes       *podVolumes
	devices       podDevices
	journalLogs   bool
}

// sandbox translates the part of the spec that all containers share.
func (b configBuilder) sandbox(p *podRecord) (runtime.SandboxConfig, error) {
	spec := p.pod.Spec
	cfg := runtime.SandboxConfig{
		ID:        p.uid(),
		Name:      p.pod.Namespace + "/" + p.pod.Name,
		Hostname:  projects.ContainerOf(p.pod).Hostname, // also on the host's network
		NetNS:     p.state.netns,
		FirstID:   p.state.firstID,
		HostIPC:   spec.HostIPC,
		HostPID:   spec.HostPID,
		SharePID:  ptr.Deref(spec.ShareProcessNamespace, false),
		LogDir:    b.files.logDir,
		Labels:    map[string]string{"namespace": p.pod.Namespace, "name": p.pod.Name},
		Resources: p.limits(),
	}
	cfg.Resources.HugePages = b.hugePages(podspec.Limits(&spec))
	if !spec.HostNetwork {
		host, err := b.hostname(p.pod)
		if err != nil {
			return cfg, err
		}
		cfg.Hostname = host
		// Programs without root may use every port and send pings, because the pod has its own
		// network namespace. Docker and containerd set the same sysctls.
		cfg.Sysctls = map[string]string{
			"net.ipv4.ip_unprivileged_port_start": "0",
			"net.ipv4.ping_group_range":           "0 2147483647",
		}
	}
	switch p.pod.Status.QOSClass {
	case corev1.PodQOSBurstable:
		cfg.CgroupParent = "burstable"
	case corev1.PodQOSBestEffort:
		cfg.CgroupParent = "besteffort"
	}
	if sc := spec.SecurityContext; sc != nil {
		for _, s := range sc.Sysctls {
			if cfg.Sysctls == nil {
				cfg.Sysctls = map[string]string{}
			}
			cfg.Sysctls[podspec.DottedSysctl(s.Name)] = s.Value
		}
	}
	return cfg, nil
}

// podLimits returns the settings of the pod's cgroup.
func podLimits(pod *corev1.Pod) runtime.Resources { return limits(totals(pod)) }

// totals returns the requests of the whole pod, and its limits of CPU and memory. Without a pod-level
// limit, a resource is limited only if every container has a limit for it.
func totals(pod *corev1.Pod) corev1.ResourceRequirements {
	requests := podspec.Requests(&pod.Spec)
	all := podspec.Limits(&pod.Spec)
	r := corev1.ResourceRequirements{Requests: requests, Limits: corev1.ResourceList{}}
	for _, name := range []corev1.ResourceName{corev1.ResourceCPU, corev1.ResourceMemory} {
		bounded := true
		for _, c := range allContainers(pod) {
			q, ok := c.Resources.Limits[name]
			bounded = bounded && ok && !q.IsZero()
		}
		if pod.Spec.Resources != nil {
			q, ok := pod.Spec.Resources.Limits[name]
			hasPodLimit := ok && !q.IsZero()
			bounded = bounded || hasPodLimit
		}
		if bounded {
			r.Limits[name] = all[name]
		}
	}
	return r
}

// effective returns a container's resources within the pod-level resources, which may be nil. The pod's
// limit replaces a limit that is missing or higher, so that programs find it in their own cgroup.
func effective(
	own corev1.ResourceRequirements, pod *corev1.ResourceRequirements,
) corev1.ResourceRequirements {
	if pod == nil {
		return own
	}
	own.Limits = podspec.WithDefaults(own.Limits.DeepCopy(), pod.Limits)
	for name, bound := range pod.Limits {
		q := own.Limits[name]
		missingOrHigher := q.IsZero() || q.Cmp(bound) > 0
		if podspec.Resizable(name) && !bound.IsZero() && missingOrHigher {
			own.Limits[name] = bound
		}
	}
	return own
}

// hugePages returns a limit for each size of huge pages that the machine has; 0 unless the list has one.
func (b configBuilder) hugePages(list corev1.ResourceList) map[int64]int64 {
	if b.cgroups == nil {
		return nil
	}
	out := map[int64]int64{}
	for page := range b.cgroups.HugePages() {
		out[page] = 0
	}
	for name, q := range list {
		if page := podspec.PageSize(name); page > 0 && q.Sign() > 0 {
			out[page] = q.Value()
		}
	}
	return out
}

// container translates a container's spec. Its error says which part of the spec, or which
// object that it refers to, prevents the container's creation.
func (b configBuilder) container(
	ctx context.Context, p *podRecord, spec *corev1.Container, c *container,
) (runtime.ContainerConfig, error) {
	// The pod may have changed, or have started under another noded.
	if err := checkFields(p.pod); err != nil {
		return runtime.ContainerConfig{}, err
	}
	img := c.image
	id := fmt.Sprintf("%s-%d", c.name, c.starts)
	sources, err := b.envSources(p)
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	env, err := sources.environment(spec, img.Config.Env)
	if err != nil {
		return runtime.ContainerConfig{}, err
	}
	cfg := runtime.ContainerConfig{
		ID:      id,
		Name:    c.name,
		Attempt: c.starts,
		Layers:  img.Layers,
		Env:     env.list(),
		Labels: map[string]string{
			labelImage:       spec.Image,
			labelImageID:     img.PinnedName(spec.Image),
			labelImageConfig: img.ID,
		},
		TTY:       spec.TTY,
		Stdin:     spec.Stdin,
		StdinOnce: spec.StdinOnce,
		LogPath:   runLog(b.files.logDir, c.name, c.starts),
		Cwd:       spec.WorkingDir,
		FirstID:   p.state.firstID,
	}
	if b.journalLogs {
		cfg.Journal = journalFields(p.pod, c.name)
	}
	if cfg.Cwd == "" && img.Config.WorkingDir != "" {
		cfg.Cwd = absolute(img.Config.WorkingDir)
	}
	for _, v := range img.Config.Volumes {
		v = absolute(v)
		if v != "/" && !mounts(spec, v) {
			cfg.Volumes = append(cfg.Volumes, v)
		}
	}
	cfg.Args, err = arguments(spec, img.Config, env)
	if err != nil {
		return cfg, err
	}
	if len(cfg.Args) == 0 {
		return cfg, errors.New("no command specified")
	}
	options, err := optionsOf(p.pod, c.name)
	if err != nil {
		return cfg, err
	}
	if err := applyOptions(options, img.Config.StopSignal, &cfg); err != nil {
		return cfg, err
	}
	own := spec.Resources
	if !isEphemeral(p.pod, spec.Name) {
		own = effective(own, p.pod.Spec.Resources)
	}
	cfg.Resources = limits(own)
	cfg.Resources.HugePages = b.hugePages(own.Limits)
	adj := oomScore(p.pod, spec, stats.MemoryTotal())
	cfg.OOMScoreAdj = &adj
	if err := applySecurity(p.pod, spec, *img, &cfg); err != nil {
		return cfg, err
	}
	cfg.User.Groups = append(cfg.User.Groups, b.volumes.translator(p).groups()...)
	cfg.AppArmor, err = appArmorProfile(ctx, b.appArmor, p.pod, spec, cfg.Privileged)
	if err != nil {
		return cfg, err
	}
	docker := projects.ContainerOf(p.pod)
	if projects.IsContainer(p.pod) && !isEphemeral(p.pod, c.name) {
		applyDockerSettings(docker, &cfg)
	}
	filled, err := b.mount(ctx, p, spec, env, docker.Tmpfs[c.name], &cfg)
	if err != nil {
		return cfg, err
	}
	blocks, err := blockDevices(p.pod, spec, b.volumes.paths())
	if err != nil {
		return cfg, err
	}
	cfg.Devices = append(cfg.Devices, blocks...)
	if err := b.devices.addTo(ctx, p.pod, spec, options.CDIDevices, &cfg); err != nil {
		return cfg, err
	}
	return cfg, b.mountpoints(ctx, p.uid(), filled, *img, &cfg)
}

// envSources returns the sources of variables for the current version of the pod.
func (b configBuilder) envSources(p *podRecord) (envSources, error) {
	host, err := b.hostname(p.pod)
	if err != nil {
		return envSources{}, err
	}
	return envSources{
		pod:         p.pod,
		hostname:    host,
		cluster:     b.cluster,
		downward:    newDownwardAPI(p, b.nodeAddresses, b.cluster),
		volumePaths: b.volumes.paths(),
	}, nil
}

// absolute returns the clean form of a path in a container. A relative path starts at the root, as with the
// kubelet.
func absolute(name string) string { return path.Clean("/" + name) }

// arguments combines command and args of the spec and the image as Kubernetes does, with
// variables expanded.
func arguments(spec *corev1.Container, img images.ContainerConfig, env *environment) ([]string, error) {
	command, err := env.expandAll("command", spec.Command)
	if err != nil {
		return nil, err
	}
	args, err := env.expandAll("args", spec.Args)
	if err != nil {
		return nil, err
	}
	if len(command) == 0 {
		// Docker's way to remove the entrypoint of a base image
		if !slices.Equal(img.Entrypoint, []string{""}) {
			command = img.Entrypoint
		}
		if len(args) == 0 {
			args = img.Cmd
		}
	}
	return slices.Concat(command, args), nil
}

// limits converts requests and limits to cgroup settings.
func limits(r corev1.ResourceRequirements) runtime.Resources {
	var out runtime.Resources
	request, ok := r.Requests[corev1.ResourceCPU]
	if !ok {
		request = r.Limits[corev1.ResourceCPU]
	}
	out.CPUShares = shares(request)
	if q, ok := r.Limits[corev1.ResourceCPU]; ok && !q.IsZero() {
		out.CPUPeriod = 100000
		out.CPUQuota = max(q.MilliValue()*100, 1000)
	}
	if q, ok := r.Limits[corev1.ResourceMemory]; ok && !q.IsZero() {
		out.Memory = q.Value()
	}
	return out
}

func shares(q resource.Quantity) uint64 { return uint64(max(q.MilliValue()*1024/1000, 2)) }

// oomScore returns the container's OOM score adjustment, computed from its memory request and the
// machine's memory. The score of a sidecar is at most the highest of the app containers that it
// serves, so that it is not killed first.
func oomScore(pod *corev1.Pod, spec *corev1.Container, total int64) int {
	if pod.Spec.PriorityClassName == "system-node-critical" {
		return -997
	}
	switch pod.Status.QOSClass {
	case corev1.PodQOSGuaranteed:
		return -997
	case corev1.PodQOSBestEffort:
		return 1000
	}
	request := spec.Resources.Requests.Memory().Value()
	if sidecar(spec) {
		least := int64(math.MaxInt64) // the smallest request of the app containers
		for i := range pod.Spec.Containers {
			least = min(least, pod.Spec.Containers[i].Resources.Requests.Memory().Value())
		}
		request = max(request, least)
	}
	if r := pod.Spec.Resources; r != nil { // the containers share the rest of the pod's request equally
		sum := podspec.Requests(&corev1.PodSpec{
			InitContainers: pod.Spec.InitContainers,
			Containers:     pod.Spec.Containers,
		})
		request += max(r.Requests.Memory().Value()-sum.Memory().Value(), 0) / int64(len(allContainers(pod)))
	}
	return scoreFor(request, total)
}

func scoreFor(request, total int64) int {
	if total <= 0 {
		return 999
	}
	return int(min(max(1000-1000*request/total, 3), 999))
}

// runAsNonRoot returns the container's setting, or else the pod's. It holds for the container's program and for each exec.
func runAsNonRoot(pod *corev1.Pod, spec *corev1.Container) *bool {
	own := ptr.Deref(spec.SecurityContext, corev1.SecurityContext{})
	shared := ptr.Deref(pod.Spec.SecurityContext, corev1.PodSecurityContext{})
	return cmp.Or(own.RunAsNonRoot, shared.RunAsNonRoot)
}

// applySecurity applies the security contexts of pod and container.
func applySecurity(
	pod *corev1.Pod, spec *corev1.Container, img images.Image, cfg *runtime.ContainerConfig,
) error {
	sc := spec.SecurityContext
	if sc == nil {
		sc = &corev1.SecurityContext{}
	}
	psc := pod.Spec.SecurityContext
	if psc == nil {
		psc = &corev1.PodSecurityContext{}
	}
	user := cmp.Or(sc.RunAsUser, psc.RunAsUser)
	group := cmp.Or(sc.RunAsGroup, psc.RunAsGroup)
	cfg.User.Name = img.Config.User
	if user != nil {
		cfg.User.Name = strconv.FormatInt(*user, 10)
	}
	if group != nil {
		name, _, _ := strings.Cut(cfg.User.Name, ":")
		name = cmp.Or(name, "0")
		cfg.User.Name = name + ":" + strconv.FormatInt(*group, 10)
	}
	if err := nonRoot(runAsNonRoot(pod, spec), user, img, spec.Name, pod); err != nil {
		return err
	}
	cfg.User.OnlyGroups = psc.SupplementalGroupsPolicy != nil &&
		*psc.SupplementalGroupsPolicy == corev1.SupplementalGroupsPolicyStrict
	for _, g := range psc.SupplementalGroups {
		cfg.User.Groups = append(cfg.User.Groups, int(g))
	}
	if psc.FSGroup != nil {
		cfg.User.Groups = append(cfg.User.Groups, int(*psc.FSGroup))
	}
	if sc.Capabilities != nil {
		for _, c := range sc.Capabilities.Add {
			cfg.CapAdd = append(cfg.CapAdd, string(c))
		}
		for _, c := range sc.Capabilities.Drop {
			cfg.CapDrop = append(cfg.CapDrop, string(c))
		}
	}
	cfg.Privileged = ptr.Deref(sc.Privileged, false)
	cfg.HostCgroups = cfg.Privileged // as with containerd; monitoring agents count on it
	cfg.UnmaskedProc = ptr.Deref(sc.ProcMount, "") == corev1.UnmaskedProcMount
	cfg.ReadOnlyRoot = ptr.Deref(sc.ReadOnlyRootFilesystem, false)
	cfg.NoNewPrivileges = sc.AllowPrivilegeEscalation != nil && !*sc.AllowPrivilegeEscalation
	profile := sc.SeccompProfile
	if profile == nil {
		profile = psc.SeccompProfile
	}
	if profile != nil && profile.Type == corev1.SeccompProfileTypeUnconfined {
		cfg.Seccomp = runtime.SeccompUnconfined
	}
	if profile != nil && profile.Type == corev1.SeccompProfileTypeLocalhost &&
		profile.LocalhostProfile != nil {
		cfg.Seccomp = beneath.Path(seccompDir, *profile.LocalhostProfile)
	}
	return nil
}

func nonRoot(must *bool, user *int64, img images.Image, name string, pod *corev1.Pod) error {
	if !ptr.Deref(must, false) {
		return nil
	}
	where := fmt.Sprintf("(pod: %q, container: %s)", pod.Name+"_"+pod.Namespace+"("+string(pod.UID)+")", name)
	if user != nil {
		if *user == 0 {
			return fmt.Errorf("container's runAsUser breaks non-root policy %s", where)
		}
		return nil
	}
	id, _, _ := strings.Cut(img.Config.User, ":")
	n, err := strconv.Atoi(id)
	isRootID := err == nil && n == 0
	switch {
	case id == "" || isRootID: // an image without a user runs as root
		return fmt.Errorf("container has runAsNonRoot and image will run as root %s", where)
	case err != nil:
		return fmt.Errorf("container has runAsNonRoot and image has non-numeric user (%s), cannot verify user is non-root %s", id, where)
	}
	return nil
}

// seccompDir holds the seccomp profiles that pods name with the type Localhost.
//
//reference:file
const seccompDir = "/var/lib/wherry/seccomp"

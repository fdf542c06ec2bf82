package translate

import (
	"cmp"
	"fmt"
	"math"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/distribution/reference"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/projects"
)

// container collects the parts of a container.
type container struct {
	reporter
	pod    *pod
	config types.ContainerSpec
	// image is the zero value unless imageKnown is set.
	image      Image
	imageKnown bool
	// images has the container's image, and the images of its volumes.
	images []string
	out    corev1.Container
}

func (p *pod) newContainer(r reporter, config types.ContainerSpec, name string) *container {
	c := &container{reporter: r, pod: p, config: config}
	c.out = corev1.Container{Name: name, Image: config.Image, WorkingDir: config.WorkingDir, ImagePullPolicy: c.pullPolicy()}
	c.image, c.imageKnown = c.useImage("image", config.Image)
	if !c.imageKnown {
		c.warn("image", "the configuration of "+config.Image+" is unknown, so its HEALTHCHECK and its VOLUMEs are missing",
			"`wherry compose up` reads them from the image")
	}
	c.addCommand()
	c.addEnvironment()
	c.addSecurity()
	c.addResources()
	c.addOptions()
	return c
}

// newHook returns the container of a pre_start hook, which the loader has completed with the service's keys.
func (p *pod) newHook(s types.ServiceConfig, hook types.ContainerSpec, name string) *container {
	hook.Image = cmp.Or(hook.Image, ImageName(p.project.Name, s))
	r := p.about(s.Name)
	r.prefix = "pre_start."
	ofPod := func(c types.ContainerSpec) map[string]any {
		return map[string]any{
			"annotations": c.Annotations, "dns": c.DNS, "dns_opt": c.DNSOpts, "dns_search": c.DNSSearch, "domainname": c.DomainName,
			"extra_hosts": c.ExtraHosts, "group_add": c.GroupAdd, "hostname": c.Hostname, "ipc": c.Ipc, "network_mode": c.NetworkMode,
			"networks": c.Networks, "pid": c.Pid, "platform": c.Platform, "sysctls": c.Sysctls, "userns_mode": c.UserNSMode, "uts": c.Uts,
			"volumes_from": c.VolumesFrom,
		}
	}
	want := ofPod(s.ContainerSpec)
	for key, value := range ofPod(hook) {
		if !reflect.DeepEqual(value, want[key]) {
			r.refuse(key, "the hook shares this with its service, and cannot have another value", "set it for the service")
		}
	}
	return p.newContainer(r, hook, name)
}

// pullPolicy never is Always: as in Docker, only `up` and `pull` change a service's image.
func (c *container) pullPolicy() corev1.PullPolicy {
	if c.config.PullPolicy == types.PullPolicyNever {
		return corev1.PullNever
	}
	return corev1.PullIfNotPresent
}

// useImage records that the pod needs an image, and reports whether its configuration is known.
func (c *container) useImage(key, name string) (Image, bool) {
	if _, err := reference.ParseNormalizedNamed(name); err != nil {
		c.refuse(key, fmt.Sprintf("%q is no image name", name), "correct it, or set the variables in it")
	}
	c.images = append(c.images, name)
	image, known := c.pod.opts.Images[name]
	if image.ID != "" {
		c.pod.pins[name] = projects.Pin{ID: image.ID, Digest: image.Digest}
	}
	return image, known
}

func (c *container) addCommand() {
	c.out.Command = escape(c.config.Entrypoint)
	c.out.Args = escape(c.config.Command)
	isEmpty := len(c.config.Entrypoint) == 0 || slices.Equal(c.out.Command, []string{""})
	if c.config.Entrypoint == nil || !isEmpty {
		return
	}
	// An empty entrypoint removes the image's, which a pod can only do by naming another program.
	c.out.Command = c.out.Args
	c.out.Args = nil
	if len(c.out.Command) == 0 {
		c.out.Command = escape(c.image.Cmd)
	}
	switch {
	case len(c.out.Command) > 0:
	case c.imageKnown:
		c.refuse("entrypoint", "it is empty, and neither the service nor its image has a command", "set `command`")
	default:
		c.warn("entrypoint", "the image's entrypoint stays, because its command is unknown", "set `command`")
	}
}

// escape protects the arguments from the node, which replaces $(NAME) and $$.
func escape(arguments []string) []string {
	var out []string
	for _, a := range arguments {
		var b strings.Builder
		for i := range len(a) {
			if strings.HasPrefix(a[i:], "$$") || strings.HasPrefix(a[i:], "$(") {
				b.WriteByte('$')
			}
			b.WriteByte(a[i])
		}
		out = append(out, b.String())
	}
	return out
}

func (c *container) addResources() {
	cpuLimit := float64(c.config.CPUS)
	if c.config.CPUQuota > 0 && cpuLimit == 0 {
		cpuLimit = float64(c.config.CPUQuota) / float64(cmp.Or(max(c.config.CPUPeriod, 0), 100_000))
	}
	var limits, requests types.Resource
	if deploy := c.pod.services[c.service].Deploy; deploy != nil {
		limits = *cmp.Or(deploy.Resources.Limits, &limits)
		requests = *cmp.Or(deploy.Resources.Reservations, &requests)
	}
	if pids := cmp.Or(c.config.PidsLimit, limits.Pids); pids > 0 {
		c.pod.pids[c.out.Name] = pids
	}
	milli := func(cpus float64) int64 { return int64(math.Round(min(cpus, 1e6) * 1000)) }
	c.addResource(corev1.ResourceCPU, milli(cmp.Or(cpuLimit, float64(limits.NanoCPUs))), milli(float64(requests.NanoCPUs)))
	c.addResource(corev1.ResourceMemory, int64(cmp.Or(c.config.MemLimit, limits.MemoryBytes)),
		int64(cmp.Or(c.config.MemReservation, requests.MemoryBytes)))
}

// addResource takes bytes or thousandths of a processor. A limit gets an explicit request, or else the API would reserve all of it.
func (c *container) addResource(name corev1.ResourceName, limit, request int64) {
	set := func(list *corev1.ResourceList, n int64) {
		if *list == nil {
			*list = corev1.ResourceList{}
		}
		if name == corev1.ResourceCPU {
			(*list)[name] = *resource.NewMilliQuantity(n, resource.DecimalSI)
		} else {
			(*list)[name] = *resource.NewQuantity(n, resource.BinarySI)
		}
	}
	if limit > 0 {
		set(&c.out.Resources.Limits, limit)
		set(&c.out.Resources.Requests, max(min(request, limit), 0))
	} else if request > 0 {
		set(&c.out.Resources.Requests, request)
	}
}

// addHealthCheck merges the service's check with the image's, and returns the time after which Docker would give up.
func (c *container) addHealthCheck(check *types.HealthCheckConfig) time.Duration {
	const defaultTime, defaultRetries = 30 * time.Second, 3
	check = cmp.Or(check, &types.HealthCheckConfig{})
	h := c.image.Health
	if len(check.Test) > 0 {
		h.Test = check.Test
	}
	if check.Disable || len(h.Test) < 2 || h.Test[0] == "NONE" {
		return 0
	}
	command := slices.Clone(h.Test[1:])
	if h.Test[0] == "CMD-SHELL" {
		shell := c.image.Shell
		if len(shell) == 0 {
			shell = []string{"/bin/sh", "-c"}
		}
		command = slices.Concat(shell, command)
	}
	retries := int32(min(max(h.Retries, 0), math.MaxInt16))
	if check.Retries != nil && *check.Retries > 0 {
		retries = int32(min(*check.Retries, math.MaxInt16))
	}
	probe := &corev1.Probe{
		ProbeHandler:     corev1.ProbeHandler{Exec: &corev1.ExecAction{Command: command}},
		PeriodSeconds:    seconds(cmp.Or(duration(check.Interval, 0), h.Interval, defaultTime)),
		TimeoutSeconds:   seconds(cmp.Or(duration(check.Timeout, 0), h.Timeout, defaultTime)),
		FailureThreshold: cmp.Or(retries, defaultRetries),
	}
	c.out.ReadinessProbe = probe
	total := int64(seconds(cmp.Or(duration(check.StartPeriod, 0), h.StartPeriod))) +
		int64(probe.FailureThreshold)*(int64(probe.PeriodSeconds)+int64(probe.TimeoutSeconds))
	return time.Duration(min(total, math.MaxInt32)) * time.Second
}

func (c *container) addLifecycle(s types.ServiceConfig) {
	if len(s.PostStart)+len(s.PreStop) > 0 {
		c.out.Lifecycle = &corev1.Lifecycle{PostStart: c.handler("post_start", s.PostStart), PreStop: c.handler("pre_stop", s.PreStop)}
	}
}

// handler returns the hooks as one command. It needs a shell unless there is one plain hook.
func (c *container) handler(key string, hooks []types.ServiceHook) *corev1.LifecycleHandler {
	if len(hooks) == 0 {
		return nil
	}
	var steps []string
	for _, h := range hooks {
		user := cmp.Or(c.config.User, c.image.User)
		bothRoot := isRoot(h.User) && isRoot(user)
		if h.User != "" && h.User != user && !bothRoot {
			c.refuse(key+".user", "a hook runs as the container's user", "use `pre_start`, which can have another user")
		}
		var words []string
		for _, name := range sortedKeys(h.Environment) {
			if value := h.Environment[name]; value != nil {
				words = append(words, name+"="+*value)
			}
		}
		if len(words) > 0 {
			words = slices.Insert(words, 0, "env")
		}
		step := ShellLine(append(words, h.Command...)...)
		if h.WorkingDir != "" {
			step = "(cd " + ShellLine(h.WorkingDir) + " && " + step + ")"
		}
		steps = append(steps, step)
	}
	command := []string{"/bin/sh", "-c", strings.Join(steps, " && ")}
	if h := hooks[0]; len(hooks) == 1 && h.WorkingDir == "" && len(h.Environment) == 0 {
		command = h.Command
	}
	return &corev1.LifecycleHandler{Exec: &corev1.ExecAction{Command: command}}
}

func isRoot(user string) bool {
	return slices.Contains([]string{"", "0", "root", "0:0", "root:root"}, user)
}

// plainWord needs no quotes. Only a flag may have =, because a shell could take another such word for an assignment.
var plainWord = regexp.MustCompile(`^([\w./:-]+|-[\w./:=,-]+)$`)

// ShellLine returns the words as a command for a shell.
func ShellLine(words ...string) string {
	var out []string
	for _, w := range words {
		if !plainWord.MatchString(w) {
			w = "'" + strings.ReplaceAll(w, "'", `'\''`) + "'"
		}
		out = append(out, w)
	}
	return strings.Join(out, " ")
}

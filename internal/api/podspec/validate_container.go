package podspec

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

const maxRestartRules = 20

func (v *checker) containers(path *field.Path) {
	if len(v.spec.Containers) == 0 {
		v.errs.add(field.Required(path, ""))
		return
	}
	seen := map[string]bool{}
	for i := range v.spec.Containers {
		c := &v.spec.Containers[i]
		at := path.Index(i)
		v.container(c, at)
		if seen[c.Name] {
			v.errs.add(field.Duplicate(at.Child("name"), c.Name))
		}
		seen[c.Name] = true
		v.lifecycle(c.Lifecycle, at.Child("lifecycle"))
		v.probes(c, at)
		checkRestart(v.errs, c, at)
	}
	checkHostPorts(v.errs, v.spec.Containers, path, map[string]bool{})
}

func (v *checker) initContainers(path *field.Path) {
	seen := map[string]bool{}
	for i := range v.spec.Containers {
		seen[v.spec.Containers[i].Name] = true
	}
	for i := range v.spec.InitContainers {
		c := &v.spec.InitContainers[i]
		at := path.Index(i)
		v.container(c, at)
		if seen[c.Name] && c.Name != "" {
			v.errs.add(field.Duplicate(at.Child("name"), c.Name))
		}
		seen[c.Name] = true
		checkRestart(v.errs, c, at)
		checkHostPorts(v.errs, v.spec.InitContainers[i:i+1], path, map[string]bool{})
		if Sidecar(c) {
			v.lifecycle(c.Lifecycle, at.Child("lifecycle"))
			v.probes(c, at)
			continue
		}
		for j, p := range c.ResizePolicy {
			if p.RestartPolicy == corev1.RestartContainer {
				v.errs.invalid(at.Child("resizePolicy").Index(j).Child("restartPolicy"), p.RestartPolicy,
					"must not be set to 'RestartContainer' for non-sidecar initContainers")
			}
		}
		for _, f := range []struct {
			name string
			set  bool
		}{
			{"lifecycle", c.Lifecycle != nil},
			{"livenessProbe", c.LivenessProbe != nil},
			{"readinessProbe", c.ReadinessProbe != nil},
			{"startupProbe", c.StartupProbe != nil},
		} {
			if f.set {
				v.errs.add(field.Forbidden(at.Child(f.name), "may not be set for init containers without restartPolicy=Always"))
			}
		}
	}
}

func (v *checker) ephemeralContainers(path *field.Path) {
	if len(v.spec.EphemeralContainers) == 0 {
		return
	}
	seen := map[string]bool{}
	targets := map[string]bool{}
	for i := range v.spec.InitContainers {
		seen[v.spec.InitContainers[i].Name] = true
		targets[v.spec.InitContainers[i].Name] = true
	}
	for i := range v.spec.Containers {
		seen[v.spec.Containers[i].Name] = true
		targets[v.spec.Containers[i].Name] = true
	}
	for i := range v.spec.EphemeralContainers {
		e := &v.spec.EphemeralContainers[i]
		at := path.Index(i)
		c := corev1.Container(e.EphemeralContainerCommon)
		v.container(&c, at)
		if seen[e.Name] {
			v.errs.add(field.Duplicate(at.Child("name"), e.Name))
		}
		seen[e.Name] = true
		if e.TargetContainerName != "" && !targets[e.TargetContainerName] {
			v.errs.add(field.NotFound(at.Child("targetContainerName"), e.TargetContainerName))
		}
		for _, f := range []struct {
			name string
			set  bool
		}{
			{"ports", len(e.Ports) > 0},
			{"livenessProbe", e.LivenessProbe != nil},
			{"readinessProbe", e.ReadinessProbe != nil},
			{"startupProbe", e.StartupProbe != nil},
			{"lifecycle", e.Lifecycle != nil},
			{"resources", len(e.Resources.Limits)+len(e.Resources.Requests)+len(e.Resources.Claims) > 0},
			{"resizePolicy", len(e.ResizePolicy) > 0},
			{"restartPolicy", e.RestartPolicy != nil},
		} {
			if f.set {
				v.errs.add(field.Forbidden(at.Child(f.name), "cannot be set for an Ephemeral Container"))
			}
		}
		for j, m := range e.VolumeMounts {
			if m.SubPath != "" {
				v.errs.add(field.Forbidden(at.Child("volumeMounts").Index(j).Child("subPath"),
					"cannot be set for an Ephemeral Container"))
			}
			if m.SubPathExpr != "" {
				v.errs.add(field.Forbidden(at.Child("volumeMounts").Index(j).Child("subPathExpr"),
					"cannot be set for an Ephemeral Container"))
			}
		}
	}
}

// container checks the rules for containers of every type.
func (v *checker) container(c *corev1.Container, path *field.Path) {
	if v.errs.required(path.Child("name"), c.Name) {
		v.errs.msgs(path.Child("name"), c.Name, validation.IsDNS1123Label(c.Name))
	}
	if c.Image == "" {
		v.errs.add(field.Required(path.Child("image"), ""))
	} else if v.in == InPod && strings.TrimSpace(c.Image) != c.Image {
		v.errs.invalid(path.Child("image"), c.Image, "must not have leading or trailing whitespace")
	}
	v.errs.oneOf(path.Child("terminationMessagePolicy"), c.TerminationMessagePolicy, corev1.TerminationMessageReadFile,
		corev1.TerminationMessageFallbackToLogsOnError)
	checkPorts(v.errs, c.Ports, path.Child("ports"))
	v.env(c.Env, path.Child("env"))
	checkEnvFrom(v.errs, c.EnvFrom, path.Child("envFrom"))
	v.mounts(c, path.Child("volumeMounts"))
	v.devices(c, path.Child("volumeDevices"))
	v.errs.oneOf(path.Child("imagePullPolicy"), c.ImagePullPolicy, corev1.PullAlways, corev1.PullIfNotPresent, corev1.PullNever)
	v.resources(&c.Resources, path.Child("resources"))
	v.resizePolicy(c.ResizePolicy, path.Child("resizePolicy"))
	v.security(c.SecurityContext, path.Child("securityContext"))
}

func checkRestart(errs *errorList, c *corev1.Container, path *field.Path) {
	if c.RestartPolicy != nil {
		errs.oneOf(path.Child("restartPolicy"), *c.RestartPolicy, corev1.ContainerRestartPolicyAlways,
			corev1.ContainerRestartPolicyOnFailure, corev1.ContainerRestartPolicyNever)
	}
	rules := path.Child("restartPolicyRules")
	if len(c.RestartPolicyRules) > 0 && c.RestartPolicy == nil {
		errs.add(field.Required(path.Child("restartPolicy"), "must specify restartPolicy when restart rules are used"))
	}
	if n := len(c.RestartPolicyRules); n > maxRestartRules {
		errs.add(field.TooMany(rules, n, maxRestartRules))
	}
	for i, r := range c.RestartPolicyRules {
		at := rules.Index(i)
		errs.oneOf(at.Child("action"), r.Action, corev1.ContainerRestartRuleActionRestart,
			corev1.ContainerRestartRuleActionRestartAllContainers)
		if r.ExitCodes == nil {
			errs.add(field.Required(at.Child("exitCodes"), "must be specified"))
			continue
		}
		errs.oneOf(at.Child("exitCodes", "operator"), r.ExitCodes.Operator, corev1.ContainerRestartRuleOnExitCodesOpIn,
			corev1.ContainerRestartRuleOnExitCodesOpNotIn)
		if n := len(r.ExitCodes.Values); n > 255 {
			errs.add(field.TooMany(at.Child("exitCodes", "values"), n, 255))
		}
	}
}

func checkPorts(errs *errorList, ports []corev1.ContainerPort, path *field.Path) {
	seen := map[string]bool{}
	for i, p := range ports {
		at := path.Index(i)
		if p.Name != "" && errs.msgs(at.Child("name"), p.Name, validation.IsValidPortName(p.Name)) {
			if seen[p.Name] {
				errs.add(field.Duplicate(at.Child("name"), p.Name))
			}
			seen[p.Name] = true
		}
		if p.ContainerPort == 0 {
			errs.add(field.Required(at.Child("containerPort"), ""))
		} else {
			errs.msgs(at.Child("containerPort"), p.ContainerPort, validation.IsValidPortNum(int(p.ContainerPort)))
		}
		if p.HostPort != 0 {
			errs.msgs(at.Child("hostPort"), p.HostPort, validation.IsValidPortNum(int(p.HostPort)))
		}
		if p.HostIP != "" {
			errs.add(validation.IsValidIPForLegacyField(at.Child("hostIP"), p.HostIP, true, nil)...)
		}
		errs.oneOf(at.Child("protocol"), p.Protocol, corev1.ProtocolSCTP, corev1.ProtocolTCP, corev1.ProtocolUDP)
	}
}

// checkHostPorts reports host ports that the pod uses twice.
func checkHostPorts(errs *errorList, containers []corev1.Container, path *field.Path, seen map[string]bool) {
	for i := range containers {
		for j, p := range containers[i].Ports {
			if p.HostPort == 0 {
				continue
			}
			key := fmt.Sprintf("%s/%s/%d", p.Protocol, p.HostIP, p.HostPort)
			if seen[key] {
				errs.add(field.Duplicate(path.Index(i).Child("ports").Index(j).Child("hostPort"), key))
			}
			seen[key] = true
		}
	}
}

func (v *checker) hostNetwork(path *field.Path) {
	if !v.spec.HostNetwork {
		return
	}
	for i := range v.spec.Containers {
		for j, p := range v.spec.Containers[i].Ports {
			leftToDefault := v.in != InPod && p.HostPort == 0 // a template's pods get the container's port
			if p.HostPort != p.ContainerPort && !leftToDefault {
				v.errs.invalid(path.Child("containers").Index(i).Child("ports").Index(j).Child("hostPort"), p.HostPort,
					"must match `containerPort` when `hostNetwork` is true")
			}
		}
	}
}

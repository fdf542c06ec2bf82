package translate

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/filter"
)

func (c *container) addSecurity() {
	sc := &corev1.SecurityContext{}
	c.out.SecurityContext = sc
	c.addUser()
	if c.config.Privileged {
		sc.Privileged = new(true)
	}
	if c.config.ReadOnly {
		sc.ReadOnlyRootFilesystem = new(true)
	}
	if len(c.config.CapAdd)+len(c.config.CapDrop) > 0 {
		sc.Capabilities = &corev1.Capabilities{Add: capabilities(c.config.CapAdd), Drop: capabilities(c.config.CapDrop)}
	}
	for _, option := range c.config.SecurityOpt {
		c.addSecurityOption(option)
	}
	if *sc == (corev1.SecurityContext{}) {
		c.out.SecurityContext = nil
	}
}

func capabilities(list []string) []corev1.Capability {
	var out []corev1.Capability
	for _, name := range list {
		out = append(out, corev1.Capability(strings.TrimPrefix(strings.ToUpper(name), "CAP_")))
	}
	return out
}

func (c *container) addUser() {
	sc := c.out.SecurityContext
	user, group, _ := strings.Cut(c.config.User, ":")
	if group != "" {
		sc.RunAsGroup = c.groupID("user", group)
	}
	id, err := strconv.ParseUint(user, 10, 31)
	entry, found := c.image.Users[user]
	switch {
	case user == "":
	case err == nil:
		sc.RunAsUser = new(int64(id))
	case found:
		sc.RunAsUser = &entry.UID
		sc.RunAsGroup = cmp.Or(sc.RunAsGroup, &entry.GID)
	case user == "root":
		sc.RunAsUser = new(int64(0))
	case c.imageKnown:
		c.refuse("user", fmt.Sprintf("the image has no user %q", user), "use a number")
	default:
		sc.RunAsNonRoot = new(true)
		c.warn("user", fmt.Sprintf("the number of the user %q is unknown, so the container is only kept from running as root", user),
			"use the number")
	}
}

// groupID returns nil, with a finding, for a name that it cannot resolve.
func (c *container) groupID(key, group string) *int64 {
	number, err := strconv.ParseUint(group, 10, 31)
	id, found := c.image.Groups[group]
	switch {
	case err == nil:
		return new(int64(number))
	case found || group == "root":
		return &id
	case c.imageKnown:
		c.refuse(key, fmt.Sprintf("the image has no group %q", group), "use a number")
	default:
		c.warn(key, fmt.Sprintf("the group %q is left out, because its number is unknown", group), "use the number")
	}
	return nil
}

func (c *container) addSecurityOption(option string) {
	sc := c.out.SecurityContext
	name := option
	value := ""
	if i := strings.IndexAny(option, ":="); i >= 0 {
		name = option[:i]
		value = option[i+1:]
	}
	on, err := strconv.ParseBool(cmp.Or(value, "true"))
	isNoNewPrivileges := name == "no-new-privileges" && err == nil
	switch {
	case isNoNewPrivileges && on && c.config.Privileged:
		c.warn("security_opt", "no-new-privileges is ignored, because the container is privileged", "replace `privileged` by `cap_add`")
	case isNoNewPrivileges:
		if on {
			sc.AllowPrivilegeEscalation = new(false)
		}
	case name == "seccomp" && value == "unconfined":
		sc.SeccompProfile = &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeUnconfined}
	case name == "seccomp" && value == "builtin":
		sc.SeccompProfile = &corev1.SeccompProfile{Type: corev1.SeccompProfileTypeRuntimeDefault}
	case name == "apparmor" && value == "unconfined":
		sc.AppArmorProfile = &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeUnconfined}
	case name == "apparmor" && value == "docker-default", name == "label" && value == "disable": // the node's defaults
	case name == "apparmor" && value != "":
		sc.AppArmorProfile = &corev1.AppArmorProfile{Type: corev1.AppArmorProfileTypeLocalhost, LocalhostProfile: &value}
	case name == "label":
		c.warn("security_opt", option+" is ignored, because Wherry sets no SELinux labels", "")
	default:
		c.refuse("security_opt", option+" is not supported", "remove it, or run this service from a manifest")
	}
}

// addOptions adds the settings for which a container has no field.
func (c *container) addOptions() {
	o := podspec.Options{StopSignal: c.config.StopSignal, Ulimits: map[string]podspec.Ulimit{}, CDIDevices: c.requestedDevices()}
	for _, d := range c.config.Devices {
		if !path.IsAbs(d.Source) && strings.Contains(d.Source, "=") {
			o.CDIDevices = append(o.CDIDevices, d.Source)
			continue
		}
		device := podspec.Device{HostPath: path.Clean(d.Source)}
		if target := path.Clean(cmp.Or(d.Target, d.Source)); target != device.HostPath {
			device.Path = target
		}
		if d.Permissions != "rwm" {
			device.Access = d.Permissions
		}
		o.Devices = append(o.Devices, device)
	}
	for name, u := range c.config.Ulimits {
		u = cmp.Or(u, &types.UlimitsConfig{})
		o.Ulimits[name] = podspec.Ulimit{Soft: new(int64(cmp.Or(u.Single, u.Soft))), Hard: new(int64(cmp.Or(u.Single, u.Hard)))}
	}
	if o.StopSignal != "" || o.HasDevices() || len(o.Ulimits) > 0 {
		c.pod.options[c.out.Name] = o
	}
}

// addPodSettings adds the service's settings that Kubernetes has only for pods.
func (c *container) addPodSettings() {
	sc := c.pod.spec.SecurityContext
	// In Docker, USER:GROUP drops the groups that the image gives the user. In a shared pod, that would hit other services too.
	if strings.Contains(c.config.User, ":") && len(c.pod.members) == 1 {
		sc.SupplementalGroupsPolicy = new(corev1.SupplementalGroupsPolicyStrict)
	}
	for _, group := range c.config.GroupAdd {
		if id := c.groupID("group_add", group); id != nil && !slices.Contains(sc.SupplementalGroups, *id) {
			sc.SupplementalGroups = append(sc.SupplementalGroups, *id)
		}
		if len(c.pod.members) > 1 {
			c.warn("group_add", "all services that share the network get these groups", "")
		}
	}
	for _, name := range sortedKeys(c.config.Sysctls) {
		sysctl := corev1.Sysctl{Name: name, Value: c.config.Sysctls[name]}
		i := slices.IndexFunc(sc.Sysctls, func(s corev1.Sysctl) bool { return s.Name == name })
		ofNodeNetwork := c.pod.spec.HostNetwork && strings.HasPrefix(name, "net.")
		switch {
		case !podspec.Sysctls(name).Namespaced() || ofNodeNetwork:
			c.refuse("sysctls", name+" would change the node", "remove it, and set it on the node")
		case i < 0:
			sc.Sysctls = append(sc.Sysctls, sysctl)
		case sc.Sysctls[i] != sysctl:
			c.refuse("sysctls", name+" has another value in a service that shares the network", "use the same value")
		}
	}
	if c.config.Platform == "" {
		return
	}
	system, rest, _ := strings.Cut(strings.ToLower(c.config.Platform), "/")
	architecture, _, _ := strings.Cut(rest, "/")
	architecture = strings.NewReplacer("x86_64", "amd64", "aarch64", "arm64").Replace(architecture)
	node := c.pod.opts.Architecture
	otherArchitecture := architecture != "" && node != "" && architecture != node
	switch {
	case system != "linux" || otherArchitecture:
		c.refuse("platform", "the node cannot run "+c.config.Platform, "remove it, or choose another node with --node")
	case architecture != "":
		c.pod.spec.NodeSelector[corev1.LabelArchStable] = architecture
	}
}

// shareNamespaces applies pid, ipc, init, uts and userns_mode.
func (p *pod) shareNamespaces() {
	var sharedPID bool
	p.spec.HostPID, sharedPID = p.namespaceMode("pid", func(s types.ServiceConfig) string { return s.Pid })
	p.spec.HostIPC, _ = p.namespaceMode("ipc", func(s types.ServiceConfig) string { return s.Ipc })
	withInit := filter.Slice(p.members, func(s types.ServiceConfig) bool { return s.Init != nil && *s.Init })
	switch {
	case p.spec.HostPID:
	case sharedPID || len(withInit) == len(p.members):
		p.spec.ShareProcessNamespace = new(true)
		if len(p.members) > 1 {
			p.about(p.members[0].Name).warn("pid", "all services that share the network see each other's processes", "")
		}
	default:
		for _, s := range withInit {
			p.about(s.Name).warn("init", "ignored, because the services that share the network would see each other's processes", "")
		}
	}
	for _, s := range p.members {
		r := p.about(s.Name)
		if s.UserNSMode == "host" {
			p.spec.HostUsers = new(true)
		} else if s.UserNSMode != "" {
			r.refuse("userns_mode", "only `host` is supported",
				"remove it; the setting default-user-namespaces gives containers their own users")
		}
		if s.Uts != "" && s.Uts != "host" {
			r.refuse("uts", "only `host` is supported", "remove it")
		}
	}
}

// namespaceMode reports whether the pod uses a namespace of the node, and whether members ask to share one.
func (p *pod) namespaceMode(key string, mode func(types.ServiceConfig) string) (host, shared bool) {
	host = slices.ContainsFunc(p.members, func(s types.ServiceConfig) bool { return mode(s) == "host" })
	for _, s := range p.members {
		r := p.about(s.Name)
		other, refers := p.referredService(mode(s))
		switch {
		case refers && p.podOf[other] == p:
			shared = true
		case refers:
			r.refuse(key, mode(s)+" has a network of its own", "join that service with `network_mode: service:NAME` too")
		case host && mode(s) != "host":
			r.refuse(key, "a service that shares the network has `"+key+": host`, which would apply to this one too",
				"set it in both or neither")
		case mode(s) == "none", mode(s) == "private" && len(p.members) > 1:
			r.warn(key, "ignored, because services that share a network share this too", "")
		case !slices.Contains([]string{"", "host", "private", "shareable"}, mode(s)):
			r.refuse(key, mode(s)+" is not supported", "remove it")
		}
	}
	return host, shared
}

package translate

import (
	"cmp"
	"fmt"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
)

// mountAll adds the mounts, and the container's tmpfs, secrets and configs.
func (c *container) mountAll(s *storage, mounts []mount) {
	for _, m := range lastByTarget(mounts) {
		switch m.Type {
		case types.VolumeTypeBind:
			c.mountBind(s, m)
		case types.VolumeTypeVolume:
			c.mountDockerVolume(s, m)
		case types.VolumeTypeTmpfs:
			c.mountTmpfs("volumes", volumeMount(m), tmpfsOptions(m.Tmpfs))
		case types.VolumeTypeImage:
			c.useImage("volumes", m.Source)
			image := &corev1.ImageVolumeSource{Reference: m.Source, PullPolicy: c.pullPolicy()}
			c.mountVolume(m.Target, corev1.VolumeSource{Image: image}, volumeMount(m))
		default:
			c.refuse("volumes", "the type "+m.Type+" is not supported", "use bind, volume, tmpfs or image")
		}
	}
	for _, entry := range c.config.Tmpfs {
		_, options, _ := strings.Cut(entry, ":")
		c.mountTmpfs("tmpfs", corev1.VolumeMount{MountPath: tmpfsTarget(entry)}, options)
	}
	// The pod's own /dev/shm outlasts a crash, so it serves only containers that may share it.
	mayShare := c.config.Ipc == "host" || len(c.pod.members) > 1
	if !c.mounts("/dev/shm") && (c.config.ShmSize > 0 || !mayShare) {
		const defaultSize = 64 << 20
		options := fmt.Sprintf("mode=1777,size=%d", cmp.Or(c.config.ShmSize, defaultSize))
		c.mountTmpfs("shm_size", corev1.VolumeMount{MountPath: "/dev/shm"}, options)
	}
	c.mountSecrets()
}

func volumeMount(m mount) corev1.VolumeMount {
	out := corev1.VolumeMount{MountPath: m.Target, ReadOnly: m.ReadOnly}
	if m.Type == types.VolumeTypeVolume && m.Volume != nil {
		out.SubPath = m.Volume.Subpath
	}
	if m.Type == types.VolumeTypeImage && m.Image != nil {
		out.SubPath = m.Image.SubPath
	}
	return out
}

func (c *container) mounts(target string) bool {
	return slices.ContainsFunc(c.out.VolumeMounts, func(m corev1.VolumeMount) bool { return m.MountPath == target }) ||
		slices.ContainsFunc(c.pod.tmpfs[c.out.Name], func(m projects.Tmpfs) bool { return m.Target == target })
}

func (c *container) checkMount(m corev1.VolumeMount) {
	switch {
	case !path.IsAbs(m.MountPath) || m.MountPath == "/":
		c.refuse("volumes", fmt.Sprintf("nothing can be mounted at %q", m.MountPath), "use an absolute path below /")
	case c.mounts(m.MountPath):
		c.refuse("volumes", "there are two mounts at "+m.MountPath, "remove one")
	case path.IsAbs(m.SubPath) || slices.Contains(strings.Split(m.SubPath, "/"), ".."):
		c.refuse("volumes", "the subpath "+m.SubPath+" leads out of its volume", "use a relative path without ..")
	}
}

// mountVolume mounts a volume, which it adds to the pod if necessary, and returns the volume's name.
func (c *container) mountVolume(name string, source corev1.VolumeSource, m corev1.VolumeMount) string {
	c.checkMount(m)
	volumes := &c.pod.spec.Volumes
	i := slices.IndexFunc(*volumes, func(v corev1.Volume) bool { return reflect.DeepEqual(v.VolumeSource, source) })
	if i < 0 || source.EmptyDir != nil {
		i = len(*volumes)
		*volumes = append(*volumes, corev1.Volume{Name: c.pod.volumeNames.Take(name, strconv.Itoa(i)), VolumeSource: source})
	}
	m.Name = (*volumes)[i].Name
	c.out.VolumeMounts = append(c.out.VolumeMounts, m)
	return m.Name
}

// record adds a mount to the result. A hook has the mounts of its service, which are recorded once.
func (c *container) record(m mount, data Mount) {
	if !utf8.ValidString(data.HostPath) { // the API would store another path than the one that the user has agreed to
		c.refuse("volumes", fmt.Sprintf("the path %q is not valid UTF-8", data.HostPath), "rename it")
	}
	data.Service = c.service
	data.Target = m.Target
	data.ReadOnly = m.ReadOnly || data.Place == InSecret
	if m.Type == types.VolumeTypeBind {
		data.Source = m.Source
		kind := c.pod.project.Paths[m.Source].Kind
		known := c.pod.opts.Local || data.Place != OnNode
		data.File = known && (kind == project.RegularFile || kind == project.Special)
	}
	if !slices.Contains(c.pod.out.Mounts, data) {
		c.pod.out.Mounts = append(c.pod.out.Mounts, data)
	}
}

func tmpfsOptions(config *types.ServiceVolumeTmpfs) string {
	var options []string
	if config != nil && config.Size > 0 {
		options = append(options, fmt.Sprintf("size=%d", config.Size))
	}
	if config != nil && config.Mode > 0 {
		options = append(options, fmt.Sprintf("mode=%o", config.Mode))
	}
	return strings.Join(options, ",")
}

func tmpfsTarget(entry string) string {
	target, _, _ := strings.Cut(entry, ":")
	return path.Clean(target)
}

func (c *container) mountTmpfs(key string, m corev1.VolumeMount, options string) {
	c.checkMount(m)
	out := projects.Tmpfs{Target: m.MountPath}
	var ignored []string
	for option := range strings.SplitSeq(options, ",") {
		if projects.IsTmpfsOption(option) {
			out.Options = append(out.Options, option)
		} else if option != "" {
			ignored = append(ignored, option)
		}
	}
	if m.ReadOnly {
		out.Options = append(out.Options, "ro")
	}
	if len(ignored) > 0 {
		c.warn(key, "these options of "+m.MountPath+" are ignored: "+strings.Join(ignored, ", "), "")
	}
	c.pod.tmpfs[c.out.Name] = append(c.pod.tmpfs[c.out.Name], out)
}

func claimSource(name string) corev1.VolumeSource {
	return corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}}
}

// mountDockerVolume mounts a named or anonymous volume.
func (c *container) mountDockerVolume(s *storage, m mount) {
	vm := volumeMount(m)
	config, defined := s.project.Volumes[m.Source]
	var claim Claim
	switch {
	case m.Source == "" && c.pod.replicas() > 1:
		c.warn("volumes", "each replica has its own "+m.Target+", which ends with its container",
			"use a named volume for data that must last")
		c.copyImageFiles(m, c.mountVolume(m.Target, corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}, vm))
		return
	case m.Source == "":
		claim = s.addClaim("anonymous-volume:"+m.owner+":"+m.Target, m.owner+"-"+path.Base(m.Target), Claim{OfImage: m.ofImage})
	case !defined:
		c.refuse("volumes", "the volume "+m.Source+" is not defined", "add it to the file's `volumes`")
		return
	case len(config.DriverOpts) > 0:
		s.used.Volumes[m.Source] = config
		c.mountByOptions(m, config)
		return
	default:
		s.used.Volumes[m.Source] = config
		source, name := s.volumeSource(m.Source)
		claim = s.addClaim(source, name, Claim{Volume: m.Source, DockerName: config.Name, External: bool(config.External)})
		s.about("").annotateWithLabels(claim.Object.Annotations, "volumes."+m.Source+".labels", config.Labels)
	}
	name := claim.Object.Name
	if claim.External && s.opts.Draft && s.existing(name) == nil {
		c.warn("volumes", "the service waits until the claim "+name+" exists, which is the external volume "+config.Name, "create it")
	}
	if volume := c.mountVolume(name, claimSource(name), vm); s.fillable(name) {
		c.copyImageFiles(m, volume)
	}
	c.record(m, Mount{Place: InClaim, Claim: name, SubPath: vm.SubPath})
}

func (c *container) copyImageFiles(m mount, volume string) {
	if m.Volume != nil && m.Volume.NoCopy {
		c.pod.withoutCopy[volume] = true
	} else {
		c.pod.copiers[volume] = append(c.pod.copiers[volume], c.out.Name)
	}
}

// mountByOptions mounts a volume whose driver_opts are the arguments of mount(8).
func (c *container) mountByOptions(m mount, config types.VolumeConfig) {
	key := "volumes." + m.Source + ".driver_opts"
	r := c.pod.about("")
	kind := config.DriverOpts["type"]
	device := config.DriverOpts["device"]
	options := strings.Split(config.DriverOpts["o"], ",")
	vm := volumeMount(m)
	vm.ReadOnly = vm.ReadOnly || slices.Contains(options, "ro")
	m.ReadOnly = vm.ReadOnly
	ignored := filter.Slice(options, func(o string) bool {
		return !slices.Contains([]string{"", "ro", "rw", "bind", "rbind"}, o) && !strings.HasPrefix(o, "addr=")
	})
	switch {
	case config.Driver != "" && config.Driver != "local": // refused by the table of keys
		return
	case kind == "tmpfs":
		c.mountTmpfs("volumes", vm, "exec,"+config.DriverOpts["o"])
		r.warn(key, "each container has its own tmpfs", "")
		return
	case slices.Contains(options, "bind") || slices.Contains(options, "rbind"):
		if !path.IsAbs(device) {
			r.refuse(key, fmt.Sprintf("the device %q is no absolute path", device), "correct it")
		}
		host := &corev1.HostPathVolumeSource{Path: path.Clean(device), Type: new(corev1.HostPathDirectory)}
		c.mountVolume(m.Source, corev1.VolumeSource{HostPath: host}, vm)
		c.record(m, Mount{Place: OnNode, HostPath: host.Path, SubPath: vm.SubPath})
	case kind == "nfs" || kind == "nfs4":
		server, export, _ := strings.Cut(device, ":/")
		if i := slices.IndexFunc(options, func(o string) bool { return strings.HasPrefix(o, "addr=") }); i >= 0 {
			server = strings.TrimPrefix(options[i], "addr=")
		}
		if server == "" || !strings.Contains(device, ":/") {
			r.refuse(key, "the server or its path is missing", "write `o: addr=SERVER` and `device: :/PATH`")
		}
		c.mountVolume(m.Source, corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: server, Path: "/" + export}}, vm)
		r.warn(key, "the data are on "+server+", and are not backed up", "")
	default:
		r.refuse(key, fmt.Sprintf("the type %q is not supported", kind), "mount the file system on the node, and use a bind mount")
		return
	}
	if len(ignored) > 0 {
		r.warn(key, "these options are ignored: "+strings.Join(ignored, ", "), "to use them, mount the file system on the node")
	}
}

func (c *container) mountBind(s *storage, m mount) {
	if s.isDockerSocket(m.Source) {
		if s.opts.WithoutDockerSocket {
			c.warn("volumes", "Docker's socket is not mounted at "+m.Target, "")
		} else {
			c.refuse("volumes", "there is no Docker socket to mount at "+m.Target,
				"leave the service out with --skip "+ShellLine(c.service)+", or only the mount with --without-docker-socket")
		}
		return
	}
	d := s.binds[m.Source]
	local := s.project.Paths[m.Source]
	if local.Relative {
		c.checkLink("volumes", m.Source)
	}
	mustExist := m.Bind != nil && !bool(m.Bind.CreateHostPath) && !s.opts.Draft
	switch {
	case !filepath.IsAbs(m.Source):
		c.refuse("volumes", m.Source+" is no path of a Linux machine", "correct it")
	case d.problem != "":
		c.refuse("volumes", d.problem, d.remedy)
	case mustExist && local.Kind == project.Missing && s.needsLocalPath(m.Source, d.Place):
		c.refuse("volumes", m.Source+" does not exist, and create_host_path is false", "create it")
	case d.Place == OnNode:
		c.mountHostPath(m, d.Path)
	case d.Place == InSecret:
		if local.Kind == project.Missing {
			c.warn("volumes", m.Source+" does not exist, so "+m.Target+" is an empty directory", "")
		} else if !m.ReadOnly {
			c.warn("volumes", m.Target+" is a read-only copy of "+m.Source, "if the service writes to it, add --copy "+ShellLine(m.Source))
		}
		c.mountFiles(filepath.Base(m.Source), local, m.Target, nil)
		c.record(m, Mount{Place: InSecret})
	default:
		c.mountUploaded(s, m, d.Choice)
	}
}

// needsLocalPath reports whether a bind mount gets its data from this machine: the node is this machine, or the data have yet to
// go into the cluster.
func (s *storage) needsLocalPath(source string, place Place) bool {
	if place == OnNode {
		return s.opts.Local
	}
	return s.opts.Choices[s.keyOf(source)].Place == ""
}

// checkRead warns if the contents of a file from outside the project's directory go into the container.
func (c *container) checkRead(key, file string) {
	if !project.Within(file, c.pod.project.WorkingDir) {
		c.warn(key, "the service gets the contents of "+file+", which is outside the project's directory", "")
	}
	c.checkLink(key, file)
}

// checkLink warns if a path of the project's directory is a symbolic link to another place.
func (c *container) checkLink(key, source string) {
	p := c.pod.project
	resolved := p.Paths[source].Resolved
	leadsOutside := resolved != "" && !project.Within(resolved, p.ResolvedDir)
	if project.Within(source, p.WorkingDir) && leadsOutside {
		c.warn(key, source+" leads out of the project's directory, to "+resolved, "")
	}
}

// mountUploaded mounts a claim that is filled from a local path.
func (c *container) mountUploaded(s *storage, m mount, choice Choice) {
	root := s.pathOf(choice.Path)
	claim := Claim{From: root, FromFile: choice.Place == FileInClaim}
	if local, inspected := s.project.Paths[root]; !inspected || local.Kind == project.Missing {
		claim.From = ""
	}
	source := directorySource + choice.Path
	vm := volumeMount(m)
	if claim.FromFile {
		source = fileSource + choice.Path
		vm.SubPath = filepath.Base(root)
	} else if rel, _ := project.Below(m.Source, root); rel != "." {
		vm.SubPath = rel
	}
	name := strings.Trim(choice.Path, "./")
	if name == "" || filepath.IsAbs(choice.Path) {
		name = filepath.Base(root)
	}
	name = s.addClaim(source, name, claim).Object.Name
	exists := s.existing(name) != nil
	switch {
	case exists && s.opts.Choices[s.keyOf(m.Source)] != choice && s.project.Paths[m.Source].Kind != project.Missing:
		c.warn("volumes", m.Target+" is a part of the claim "+name+", which was filled earlier, so "+m.Source+" is not sent",
			"use `wherry volume import`")
	case exists:
	case claim.From == "":
		c.warn("volumes", root+" does not exist, so the claim "+name+" starts empty", "")
	case s.opts.Draft:
		c.warn("volumes", "the claim "+name+" starts empty, without the files of "+root, "fill it with `wherry volume import`")
	}
	c.mountVolume(name, claimSource(name), vm)
	c.record(m, Mount{Place: InClaim, Claim: name, SubPath: vm.SubPath})
}

func (c *container) mountHostPath(m mount, hostPath string) {
	// Without a type, the node creates a missing directory, as Docker does.
	host := &corev1.HostPathVolumeSource{Path: hostPath}
	bind := cmp.Or(m.Bind, &types.ServiceVolumeBind{CreateHostPath: true})
	if !c.pod.opts.Local && !bool(bind.CreateHostPath) {
		c.warn("volumes", "create_host_path is ignored for "+hostPath+", which cannot be checked from this machine", "")
	}
	if p := c.pod.project; !c.pod.opts.Local && !p.Paths[m.Source].Relative && project.Within(m.Source, p.WorkingDir) {
		c.warn("volumes", hostPath+" is a path of the node, not of this machine", "to send the local files, use a relative path")
	}
	vm := volumeMount(m)
	switch bind.Propagation {
	case "", types.PropagationPrivate, types.PropagationRPrivate:
	case types.PropagationShared, types.PropagationRShared:
		vm.MountPropagation = new(corev1.MountPropagationBidirectional)
		if !c.config.Privileged {
			vm.MountPropagation = new(corev1.MountPropagationHostToContainer)
			c.warn("volumes", "the container's mounts below "+m.Target+" do not reach the node", "if they must, set `privileged`")
		}
	default:
		vm.MountPropagation = new(corev1.MountPropagationHostToContainer)
	}
	switch {
	case bind.Recursive == "disabled":
		c.refuse("volumes", "the mounts below "+hostPath+" cannot be left out", "remove `recursive`")
	case !m.ReadOnly || bind.Recursive == "writable":
	case vm.MountPropagation != nil:
		c.warn("volumes", "the mounts below "+m.Target+" are writable, because they are propagated", "")
	case bind.Recursive == "readonly":
		vm.RecursiveReadOnly = new(corev1.RecursiveReadOnlyEnabled)
	default:
		vm.RecursiveReadOnly = new(corev1.RecursiveReadOnlyIfPossible)
	}
	name := path.Base(hostPath)
	if hostPath == "/" {
		name = "root"
	}
	c.mountVolume(name, corev1.VolumeSource{HostPath: host}, vm)
	c.record(m, Mount{Place: OnNode, HostPath: hostPath})
}

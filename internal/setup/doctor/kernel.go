package doctor

import (
	"compress/gzip"
	"io"
	"slices"
	"strings"
)

func (e *exam) cgroups() {
	missing := slices.DeleteFunc([]string{"cpu", "memory", "pids"}, e.hasController)
	if !e.Node.Wanted || len(missing) == 0 {
		return
	}
	list := strings.Join(missing, ", ")
	raspberryPi := strings.Contains(e.read("/proc/device-tree/model"), "Raspberry Pi")
	switch {
	case e.container():
		e.warn("this container lacks the cgroup controllers %s, so the pods' limits have no effect: "+
			"delegate them on its host", list)
	case raspberryPi && slices.Contains(missing, "memory"):
		file := "/boot/firmware/cmdline.txt"
		if !e.exists(file) {
			file = "/boot/cmdline.txt"
		}
		e.problem("the memory cgroup is off: "+
			"add `cgroup_memory=1 cgroup_enable=memory` to the end of the one line in %s, and reboot", file)
	case strings.Contains(e.read("/proc/cmdline"), "cgroup_disable="):
		e.problem("the cgroup controllers %s are off: "+
			"remove cgroup_disable from the kernel's command line, and reboot", list)
	default:
		e.problem("/sys/fs/cgroup lacks the controllers %s: "+
			"boot a kernel that has them, such as your distribution's default", list)
	}
}

// hasController reports whether a cgroup controller is available, in version 2 or 1.
func (e *exam) hasController(name string) bool {
	const unified = "/sys/fs/cgroup/cgroup.controllers"
	if e.exists(unified) {
		return slices.Contains(strings.Fields(e.read(unified)), name)
	}
	return e.exists("/sys/fs/cgroup/" + name + "/cgroup.procs")
}

// feature is a part of the kernel, which is built in or a module.
type feature struct {
	module, option, purpose string
	required                bool
}

func features() []feature {
	return []feature{
		{"overlay", "OVERLAY_FS", "containers", true},
		{"veth", "VETH", "the pod network", true},
		{"nf_tables", "NF_TABLES", "Services", true},
		{"nf_conntrack", "NF_CONNTRACK", "Services", true},
		{"nft_nat", "NFT_NAT", "Services", true},
		{"vxlan", "VXLAN", "the pod network", true},
		{"loop", "BLK_DEV_LOOP", "claims of the class local", false},
	}
}

func (e *exam) kernel() {
	if !e.Node.Wanted {
		return
	}
	if status := e.read("/proc/self/status"); status != "" && !strings.Contains(status, "\nSeccomp:") {
		e.problem("the kernel lacks seccomp, which containers need: boot your distribution's default kernel")
	}
	release, config, modules := e.describeKernel()
	if config == "" && modules == "" && e.container() {
		return // nothing describes the host's kernel
	}
	missing := slices.DeleteFunc(features(), func(f feature) bool { return e.hasFeature(f, config, modules) })
	modular := config == "" || strings.Contains(config, "\nCONFIG_MODULES=y")
	modulesGone := modular && modules == "" && !e.container() // a container's modules are on its host
	if len(missing) > 0 && modulesGone {
		e.problem("the running kernel has no modules in /lib/modules/%s, usually after an upgrade: reboot", release)
		return
	}
	for _, f := range missing {
		e.reportMissing(f, release)
	}
}

// describeKernel returns the running kernel's release, its options, and the list of its module files.
func (e *exam) describeKernel() (release, config, modules string) {
	release = strings.TrimSpace(e.read("/proc/sys/kernel/osrelease"))
	dir := "/lib/modules/" + release
	return release, e.kernelConfig(release), e.read(dir+"/modules.dep") + e.read(dir+"/modules.builtin")
}

func (e *exam) reportMissing(f feature, release string) {
	e.report(f.required, "the kernel lacks the module %s, which is needed for %s: install your distribution's "+
		"further modules (on Ubuntu, linux-modules-extra-%s), or boot its default kernel",
		f.module, f.purpose, release)
}

// hasFeature reports whether a feature is loaded, built in, or can be loaded. config has the kernel's
// options, and modules the list of its module files.
func (e *exam) hasFeature(f feature, config, modules string) bool {
	if e.exists("/sys/module/"+f.module) || strings.Contains(modules, "/"+f.module+".ko") {
		return true
	}
	option := "\nCONFIG_" + f.option + "="
	if strings.Contains(config, option+"y") {
		return true
	}
	return e.container() && strings.Contains(config, option+"m") // the module files are on the host
}

// kernelConfig returns the options with which the kernel was built, or "".
func (e *exam) kernelConfig(release string) string {
	z, err := gzip.NewReader(strings.NewReader(e.read("/proc/config.gz")))
	if err != nil {
		return e.read("/boot/config-" + release)
	}
	text, _ := io.ReadAll(io.LimitReader(z, 4<<20)) // options that cannot be read count as missing
	return string(text)
}

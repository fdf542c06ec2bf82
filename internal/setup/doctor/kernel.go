package doctor

import (
	"compress/gzip"
	"io"
	"slices"
	"strings"
)

func (e *exam) cgroups() {
	missing := slices.DeleteFunc([]string{"cpu", "memory", "pids"}, e.files.hasController)
	if !e.Node.Wanted || len(missing) == 0 {
		return
	}
	list := strings.Join(missing, ", ")
	raspberryPi := strings.Contains(e.files.read("/proc/device-tree/model"), "Raspberry Pi")
	switch {
	case e.files.container():
		e.warn("this container lacks the cgroup controllers %s, so the pods' limits have no effect: "+
			"delegate them on its host", list)
	case raspberryPi && slices.Contains(missing, "memory"):
		file := "/boot/firmware/cmdline.txt"
		if !e.files.exists(file) {
			file = "/boot/cmdline.txt"
		}
		e.problem("the memory cgroup is off: "+
			"add `cgroup_memory=1 cgroup_enable=memory` to the end of the one line in %s, and reboot", file)
	case strings.Contains(e.files.read("/proc/cmdline"), "cgroup_disable="):
		e.problem("the cgroup controllers %s are off: "+
			"remove cgroup_disable from the kernel's command line, and reboot", list)
	default:
		e.problem("/sys/fs/cgroup lacks the controllers %s: "+
			"boot a kernel that has them, such as your distribution's default", list)
	}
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
	if status := e.files.read("/proc/self/status"); status != "" && !strings.Contains(status, "\nSeccomp:") {
		e.problem("the kernel lacks seccomp, which containers need: boot your distribution's default kernel")
	}
	k := describeKernel(e.files)
	if !k.described() && e.files.container() {
		return // nothing describes the host's kernel
	}
	missing := slices.DeleteFunc(features(), k.has)
	modular := k.config == "" || strings.Contains(k.config, "\nCONFIG_MODULES=y")
	modulesGone := modular && k.modules == "" && !e.files.container() // a container's modules are on its host
	if len(missing) > 0 && modulesGone {
		e.problem("the running kernel has no modules in /lib/modules/%s, usually after an upgrade: reboot", k.release)
		return
	}
	for _, f := range missing {
		e.reportMissing(f, k.release)
	}
}

func (e *exam) reportMissing(f feature, release string) {
	e.report(f.required, "the kernel lacks the module %s, which is needed for %s: install your distribution's "+
		"further modules (on Ubuntu, linux-modules-extra-%s), or boot its default kernel",
		f.module, f.purpose, release)
}

// runningKernel is what the machine's files say about its kernel.
type runningKernel struct {
	files   rootFS
	release string
	// config has the kernel's options, and modules the list of its module files. Either may be empty.
	config, modules string
}

func describeKernel(files rootFS) runningKernel {
	release := strings.TrimSpace(files.read("/proc/sys/kernel/osrelease"))
	dir := "/lib/modules/" + release
	return runningKernel{
		files:   files,
		release: release,
		config:  kernelConfig(files, release),
		modules: files.read(dir+"/modules.dep") + files.read(dir+"/modules.builtin"),
	}
}

// described reports whether any file lists the kernel's features.
func (k runningKernel) described() bool { return k.config != "" || k.modules != "" }

// has reports whether a feature is loaded, built in, or can be loaded.
func (k runningKernel) has(f feature) bool {
	if k.files.exists("/sys/module/"+f.module) || strings.Contains(k.modules, "/"+f.module+".ko") {
		return true
	}
	option := "\nCONFIG_" + f.option + "="
	if strings.Contains(k.config, option+"y") {
		return true
	}
	return k.files.container() && strings.Contains(k.config, option+"m") // the module files are on the host
}

// kernelConfig returns the options with which the kernel was built, or "".
func kernelConfig(files rootFS, release string) string {
	z, err := gzip.NewReader(strings.NewReader(files.read("/proc/config.gz")))
	if err != nil {
		return files.read("/boot/config-" + release)
	}
	text, _ := io.ReadAll(io.LimitReader(z, 4<<20)) // options that cannot be read count as missing
	return string(text)
}

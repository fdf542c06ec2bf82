package doctor

import (
	"compress/gzip"
	"io"
	"slices"
	"strings"
)

func (e *exam) cgroups() {
	if !e.Node.Wanted {
		return
	}
	missing, unified := []string{"cpu", "memory", "pids"}, e.exists("/sys/fs/cgroup/cgroup.controllers")
	missing = slices.DeleteFunc(missing, func(name string) bool {
		if unified {
			return slices.Contains(strings.Fields(e.read("/sys/fs/cgroup/cgroup.controllers")), name)
		}
		return e.exists("/sys/fs/cgroup/" + name + "/cgroup.procs")
	})
	list := strings.Join(missing, ", ")
	switch {
	case len(missing) == 0:
	case e.container():
		e.warn("this container lacks the cgroup controllers %s, so the pods' limits have no effect: delegate them on its host", list)
	case slices.Contains(missing, "memory") && strings.Contains(e.read("/proc/device-tree/model"), "Raspberry Pi"):
		file := "/boot/firmware/cmdline.txt"
		if !e.exists(file) {
			file = "/boot/cmdline.txt"
		}
		e.problem("the memory cgroup is off: add `cgroup_memory=1 cgroup_enable=memory` to the end of the one line in %s, and reboot", file)
	case strings.Contains(e.read("/proc/cmdline"), "cgroup_disable="):
		e.problem("the cgroup controllers %s are off: remove cgroup_disable from the kernel's command line, and reboot", list)
	default:
		e.problem("/sys/fs/cgroup lacks the controllers %s: boot a kernel that has them, such as your distribution's default", list)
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
	if status := e.read("/proc/self/status"); status != "" && !strings.Contains(status, "\nSeccomp:") {
		e.problem("the kernel lacks seccomp, which containers need: boot your distribution's default kernel")
	}
	release := strings.TrimSpace(e.read("/proc/sys/kernel/osrelease"))
	config := e.kernelConfig(release)
	modules := e.read("/lib/modules/"+release+"/modules.dep") + e.read("/lib/modules/"+release+"/modules.builtin")
	if config == "" && modules == "" && e.container() {
		return // nothing describes the host's kernel
	}
	var missing []feature
	for _, f := range features() {
		option := "\nCONFIG_" + f.option + "="
		if !e.exists("/sys/module/"+f.module) && !strings.Contains(modules, "/"+f.module+".ko") && !strings.Contains(config, option+"y") &&
			!(e.container() && strings.Contains(config, option+"m")) {
			missing = append(missing, f)
		}
	}
	if len(missing) > 0 && modules == "" && !e.container() && (config == "" || strings.Contains(config, "\nCONFIG_MODULES=y")) {
		e.problem("the running kernel has no modules in /lib/modules/%s, usually after an upgrade: reboot", release)
		return
	}
	for _, f := range missing {
		e.report(f.required, "the kernel lacks the module %s, which is needed for %s: install your distribution's further modules "+
			"(on Ubuntu, linux-modules-extra-%s), or boot its default kernel", f.module, f.purpose, release)
	}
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

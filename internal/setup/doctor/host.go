package doctor

import (
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// localUnits is the directory of units that were installed without a package.
const localUnits = "/usr/local/lib/systemd/system"

// unitDirs returns the directories of systemd's units. An earlier directory takes precedence.
func unitDirs() []string {
	return []string{"/etc/systemd/system", localUnits, "/usr/lib/systemd/system", "/lib/systemd/system"}
}

// wanted returns the programs and units that the plan needs.
func (e *exam) wanted() (programs, units []string) {
	if e.Member.Wanted {
		programs = append(programs, "controld")
		units = append(units, "controld.service")
	}
	if e.Node.Wanted {
		programs = append(programs, "noded", "podshim", "podrun", "ingressd")
		units = append(units, "noded.service", "wherry-pods.service")
	}
	return programs, units
}

func (e *exam) systemd() {
	if !e.files.exists("/run/systemd/system") {
		e.problem("systemd does not run on this machine: use `controld init`, `controld join` or `noded join`, " +
			"and start the daemons with your own service manager")
		return
	}
	_, units := e.wanted()
	if missing := e.files.missing(units, unitDirs()...); len(missing) > 0 {
		e.problem("the units %s are missing: install Wherry's package", strings.Join(missing, ", "))
	}
}

func (e *exam) programs() {
	programs, _ := e.wanted()
	if missing := e.files.missing(programs, e.Programs); len(missing) > 0 {
		e.problem("%s lacks %s: install Wherry's package", e.Programs, strings.Join(missing, ", "))
	}
	if copies := e.files.localCopies(); len(copies) > 0 {
		e.problem("copies in /usr/local hide the package, also after its upgrades: "+
			"run `rm %s; hash -r; systemctl daemon-reload`", strings.Join(copies, " "))
	}
	if e.Node.Wanted && !e.files.has("mkfs.ext4", "/usr/sbin", "/sbin", "/usr/bin", "/usr/local/sbin") {
		e.warn("mkfs.ext4 is missing, which claims of the class local need: install e2fsprogs")
	}
}

// distribution is another Kubernetes distribution, which cannot share a machine with a node.
type distribution struct {
	name                string
	processes, services []string
}

func distributions() []distribution {
	return []distribution{
		{"k3s", []string{"k3s", "k3s-server", "k3s-agent"}, []string{"k3s", "k3s-agent"}},
		{"k0s", []string{"k0s"}, []string{"k0scontroller", "k0sworker"}},
		{"RKE2", []string{"rke2"}, []string{"rke2-server", "rke2-agent"}},
		{"MicroK8s", []string{"kubelite"}, []string{"snap.microk8s.daemon-kubelite"}},
		{"a kubelet", []string{"kubelet"}, []string{"kubelet"}},
	}
}

func (e *exam) others() {
	running := slices.Collect(maps.Values(e.netNS.processes()))
	for _, d := range distributions() {
		runs := slices.ContainsFunc(d.processes, func(name string) bool { return slices.Contains(running, name) })
		enabled := slices.DeleteFunc(d.services, func(service string) bool { return !e.files.enabled(service) })
		if !runs && len(enabled) == 0 {
			continue
		}
		remedy := "stop it"
		if len(enabled) > 0 {
			remedy = "run `systemctl disable --now " + strings.Join(enabled, " ") + "`"
		}
		e.report(e.Node.Wanted, "%s runs on this machine or starts with it, and needs the same ports, rules and "+
			"directories: %s and reboot, or uninstall it", d.name, remedy)
		break // its kubelet is not a second finding
	}
	if e.Node.Wanted && slices.Contains(running, "dockerd") {
		e.warn("Docker runs on this machine and may stay, but pods do not see its images: " +
			"copy them with `docker save` and `wherry image import`")
	}
}

// The free space below which the daemons cannot work, and below which few images fit.
const (
	minFree = 256 << 20
	lowFree = 2 << 30
)

func (e *exam) disk() {
	var dirs []string
	for _, r := range []Role{e.Node, e.Member} {
		if r.Wanted {
			dirs = append(dirs, e.files.existingParent(r.DataDir))
		}
	}
	for _, dir := range slices.Compact(dirs) { // both directories usually have the same parent
		e.diskOf(dir)
	}
}

func (e *exam) diskOf(dir string) {
	d, err := e.Disk(dir)
	switch {
	case err != nil:
		e.problem("cannot examine %s: %v", dir, err)
	case d.Free < minFree:
		e.problem("%s has only %d MiB free: make room, or set data-dir to another disk", dir, d.Free>>20)
	case d.Free < lowFree || d.Free < d.Size/10:
		e.warn("%s has only %d of %d MiB free: make room for images and volumes, or set data-dir to another disk",
			dir, d.Free>>20, d.Size>>20)
	}
	if d.Type != "" {
		e.warn("%s is on %s, but the data need a local disk: mount ext4, xfs or btrfs there, or set data-dir",
			dir, d.Type)
	}
}

// volumes only warns, because a lost disk is one reason to replace a machine.
func (e *exam) volumes() {
	var missing []string
	for handle, claim := range e.Volumes {
		if !e.files.exists(filepath.Join(e.VolumeDir, "volumes", handle, "image")) {
			missing = append(missing, claim)
		}
	}
	if len(missing) == 0 {
		return
	}
	slices.Sort(missing)
	e.warn("%s lacks the data of the claims %s, whose pods will wait: mount their disk there, or set volume-dir "+
		"in /etc/wherry/noded.yaml and restart noded; if the disk is lost, use `wherry restore`",
		e.VolumeDir, strings.Join(missing, ", "))
}

// maxSkew is half of the clock skew that certificates tolerate.
const maxSkew = 5 * time.Minute

func (e *exam) clock() {
	const remedy = "run `timedatectl set-ntp true`, which needs systemd-timesyncd or chrony, " +
		"or set the time with `date -s`"
	program, err := os.Stat(e.files.path(filepath.Join(e.Programs, "wherry")))
	switch {
	case e.Ahead.Abs() > 5*time.Second:
		e.report(e.Ahead.Abs() > maxSkew,
			"the clock differs from the member's by %v: on the machine that is wrong, %s",
			e.Ahead.Abs().Round(time.Second), remedy)
	case err == nil && program.ModTime().Sub(e.Now) > 24*time.Hour:
		e.problem("the clock shows %s, which is before this program was built: %s",
			e.Now.UTC().Format(time.DateOnly), remedy)
	case !e.Synchronized && !e.files.container():
		e.warn("the clock is not synchronized, and certificates depend on it: %s", remedy)
	}
}

func (e *exam) name() {
	if first, _, _ := strings.Cut(e.Name, "."); first == "localhost" {
		e.problem("the name %s does not identify this machine: run `hostnamectl set-hostname NAME`, or pass --name",
			e.Name)
	}
}

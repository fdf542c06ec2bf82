package doctor

import (
	"bytes"
	"compress/gzip"
	"errors"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/base/faults"
)

// files maps paths to their content. "->TARGET" is a symbolic link, and gone removes a file of the healthy machine.
type files map[string]string

const gone = "(gone)"

func healthy() files {
	f := files{
		"run/systemd/system/x": "", "usr/sbin/mkfs.ext4": "", "var/lib/x": "",
		"sys/fs/cgroup/cgroup.controllers": "cpuset cpu io memory pids\n",
		"proc/self/status":                 "Name:\twherry\nSeccomp:\t0\n",
		"proc/self/ns/net":                 "->net:[1]",
		"proc/sys/kernel/osrelease":        "6.1.0\n",
		"lib/modules/6.1.0/modules.dep": "a/overlay.ko.xz:\na/veth.ko:\n" +
			"a/nf_tables.ko:\na/nf_conntrack.ko:\na/nft_nat.ko:\na/vxlan.ko:\nkernel/drbd.ko:\n",
		"sys/module/wireguard/x": "", "usr/sbin/drbdsetup": "", "usr/sbin/drbdmeta": "",
		"sys/module/loop/x": "",
		"proc/net/route":    "eth0 00000000 0101A8C0 0003 0 0 0 00000000\ntun0 00000000 00000000 0001 0 0 0 00000080\n",
	}
	for _, name := range []string{"wherry", "controld", "noded", "podshim", "podrun", "ingressd"} {
		f["usr/bin/"+name] = ""
	}
	for _, unit := range []string{"controld", "noded", "wherry-pods"} {
		f["lib/systemd/system/"+unit+".service"] = ""
	}
	return f
}

// process returns a process in a network namespace. If table is not empty, the process has a socket in that table.
func process(name, namespace, table, socket string) files {
	f := files{"proc/7/comm": name + "\n", "proc/7/ns/net": "->net:[" + namespace + "]", "proc/7/fd/3": "->socket:[99]"}
	if address, state, ok := strings.Cut(socket, " "); ok {
		f["proc/net/"+table] = "sl local_address\n 0: " + address + " 00000000:0000 " + state + " 0:0 0:0 0 0 0 99 1\n"
	}
	return f
}

func compressed(text string) string {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	_, _ = z.Write([]byte(text))
	z.Close()
	return b.String()
}

func (f files) write(t *testing.T) (root string) {
	root = t.TempDir()
	for name, content := range f {
		if content == gone {
			continue
		}
		file := filepath.Join(root, name)
		err := os.MkdirAll(filepath.Dir(file), 0o755)
		if target, ok := strings.CutPrefix(content, "->"); ok && err == nil {
			err = os.Symlink(target, file)
		} else if err == nil {
			err = os.WriteFile(file, []byte(content), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return root
}

func TestFindings(t *testing.T) {
	const controllers = "sys/fs/cgroup/cgroup.controllers"
	const modules = "lib/modules/6.1.0/modules.dep"
	ip := netip.MustParseAddr
	cidr := netip.MustParsePrefix
	disk := func(d Disk) func(*Machine, *Plan) {
		return func(m *Machine, _ *Plan) { m.Disk = func(string) (Disk, error) { return d, nil } }
	}
	api := func(a string) func(*Machine, *Plan) { return func(_ *Machine, p *Plan) { p.APIAddress = ip(a) } }
	link := func(name, prefix string) func(*Machine, *Plan) {
		return func(m *Machine, _ *Plan) {
			m.Addresses = append(m.Addresses, daemon.Address{Interface: name, Prefix: cidr(prefix)})
		}
	}
	joined := func(_ *Machine, p *Plan) {
		p.Member.Joined = true
		p.Node.Joined = true
		p.Joining = true
	}
	controlOnly := func(_ *Machine, p *Plan) { p.Node.Wanted = false }
	vpn := files{"proc/net/route": "tun0 0000F40A 00000000 0001 0 0 0 00FFFFFF\n"}
	for _, tt := range []struct {
		name   string
		files  files
		change func(*Machine, *Plan)
		want   string // the only finding, with … for any text
	}{
		{"a healthy machine", nil, nil, ""},
		{"a lasting fault", files{faults.File: `[{"summary": "a", "detail": "b", "lasting": true}]`}, joined, "problem (noded): a: b…"},
		{"a past fault", files{faults.File: `[{"summary": "a"}]`}, joined, "warning (noded)…: a"},
		{"blocked pods", files{faults.File: `[{"summary": "a firewall blocks pods", "lasting": true}]`}, joined, "problem (firewall)…pods"},
		{"a firewall before joining", nil, func(m *Machine, _ *Plan) {
			m.Firewalls = func() error { return errors.New("run nft") }
		}, "warning (firewall)…run nft"},
		{"no systemd", files{"run/systemd/system/x": gone}, nil, "problem (systemd)…noded join"},
		{"no unit", files{"lib/systemd/system/noded.service": gone}, nil, "problem (systemd)…noded.service"},
		{"no podrun", files{"usr/bin/podrun": gone}, nil, "problem (programs)…lacks podrun"},
		{"no e2fsprogs", files{"usr/sbin/mkfs.ext4": gone}, nil, "warning (programs)…e2fsprogs"},
		{"copies", files{"usr/local/bin/noded": "", "usr/local/lib/systemd/system/noded.service": ""}, nil,
			"problem (programs)…rm /usr/local/bin/noded /usr/local/lib/systemd/system/noded.service;"},
		{"a link to the package", files{"usr/local/bin/wherry": "->../../bin/wherry"}, nil, ""},

		{"a Raspberry Pi", files{controllers: "cpu pids", "proc/device-tree/model": "Raspberry Pi 4\x00",
			"boot/firmware/cmdline.txt": ""}, nil,
			"problem (cgroups)…cgroup_enable=memory…/boot/firmware/cmdline.txt"},
		{"an older Raspberry Pi", files{controllers: "cpu pids", "proc/device-tree/model": "Raspberry Pi 3"}, nil,
			"problem (cgroups)… /boot/cmdline.txt"},
		{"disabled controllers", files{controllers: "cpuset pids", "proc/cmdline": "cgroup_disable=cpu,memory"}, nil,
			"problem (cgroups)…cpu, memory are off"},
		{"a member needs no cgroups", files{controllers: ""}, controlOnly, ""},
		{"cgroup v1", files{controllers: gone, "sys/fs/cgroup/cpu/cgroup.procs": "", "sys/fs/cgroup/memory/cgroup.procs": ""}, nil,
			"problem (cgroups)…controllers pids:"},
		{"a container", files{controllers: "", modules: gone, "run/systemd/container": ""}, nil, "warning (cgroups)…container"},

		{"no seccomp", files{"proc/self/status": "Name:\twherry\n"}, nil, "problem (kernel)…seccomp"},
		{"no vxlan", files{modules: strings.Replace(healthy()[modules], "/vxlan", "/no_vxlan", 1)}, nil, "problem (kernel)…module vxlan"},
		{"no loop", files{"sys/module/loop/x": gone}, nil, "warning (kernel)…module loop"},
		{"loop is built in", files{"sys/module/loop/x": gone, "proc/config.gz": compressed("#\nCONFIG_BLK_DEV_LOOP=y\n")}, nil, ""},
		{"an upgraded kernel", files{modules: gone}, nil, "problem (kernel)…reboot"},

		{"a container with a module on its host", files{"sys/module/loop/x": gone, "run/systemd/container": "",
			"boot/config-6.1.0": "#\nCONFIG_BLK_DEV_LOOP=m\n"}, nil, ""},
		{"a module that is not installed", files{"sys/module/loop/x": gone,
			"boot/config-6.1.0": "#\nCONFIG_BLK_DEV_LOOP=m\n"}, nil, "warning (kernel)…module loop"},

		{"a member beside k3s", process("k3s", "1", "", ""), controlOnly, "warning (others): k3s…stop it"},
		{"firewalld", files{"etc/systemd/system/multi-user.target.wants/firewalld.service": "->x",
			"etc/firewalld/zones/public.xml": "7443"}, joined, "warning (firewall)…--permanent --add-port=6443/tcp`"},
		{"k3s", process("k3s-server", "1", "", ""), nil, "problem (others): k3s"},
		{"a stopped k3s", files{"etc/systemd/system/multi-user.target.wants/k3s-agent.service": "->x"}, nil,
			"problem (others)…disable --now k3s-agent`"},
		{"a kubelet in a container", process("kubelet", "2", "", ""), nil, ""},
		{"Docker", process("dockerd", "1", "", ""), link("docker0", "172.17.0.1/16"), "warning (others): Docker"},

		{"a port in use", process("nginx", "1", "tcp6", "00000000000000000000000000000000:192B 0A"), joined,
			"problem (ports): nginx…6443"},
		{"a connection", process("curl", "1", "tcp", "0501A8C0:192B 01"), nil, ""},
		{"the machine's own noded", process("noded", "1", "tcp", "00000000:280A 0A"), joined, ""},
		{"another noded", process("noded", "1", "tcp", "00000000:280A 0A"), nil, "problem (ports): noded…10250"},
		{"flannel's device", process("x", "2", "udp", "00000000:2118 07"), nil, "problem (ports): the kernel…8472"},
		{"Pi-hole", process("pihole-FTL", "1", "udp", "00000000:0035 07"), nil, "problem (ports): pihole-FTL…bind-interfaces"},
		{"systemd-resolved", process("systemd-resolve", "1", "udp", "3500007F:0035 07"), nil, ""},
		{"ufw", files{"etc/ufw/ufw.conf": "ENABLED=yes", "etc/ufw/user.rules": "--dport 6443"}, nil,
			"warning (firewall)…`ufw allow 7443/tcp`"},

		{"a full disk", nil, disk(Disk{Free: 100 << 20, Size: 1 << 40}), "problem (disk): /var/lib has only 100 MiB"},
		{"a nearly full disk", nil, disk(Disk{Free: 5 << 30, Size: 1 << 40}), "warning (disk)"},
		{"tmpfs", nil, disk(Disk{Free: 1 << 40, Type: "tmpfs"}), "warning (disk)…tmpfs"},
		{"a missing volume", files{"data/volumes/h1/image": ""}, func(_ *Machine, p *Plan) {
			p.VolumeDir = "/data"
			p.Volumes = map[string]string{"h1": "demo/here", "h2": "demo/lost"}
		}, "warning (volumes)…claims demo/lost, whose"},

		{"no drbd-utils", files{"usr/sbin/drbdmeta": gone}, nil, "warning (replicas)…lacks drbdmeta…install drbd-utils"},
		{"no drbd", files{modules: strings.Replace(healthy()[modules], "/drbd", "/no_drbd", 1)}, nil, "warning (replicas)…module drbd"},
		{"no wireguard", files{"sys/module/wireguard/x": gone}, nil, "warning (replicas)…module wireguard"},
		{"a member holds no copies", files{"sys/module/wireguard/x": gone}, controlOnly, ""},
		{"DRBD 9, not loaded", files{modules: healthy()[modules] + "updates/dkms/drbd.ko:\n"}, nil, "warning (replicas)…dkms/drbd.ko…8.4"},
		{"DRBD 9", files{"proc/drbd": "version: 9.2.12 (api:2/proto:118-122)\n"}, nil, "warning (replicas)…9.2.12…8.4"},
		{"Linux 5", files{"proc/sys/kernel/osrelease": "5.15.0\n", "lib/modules/5.15.0/modules.dep": healthy()[modules]}, nil,
			"warning (replicas)…Linux 5.15.0…6.1"},
		{"DRBD, loaded at boot", files{"proc/drbd": "version: 8.4.11 (api:1)\n", helperParameter: "/sbin/drbdadm\n"}, nil, ""},
		{"another user of DRBD", files{"proc/drbd": "version: 8.4.11\n 0: cs:Connected", helperParameter: "/sbin/drbdadm\n"}, nil,
			"warning (replicas)…another program…drbdsetup show"},
		{"noded's DRBD", files{"proc/drbd": "version: 8.4.11\n 0: cs:Connected", helperParameter: "/bin/true\n"}, nil, ""},
		{"the link's port in use", process("vpn", "1", "udp", "00000000:1D14 07"), nil, "warning (replicas): vpn…7444"},
		{"the node's own link", files{"proc/net/dev": "wherry-replicas: 0", "proc/net/udp": " 0: 00000000:1D14 0:0 07 0 0 0 0 0 99 1"},
			nil, ""},

		{"a clock without a battery", nil, func(m *Machine, _ *Plan) { m.Now = time.Unix(0, 0) }, "problem (clock)…1970-01-01"},
		{"a clock far behind", nil, func(_ *Machine, p *Plan) { p.Ahead = -time.Hour }, "problem (clock)…1h0m0s"},
		{"a clock a little ahead", nil, func(_ *Machine, p *Plan) { p.Ahead = time.Minute }, "warning (clock)…1m0s"},
		{"no time service", nil, func(m *Machine, _ *Plan) { m.Synchronized = false }, "warning (clock)…set-ntp"},
		{"no host name", nil, func(_ *Machine, p *Plan) { p.Name = "localhost.localdomain" }, "problem (name)"},

		{"a duplicate address", nil, func(m *Machine, p *Plan) {
			m.Addresses[0].Prefix = cidr("192.168.1.77/24")
			p.Address = ip("192.168.1.77")
		}, "problem (address)…02:00:00:00:00:77"},
		{"another machine's address", nil, func(_ *Machine, p *Plan) { p.Address = ip("192.168.1.6") }, "warning (address)"},
		{"a free API address", nil, api("192.168.1.250"), ""},
		{"an API address elsewhere", nil, api("192.168.2.250"), "problem (api-address)…192.168.1.0/24"},
		{"the broadcast address", nil, api("192.168.1.255"), "problem (api-address)…not a host address"},
		{"the network's address", nil, api("192.168.1.0"), "problem (api-address)…not a host address"},
		{"the machine's address", nil, api("192.168.1.5"), "problem (api-address)…own address"},
		{"an API address in use", nil, api("192.168.1.77"), "problem (api-address)…in use"},

		{"a LAN in the Service range", nil, link("eth1", "10.96.3.4/24"), "problem (ranges)…10.96.3.0/24 of eth1…--service-cidr"},
		{"a joining machine's LAN", nil, func(m *Machine, p *Plan) { link("eth1", "10.244.3.4/24")(m, p); p.Joining = true },
			"problem (ranges)…cannot change"},
		{"a VPN's route", vpn, nil, "warning (ranges)…10.244.0.0/24 through tun0"},
		{"a node's own routes", vpn, func(m *Machine, p *Plan) { link("wherry-vxlan", "10.244.1.0/32")(m, p); joined(m, p) }, ""},
	} {
		f := healthy()
		maps.Copy(f, tt.files)
		m := Machine{
			Root: f.write(t), Programs: "/usr/bin", Now: time.Now(), Synchronized: true,
			Addresses: []daemon.Address{{Interface: "eth0", Prefix: cidr("192.168.1.5/24")}},
			Holder: func(_, target netip.Addr) (string, error) {
				return map[netip.Addr]string{ip("192.168.1.77"): "02:00:00:00:00:77"}[target], nil
			},
		}
		p := Plan{
			Name: "n1", Address: ip("192.168.1.5"),
			Member:  Role{Wanted: true, DataDir: "/var/lib/wherry/controld", Ports: []uint16{6443, 7443}},
			Node:    Role{Wanted: true, DataDir: "/var/lib/wherry/noded", Ports: []uint16{10250}},
			PodCIDR: []netip.Prefix{cidr("10.244.0.0/16")}, ServiceCIDR: []netip.Prefix{cidr("10.96.0.0/16")},
		}
		disk(Disk{Free: 20 << 30, Size: 30 << 30})(&m, &p)
		if tt.change != nil {
			tt.change(&m, &p)
		}
		got := Run(m, p, Checks())
		if len(got) != min(len(tt.want), 1) || len(got) == 1 && !matches(got[0].String(), tt.want) {
			t.Errorf("%s: %q, want %q", tt.name, got, tt.want)
		}
		if skipped := Run(m, p, nil); len(skipped) > 0 {
			t.Errorf("%s: skipped checks have found %q", tt.name, skipped)
		}
	}
}

// matches reports whether text is one line that contains the parts of pattern in their order.
func matches(text, pattern string) bool {
	ok := !strings.Contains(text, "\n")
	for part := range strings.SplitSeq(pattern, "…") {
		if ok {
			_, text, ok = strings.Cut(text, part)
		}
	}
	return ok
}

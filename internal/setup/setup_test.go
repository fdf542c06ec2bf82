package setup

import (
	"context"
	"errors"
	"io"
	"maps"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/daemon"
	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/testkit/faketime"
)

// The commands that setup runs.
const (
	memberInit   = "controld init"
	memberJoin   = "controld join MEMBER --token-file /dev/stdin"
	memberEnable = "systemctl enable --quiet controld.service"
	memberStart  = "systemctl start controld.service"
	nodeJoin     = "noded join MEMBER --token-file /dev/stdin"
	nodeEnable   = "systemctl enable --quiet noded.service"
	nodeStart    = "systemctl start noded.service"
)

func wantError(t *testing.T, err error, text string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		t.Errorf("the error is %v, want %q in it", err, text)
	}
}

func wantEqual(t *testing.T, what string, got, want any) {
	t.Helper()
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", what, diff)
	}
}

// joining makes o the options of Join.
func joining(m *machine, o *Options) { *o = m.joinOptions() }

func TestSetUp(t *testing.T) {
	created := []string{memberInit, memberEnable, memberStart, nodeJoin, nodeEnable, nodeStart}
	const named = "name: box\n"
	for _, tt := range []struct {
		name         string
		prepare      func(*machine, *Options)
		ran          []string
		member, node string // the keys of the daemons' files
		checks       []string
		warning      string
	}{
		{
			name:    "create",
			prepare: func(*machine, *Options) {},
			ran:     created,
			member:  named,
			node:    named,
		},
		{
			name:    "create without a node",
			prepare: func(_ *machine, o *Options) { o.ControlOnly = true },
			ran:     created[:3],
			member:  named,
		},
		{
			name: "each flag goes to the daemon that has it",
			prepare: func(_ *machine, o *Options) {
				o.Name = "c1"
				o.AdvertiseAddress = "192.168.1.5,fd00::5"
				o.PodCIDR = "10.42.0.0/16"
				o.VolumeDir = "/data"
				o.Labels = []string{"disk=ssd"}
			},
			ran:    created,
			member: "advertise-address: 192.168.1.5\nname: c1\npod-cidr: 10.42.0.0/16\n",
			node:   "advertise-address: 192.168.1.5,fd00::5\nname: c1\nnode-labels:\n- disk=ssd\nvolume-dir: /data\n",
		},
		{
			name: "an interface displaces a stored address",
			prepare: func(m *machine, o *Options) {
				m.write(nodeFile, "advertise-address: 192.168.1.99\n")
				o.AdvertiseInterface = "eth0"
			},
			ran:    created,
			member: "advertise-interface: eth0\n" + named,
			node:   "advertise-address: \"\"\nadvertise-interface: eth0\n" + named,
		},
		{
			name:    "the files name the machine before the host name does",
			prepare: func(m *machine, _ *Options) { m.write(nodeFile, "name: n7\n") },
			ran:     created,
			member:  "name: n7\n",
			node:    "name: n7\n",
		},
		{
			name:    "restore",
			prepare: func(_ *machine, o *Options) { o.Restore = []string{"--repository=/usb"} },
			ran:     append([]string{"controld restore --passphrase-file=- --repository=/usb"}, created[1:]...),
			member:  named,
			node:    named,
		},
		{
			name:    "join as a node",
			prepare: joining,
			ran:     created[3:],
			node:    named,
			checks:  []string{"ROLE_NODE box"},
		},
		{
			name: "join as the second member",
			prepare: func(m *machine, o *Options) {
				joining(m, o)
				o.Member = true
				m.cluster.with(func() { m.cluster.members = 1 })
			},
			ran:     append([]string{memberJoin}, created[1:]...),
			member:  named,
			node:    named,
			checks:  []string{"ROLE_CONTROL box"},
			warning: "two members are less available than one",
		},
		{
			name: "join as a standby that leads last",
			prepare: func(m *machine, o *Options) {
				joining(m, o)
				o.Standby = true
				o.Lead = "last"
				m.cluster.with(func() { m.cluster.members = 1 })
			},
			ran:    append([]string{memberJoin + " --standby"}, created[1:]...),
			member: "lead: last\n" + named,
			node:   named,
			checks: []string{"ROLE_CONTROL box"},
		},
		{
			name: "a member's kubeconfig for the same cluster is no obstacle",
			prepare: func(m *machine, o *Options) {
				joining(m, o)
				o.ControlOnly = true
				m.writeKubeconfig(m.cluster.ca)
			},
			ran:    []string{memberJoin, memberEnable, memberStart},
			member: named,
			checks: []string{"ROLE_CONTROL box"},
		},
		{
			name: "a reinstalled node gets its file back, and needs no valid token",
			prepare: func(m *machine, o *Options) {
				joining(m, o)
				m.becomeNode(m.cluster.ca, "n1")
			},
			ran:  created[4:],
			node: "name: n1\n",
		},
		{
			name: "an existing Node keeps its labels",
			prepare: func(m *machine, o *Options) {
				joining(m, o)
				o.Labels = []string{"disk=ssd"}
				m.cluster.register("box", "", corev1.ConditionUnknown, nil)
			},
			ran:     created[3:],
			node:    named + "node-labels:\n- disk=ssd\n",
			checks:  []string{"ROLE_NODE box"},
			warning: "has kept its labels and taints",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := newMachine(t)
			o := m.options()
			tt.prepare(m, &o)
			must(t, m.run(o))
			wantEqual(t, "commands", m.ran, tt.ran)
			wantEqual(t, memberFile, m.keys(memberFile), tt.member)
			wantEqual(t, nodeFile, m.keys(nodeFile), tt.node)
			m.cluster.with(func() { wantEqual(t, "calls of CheckJoin", m.cluster.checks, tt.checks) })
			if got := m.warnings.String(); !strings.Contains(got, tt.warning) || tt.warning == "" && got != "" {
				t.Errorf("the warnings are %q, want %q", got, tt.warning)
			}
			if got := m.read(memberFile); !strings.HasPrefix(got, "# mine\ngrpc-port: ") {
				t.Errorf("%s has lost the user's lines:\n%s", memberFile, got)
			}
		})
	}
}

// TestInvitation checks that the token for the machine's own node is gone, and only the printed token is left.
func TestInvitation(t *testing.T) {
	m := newMachine(t)
	o := m.options()
	o.Restore = []string{"--repository=/usb"}
	o.Passphrase = "secret"
	got, err := m.create(t.Context(), o)
	must(t, err)
	wantEqual(t, "the input of controld restore", m.stdin[0], "secret")
	token, err := pki.ParseToken(got.Token)
	must(t, err)
	address := strings.Replace(m.cluster.address, "127.0.0.1", "192.168.1.5", 1)
	wantEqual(t, "invitation", got, Invitation{Address: address, Token: got.Token, Kubeconfig: kubeconfigFile})
	wantEqual(t, "output", m.out.String(),
		"copies\ncluster as of DATE\nmember box is running at "+address+"\nnode box is Ready at 192.168.1.5\n")
	m.cluster.with(func() {
		wantEqual(t, "tokens", slices.Collect(maps.Keys(m.cluster.tokens)), []string{token.ID})
		wantEqual(t, "seconds of validity", m.cluster.tokens[token.ID].GetTtl().GetSeconds(), int64(24*3600))
	})
}

// TestRefusalChangesNothing checks the package's first invariant.
func TestRefusalChangesNothing(t *testing.T) {
	existing := func(m *machine) { must(m.t, m.run(m.options())) }
	for _, tt := range []struct {
		name    string
		prepare func(*machine, *Options)
		want    string
	}{
		{"an invalid name", func(_ *machine, o *Options) { o.Name = "A_b" }, `the name "A_b" is invalid`},
		{"a long name", func(_ *machine, o *Options) { o.Name = strings.Repeat("a", 64) }, "at most 63"},
		{"an invalid lead", func(_ *machine, o *Options) { o.Lead = "first" }, "must be normal or last"},
		{"lead for a node", func(m *machine, o *Options) {
			joining(m, o)
			o.Lead = "last"
		}, "--lead describes a member"},
		{"another lead for a member", func(m *machine, o *Options) {
			existing(m)
			o.Lead = "last"
		}, "set `lead: last` in"},
		{"a voter as a standby", func(m *machine, o *Options) {
			existing(m)
			joining(m, o)
			o.Standby = true
		}, "wherry cluster members demote"},
		{"a version without standbys", func(m *machine, o *Options) {
			joining(m, o)
			o.Standby = true
		}, "does not support a standby"},
		{"a relative volume-dir", func(_ *machine, o *Options) { o.VolumeDir = "data" }, "an absolute path"},
		{"an invalid label", func(_ *machine, o *Options) { o.Labels = []string{"ssd"} }, "must be KEY=VALUE"},
		{"an invalid range", func(_ *machine, o *Options) { o.ServiceCIDR = "10.96" }, "service-cidr: must be"},
		{"an unknown check", func(_ *machine, o *Options) { o.Skip = []string{"all"} }, `--skip "all"`},
		{"an invalid api-address", func(_ *machine, o *Options) { o.APIAddress = "api" }, `--api-address "api"`},
		{"an api-address elsewhere", func(_ *machine, o *Options) { o.APIAddress = "10.9.9.9" }, "--skip api-address"},
		{"two failed checks", func(m *machine, o *Options) {
			m.hostname = "localhost"
			o.PodCIDR = "192.168.0.0/16"
		}, "pass --skip name,ranges"},
		{"a taint without a node", func(_ *machine, o *Options) {
			o.ControlOnly = true
			o.Taints = []string{"a:NoSchedule"}
		}, "this machine runs no pods"},
		{"a damaged configuration", func(m *machine, _ *Options) { m.write(nodeFile, "name: [") }, "read " + nodeFile},
		{"a record without an identity", func(m *machine, _ *Options) {
			m.write(nodeData+"/cluster.json", "{}")
		}, "noded has joined a cluster, but its data"},

		{"create on a node", func(m *machine, _ *Options) {
			m.becomeNode(m.cluster.ca, "box")
		}, "is a node of a cluster already"},
		{"create on a node of another cluster", func(m *machine, _ *Options) {
			m.becomeMember(m.cluster.ca, "box")
			m.becomeNode(m.otherCA(), "box")
		}, "is a node of a cluster already"},
		{"create on a member that joined", func(m *machine, _ *Options) {
			m.becomeMember(m.cluster.ca, "box", "c1:7443")
		}, "has joined a cluster as a member"},
		{"restore over a cluster", func(m *machine, o *Options) {
			existing(m)
			o.Restore = []string{"--repository=/usb"}
		}, "has a cluster already"},
		{"restore over a kubeconfig", func(m *machine, o *Options) {
			m.writeKubeconfig(m.otherCA())
			o.Restore = []string{"--repository=/usb"}
		}, "the only credentials for another cluster"},

		{"another name", func(m *machine, o *Options) {
			existing(m)
			o.Name = "c2"
		}, "has joined as box, which cannot change"},
		{"another range", func(m *machine, o *Options) {
			existing(m)
			o.PodCIDR = "10.42.0.0/16"
		}, "was created with 10.244.0.0/16"},
		{"another volume-dir", func(m *machine, o *Options) {
			existing(m)
			o.VolumeDir = "/data"
		}, "keeps its volumes in " + nodeData + "/persistent"},
		{"another address", func(m *machine, o *Options) {
			existing(m)
			o.AdvertiseAddress = "192.168.1.6"
		}, "to change its address, edit " + memberFile},

		{"join from another cluster", func(m *machine, o *Options) {
			joining(m, o)
			m.becomeNode(m.otherCA(), "box")
		}, "belongs to another cluster than the token"},
		{"join over another cluster's kubeconfig", func(m *machine, o *Options) {
			joining(m, o)
			o.Member = true
			m.writeKubeconfig(m.otherCA())
		}, "the only credentials for another cluster"},
		{"join over an unreadable kubeconfig", func(m *machine, o *Options) {
			joining(m, o)
			o.Member = true
			m.write(kubeconfigFile, "[")
		}, "the only credentials for another cluster"},
		{"the cluster refuses", func(m *machine, o *Options) {
			joining(m, o)
			m.cluster.with(func() { m.cluster.refusal = apierr.Unauthorized("the token has expired") })
		}, "the token has expired"},
		{"the cluster's range overlaps a network", func(m *machine, o *Options) {
			joining(m, o)
			lan := daemon.Address{Interface: "eth1", Prefix: netip.MustParsePrefix("10.96.3.4/24")}
			m.Addresses = append(m.Addresses, lan)
		}, "pass --skip ranges"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := newMachine(t)
			o := m.options()
			tt.prepare(m, &o)
			before := m.files()
			m.ran = nil
			wantError(t, m.run(o), tt.want)
			wantEqual(t, "commands", m.ran, []string(nil))
			wantEqual(t, "files", m.files(), before)
		})
	}
}

// TestRepeatAfterFailure checks the package's second invariant: after a failure of any command, repeating
// completes the setup, and no daemon gets a second identity.
func TestRepeatAfterFailure(t *testing.T) {
	for _, failing := range []string{memberInit, memberEnable, memberStart, nodeJoin, nodeEnable, nodeStart} {
		t.Run(failing, func(t *testing.T) {
			m := newMachine(t)
			m.failing = failing
			wantError(t, m.run(m.options()), "simulated failure")
			m.failing = ""
			must(t, m.run(m.options()))
			complete := m.files()
			must(t, m.run(m.options()))
			wantEqual(t, "files after a further run", m.files(), complete)
			isSystemctl := func(line string) bool { return strings.HasPrefix(line, "systemctl ") }
			wantEqual(t, "commands", slices.DeleteFunc(m.ran, isSystemctl), []string{memberInit, nodeJoin})
			wantEqual(t, nodeFile, m.keys(nodeFile), "name: box\n")
		})
	}
}

// TestFileAfterFailedJoin checks that a daemon's file is restored unless the daemon has an identity.
func TestFileAfterFailedJoin(t *testing.T) {
	const mine = "# mine\nname: old\nlog-level: debug\n"
	for _, tt := range []struct {
		name, before string
		stores       bool // the program stores an identity
		result       error
		want         string
	}{
		{name: "no former file", result: io.EOF, want: "EOF"},
		{name: "a former file", before: mine, result: io.EOF, want: "EOF"},
		{name: "success without an identity", before: mine, want: "noded has stored no identity in " + nodeData},
		{name: "failure after the identity", before: mine, stores: true, result: io.EOF, want: "EOF"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := newMachine(t)
			if tt.before != "" {
				m.write(nodeFile, tt.before)
			}
			m.execute = func(context.Context, string, string, ...string) (string, error) {
				if tt.stores {
					m.becomeNode(m.cluster.ca, "new")
				}
				return "", tt.result
			}
			before := m.files()
			o := m.joinOptions()
			o.Name = "new"
			wantError(t, m.run(o), tt.want)
			if tt.stores {
				wantEqual(t, nodeFile, m.keys(nodeFile), "log-level: debug\nname: new\n")
			} else {
				wantEqual(t, "files", m.files(), before)
			}
		})
	}
}

// TestOwnNodeReplaces checks when a member's own node may take the place of an existing Node.
func TestOwnNodeReplaces(t *testing.T) {
	for _, tt := range []struct {
		name      string
		machineID string // of the existing Node; "" for no Node
		replace   bool
		want      []string
	}{
		{name: "no Node"},
		{name: "--replace without a Node", replace: true},
		{name: "another machine's Node", machineID: "other-id"},
		{name: "another machine's Node, with --replace", machineID: "other-id", replace: true, want: []string{"box"}},
		{name: "this system's lost Node", machineID: "box-id", want: []string{"box"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := newMachine(t)
			if tt.machineID != "" {
				m.cluster.register("box", tt.machineID, corev1.ConditionUnknown, nil)
			}
			o := m.joinOptions()
			o.Member = true
			o.Replace = tt.replace
			must(t, m.run(o))
			m.cluster.with(func() { wantEqual(t, "replaced Nodes", m.cluster.replaced, tt.want) })
		})
	}
}

// TestAPIAddress checks that only a new address is probed, since a member holds the current address.
func TestAPIAddress(t *testing.T) {
	m := newMachine(t)
	o := m.options()
	o.APIAddress = "192.168.1.250"
	must(t, m.run(o))
	m.Holder = func(own, target netip.Addr) (string, error) {
		if target == own {
			return "", nil
		}
		return "02:00:00:00:00:77", nil
	}
	must(t, m.run(o))
	must(t, m.run(m.options()))
	o.APIAddress = "192.168.1.251"
	wantError(t, m.run(o), "--skip api-address")
	want := map[string]string{"node-monitor-grace-period": "10s", "api-address": "192.168.1.250"}
	m.cluster.with(func() { wantEqual(t, "settings", m.cluster.settings.Data, want) })
}

func TestFailuresSayWhatToDo(t *testing.T) {
	for _, tt := range []struct {
		name    string
		prepare func(*machine, *Options)
		want    string
	}{
		{"a daemon does not start", func(m *machine, _ *Options) {
			m.failing = memberStart
			m.journal = "controld: port\n  in use\n"
		}, "controld does not start: its last message is: controld: port in use; see `journalctl -u controld`"},
		{"a removed node", func(m *machine, o *Options) {
			joining(m, o)
			m.becomeNode(m.cluster.ca, "box")
			m.cluster.with(func() { m.cluster.refusal = apierr.Unauthorized("unknown key") })
		}, "the cluster refuses the key of node box, which was removed or replaced: to join anew, run `systemctl stop"},
		{"a damaged kubeconfig", func(m *machine, _ *Options) {
			m.write(kubeconfigFile, "[")
		}, kubeconfigFile + " is not a kubeconfig: move it away"},
		{"a second command", func(m *machine, _ *Options) {
			unlock, err := m.lock()
			must(m.t, err)
			m.t.Cleanup(unlock)
		}, "is running on this machine: wait for it"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := newMachine(t)
			o := m.options()
			tt.prepare(m, &o)
			wantError(t, m.run(o), tt.want)
		})
	}
}

func TestInterrupted(t *testing.T) {
	m := newMachine(t)
	ctx, cancel := context.WithCancel(t.Context())
	m.execute = func(context.Context, string, string, ...string) (string, error) {
		cancel()
		return "", errors.New("signal: killed")
	}
	before := m.files()
	_, err := m.create(ctx, m.options())
	wantError(t, err, "interrupted: repeat the command")
	wantEqual(t, "files", m.files(), before)
}

// TestCheckOnNode checks that a node is not examined as if it were to create a cluster with the default ranges.
func TestCheckOnNode(t *testing.T) {
	m := newMachine(t)
	m.Addresses[0].Prefix = netip.MustParsePrefix("10.244.0.5/24")
	wantError(t, m.check(t.Context(), m.options()), "--skip ranges")
	m.becomeNode(m.cluster.ca, "n1")
	before := m.files()
	must(t, m.check(t.Context(), m.options()))
	wantEqual(t, "output", m.out.String(), "no problems: this machine can run Wherry as n1, at 10.244.0.5\n")
	wantEqual(t, "files", m.files(), before)
}

func TestRetry(t *testing.T) {
	for _, tt := range []struct {
		name  string
		final bool
		err   error
		want  time.Duration
	}{
		{name: "success"},
		{name: "a final error", final: true, err: io.EOF},
		{name: "a lasting error", err: io.EOF, want: waitTimeout},
	} {
		t.Run(tt.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				began := time.Now()
				err := retry(t.Context(), func(context.Context) (bool, error) { return tt.final, tt.err })
				if got := time.Since(began); !errors.Is(err, tt.err) || got != tt.want {
					t.Errorf("retry = %v after %v, want %v after %v", err, got, tt.err, tt.want)
				}
			})
		})
	}
}

func TestExecute(t *testing.T) {
	for _, tt := range []struct{ name, script, out, err string }{
		{name: "input and output", script: "cat; echo warning >&2", out: "token"},
		{name: "a complaint", script: "echo 'no luck' >&2; exit 1", err: "no luck"},
		{name: "a silent failure", script: "exit 3", err: "sh: exit status 3"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			out, err := execute(t.Context(), "token", "/bin/sh", "-c", tt.script)
			wantEqual(t, "output", out, tt.out)
			if tt.err == "" {
				must(t, err)
			} else {
				wantError(t, err, tt.err)
			}
		})
	}
}

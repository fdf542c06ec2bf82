package drbd

import (
	"context"
	"net/netip"
	"regexp"
	"strings"
	"testing"
	"time"
)

const testSecret = "s3cret"

// device returns the device v1, which events describes.
func (m fakeMachine) device() Kernel {
	return Kernel{Name: "v1", Minor: 1, Data: "/dev/loop1", Metadata: "/dev/loop2", Timeout: 2 * time.Second, root: m.root}
}

func connect(secret string, discard bool) func(Kernel, context.Context) error {
	return func(k Kernel, ctx context.Context) error {
		return k.Connect(ctx, Peer{
			Local:   netip.MustParseAddrPort("240.0.0.1:24301"),
			Remote:  netip.MustParseAddrPort("240.0.0.2:24302"),
			Secret:  secret,
			Discard: discard,
		})
	}
}

func format(complete bool) func(Kernel, context.Context) error {
	return func(k Kernel, ctx context.Context) error { return k.Format(ctx, complete) }
}

func TestCommands(t *testing.T) {
	const (
		meta       = "drbdmeta --force 1 v08 /dev/loop2 flex-external "
		disconnect = "drbdsetup disconnect ipv4:240.0.0.1:24301 ipv4:240.0.0.2:24302 --force"
		connection = "drbdsetup connect v1 ipv4:240.0.0.1:24301 ipv4:240.0.0.2:24302 --protocol=C --cram-hmac-alg=sha256 " +
			"--shared-secret=s3cret --timeout=20 --ping-timeout=20 --ping-int=2 .*"
	)
	primary := events("Primary", "no", "Connected", "UpToDate", "Established", "UpToDate")
	secondary := events("Secondary", "no", "Connected", "UpToDate", "Established", "UpToDate")
	alone := events("Primary", "no", "StandAlone", "UpToDate", "Off", "DUnknown")
	for _, tt := range []struct {
		name, state string
		call        func(Kernel, context.Context) error
		want        []string // regular expressions
		wantError   string
	}{
		{name: "format an empty copy", state: noEvents, call: format(false), want: []string{meta + "create-md"}},
		{name: "format a complete copy", state: noEvents, call: format(true),
			want: []string{meta + "create-md", meta + "set-gi [0-9A-F]{15}[02468ACE]:0:0:0:1:1"}},
		{name: "format an attached copy", state: secondary, call: format(true), wantError: "is attached"},
		{name: "format in an unknown state", state: "", call: format(true), wantError: "incomplete"},
		{name: "attach", state: noEvents, call: Kernel.Attach, want: []string{
			meta + "apply-al",
			"drbdsetup new-resource v1 --on-no-data-accessible=suspend-io",
			"drbdsetup new-minor v1 1 0",
			"drbdsetup attach 1 /dev/loop1 /dev/loop2 flexible --fencing=resource-and-stonith --on-io-error=detach --disk-flushes=no .*",
		}},
		{name: "attach again", state: secondary, call: Kernel.Attach},
		{name: "detach", state: secondary, call: Kernel.Detach, want: []string{disconnect, "drbdsetup down v1"}},
		{name: "detach again", state: noEvents, call: Kernel.Detach},
		{name: "detach a primary", state: primary, call: Kernel.Detach, wantError: "is promoted"},
		{name: "connect", call: connect(testSecret, false), want: []string{connection + "sha256"}},
		{name: "connect and discard", call: connect(testSecret, true), want: []string{connection + " --discard-my-data"}},
		{name: "connect without a secret", call: connect("", false), wantError: "has 0 bytes"},
		{name: "connect with a long secret", call: connect(strings.Repeat("s", 64), false), wantError: "has 64 bytes"},
		{name: "disconnect", state: primary, call: Kernel.Disconnect, want: []string{disconnect}},
		{name: "disconnect again", state: alone, call: Kernel.Disconnect},
		{name: "promote", call: Kernel.Promote, want: []string{"drbdsetup primary 1 --force"}},
		{name: "demote", call: Kernel.Demote, want: []string{"drbdsetup secondary 1"}},
		{name: "resume", call: Kernel.Resume, want: []string{"drbdsetup resume-io 1"}},
		{name: "resize", state: primary, call: Kernel.Resize, want: []string{"drbdsetup resize 1 --assume-clean"}},
		{name: "resize alone", state: alone, call: Kernel.Resize, wantError: "not a connected primary"},
		{name: "resize a secondary", state: secondary, call: Kernel.Resize, wantError: "not a connected primary"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m := newFakeMachine(t)
			m.write("out/events2", tt.state)
			m.write("out/show", "_this_host { address ipv4 240.0.0.1:24301; }\n_remote_host { address ipv4 240.0.0.2:24302; }\n")
			expectError(t, tt.call(m.device(), t.Context()), tt.wantError)
			got, want := strings.Join(m.changes(), "\n"), strings.Join(tt.want, "\n")
			if !regexp.MustCompile("^" + want + "$").MatchString(got) {
				t.Errorf("the commands are\n%s\nwant\n%s", got, want)
			}
		})
	}
}

// The kernel drops a connection by itself if the peer has another secret, and may do so between two commands.
func TestDisconnectAcceptsAConnectionThatHasJustEnded(t *testing.T) {
	m := newFakeMachine(t)
	m.write("out/events2", events("Primary", "no", "Connected", "UpToDate", "Established", "UpToDate"))
	expectError(t, m.device().Disconnect(t.Context()), "shows no connection")
	m.write("then/show", events("Primary", "no", "StandAlone", "UpToDate", "Off", "DUnknown"))
	expectError(t, m.device().Disconnect(t.Context()), "")
}

func TestNoCommandRunsWithAnotherHelper(t *testing.T) {
	m := newFakeMachine(t)
	watch := func() error { return m.device().Watch(t.Context(), func() {}) }
	m.write(helperParameter, "/sbin/drbdadm\n")
	expectError(t, m.device().Promote(t.Context()), "DRBD runs the helper /sbin/drbdadm")
	expectError(t, watch(), "DRBD runs the helper /sbin/drbdadm")
	m.remove(helperParameter)
	expectError(t, m.device().Promote(t.Context()), "load the module with")
	expectError(t, watch(), "load the module with")
	if log := m.read("log"); log != "" {
		t.Errorf("these commands have run:\n%s", log)
	}
}

func TestErrorOmitsTheSecret(t *testing.T) {
	m := newFakeMachine(t)
	m.write("error/connect", "the address is in use\n")
	const want = "drbdsetup connect for v1: exit status 1: the address is in use"
	if err := connect(testSecret, false)(m.device(), t.Context()); err == nil || err.Error() != want {
		t.Errorf("the error is %v, want %q", err, want)
	}
}

func TestConnectChecksTheTimeout(t *testing.T) {
	k := newFakeMachine(t).device()
	for _, timeout := range []time.Duration{999 * time.Millisecond, 31 * time.Second} {
		k.Timeout = timeout
		expectError(t, connect(testSecret, false)(k, t.Context()), "must be from 1s to 30s")
	}
}

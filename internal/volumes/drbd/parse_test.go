package drbd

import (
	"fmt"
	"net/netip"
	"strings"
	"testing"
)

// e2e/replicas tests the commands against the kernel. These tests have the states that pass too quickly there.

func events(role, suspended, connection, disk, replication, peerDisk string) string {
	return fmt.Sprintf(`exists resource name:v1 role:%s suspended:%s write-ordering:flush
exists connection name:v1 conn-name:peer connection:%s role:Secondary
exists device name:v1 volume:0 minor:1 disk:%s
exists peer-device name:v1 conn-name:peer volume:0 replication:%s peer-disk:%s resync-suspended:no
exists resource name:v10 role:Secondary suspended:user
exists -
`, role, suspended, connection, disk, replication, peerDisk)
}

func TestParseState(t *testing.T) {
	for _, tt := range []struct {
		name   string
		events string
		want   State
	}{
		{"no resource", "exists -\n", State{}},
		{"no device yet", "exists resource name:v1 role:Secondary suspended:no\nexists -\n", State{Disk: Diskless}},
		{
			"in sync", events("Primary", "no", "Connected", "UpToDate", "Established", "UpToDate"),
			State{Promoted: true, Link: Connected, Disk: UpToDate, PeerDisk: UpToDate},
		},
		{
			"exchanging bitmaps", events("Secondary", "no", "Connected", "Outdated", "WFBitMapT", "UpToDate"),
			State{Link: Resyncing, Disk: Outdated, PeerDisk: UpToDate},
		},
		{
			"in the handshake", events("Primary", "fencing", "Connected", "UpToDate", "Off", "Outdated"),
			State{Promoted: true, Suspended: true, Link: Connecting, Disk: UpToDate},
		},
		{
			"losing link and disk", events("Primary", "no-data,fencing", "NetworkFailure", "Failed", "Off", "DUnknown"),
			State{Promoted: true, Suspended: true, Link: Connecting, Disk: Diskless},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if got, err := parseState(tt.events, "v1"); err != nil || got != tt.want {
				t.Errorf("got %+v and %v, want %+v", got, err, tt.want)
			}
		})
	}
}

func TestParseStateRefusesTheUnknown(t *testing.T) {
	for _, text := range []string{
		"",
		strings.TrimSuffix(events("Primary", "no", "Connected", "UpToDate", "Established", "UpToDate"), "exists -\n"),
		events("Unknown", "no", "Connected", "UpToDate", "Established", "UpToDate"),
		events("Primary", "", "Connected", "UpToDate", "Established", "UpToDate"),
		events("Primary", "no", "Other", "UpToDate", "Established", "UpToDate"),
		events("Primary", "no", "Connected", "Unknown", "Established", "UpToDate"),
		events("Primary", "no", "Connected", "UpToDate", "Ahead", "UpToDate"),
		events("Primary", "no", "Connected", "UpToDate", "Established", "Other"),
	} {
		if got, err := parseState(text, "v1"); err == nil {
			t.Errorf("got %+v, want an error for:\n%s", got, text)
		}
	}
}

func TestParseAddresses(t *testing.T) {
	const config = `resource v1 {
    net {
        shared-secret   	"s";
    }
    _remote_host {
        address			ipv6 [fd00::2]:7801;
    }
    _this_host {
        address			ipv4 10.2.0.1:7801;
        volume 0 {
            device			minor 1;
        }
    }
}`
	local, remote, err := parseAddresses(config)
	if err != nil || local != netip.MustParseAddrPort("10.2.0.1:7801") || address(remote) != "ipv6:[fd00::2]:7801" {
		t.Errorf("got %v, %v and %v", local, remote, err)
	}
	if _, _, err := parseAddresses("resource v1 {\n    _this_host {\n    }\n}"); err == nil {
		t.Error("a resource without a connection has addresses")
	}
}

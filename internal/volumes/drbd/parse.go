package drbd

import (
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"strconv"
	"strings"
)

// parseState reads the output of `drbdsetup events2 --now`. It refuses what it does not know.
func parseState(events, name string) (State, error) {
	fields := map[string]string{} // "device disk" → "UpToDate"
	complete := false
	for line := range strings.Lines(events) {
		words := strings.Fields(line)
		complete = len(words) == 2 && words[1] == "-"
		if len(words) < 3 || words[2] != "name:"+name {
			continue
		}
		for _, word := range words[2:] {
			key, value, _ := strings.Cut(word, ":")
			fields[words[1]+" "+key] = value
		}
	}
	if !complete {
		return State{}, errors.New("the output of drbdsetup is incomplete")
	}
	if len(fields) == 0 {
		return State{}, nil
	}
	role := fields["resource role"]
	suspended := fields["resource suspended"]
	knownRole := role == "Primary" || role == "Secondary"
	if !knownRole || suspended == "" {
		return State{}, fmt.Errorf("unknown role %q or suspension %q", role, suspended)
	}
	s := State{Promoted: role == "Primary", Suspended: suspended != "no"}
	var diskErr, linkErr, peerErr error
	s.Disk, diskErr = parseDisk(fields["device disk"])
	s.Link, linkErr = parseLink(fields["connection connection"], fields["peer-device replication"])
	if peer := fields["peer-device peer-disk"]; s.Link >= Resyncing && peer != "DUnknown" {
		s.PeerDisk, peerErr = parseDisk(peer)
	}
	if err := errors.Join(diskErr, linkErr, peerErr); err != nil {
		return State{}, err
	}
	return s, nil
}

func parseDisk(text string) (Disk, error) {
	switch text {
	case "", "Failed", "Detaching", "Attaching", "Negotiating": // without a name, the resource has no device yet
		return Diskless, nil
	}
	for d := Diskless; d <= UpToDate; d++ {
		if text == d.String() {
			return d, nil
		}
	}
	return Unknown, fmt.Errorf("unknown disk state %q", text)
}

func parseLink(connection, replication string) (Link, error) {
	switch connection {
	case "", "StandAlone":
		return StandAlone, nil
	case "Disconnecting", "Unconnected", "Timeout", "BrokenPipe", "NetworkFailure", "ProtocolError", "TearDown", "Connecting",
		"WFConnection":
		return Connecting, nil
	case "Connected", "WFReportParams":
	default:
		return StandAlone, fmt.Errorf("unknown connection state %q", connection)
	}
	switch replication {
	case "", "Off":
		return Connecting, nil
	case "Established", "Connected", "VerifyS", "VerifyT":
		return Connected, nil
	case "StartingSyncS", "StartingSyncT", "WFBitMapS", "WFBitMapT", "WFSyncUUID", "SyncSource", "SyncTarget", "PausedSyncS", "PausedSyncT":
		return Resyncing, nil
	}
	return StandAlone, fmt.Errorf("unknown replication state %q", replication)
}

var hostAddress = regexp.MustCompile(`(?s)_(this|remote)_host \{.*?\baddress\s+ipv[46] (\S+);`)

// parseAddresses reads the output of `drbdsetup show`, which includes the secret, and so must not appear in an error.
func parseAddresses(config string) (local, remote netip.AddrPort, err error) {
	for _, match := range hostAddress.FindAllStringSubmatch(config, -1) {
		a, err := netip.ParseAddrPort(match[2])
		if err != nil {
			return local, remote, err
		}
		if match[1] == "this" {
			local = a
		} else {
			remote = a
		}
	}
	if !local.IsValid() || !remote.IsValid() {
		return local, remote, errors.New("drbdsetup shows no connection")
	}
	return local, remote, nil
}

// resourceOf returns the name of the resource in a line of `drbdsetup events2`, or "".
func resourceOf(line string) string {
	for word := range strings.FieldsSeq(line) {
		if name, ok := strings.CutPrefix(word, "name:"); ok {
			return name
		}
	}
	return ""
}

// minorOf returns the minor of a resource that Module has named, or AllMinors.
func minorOf(name string) int {
	number, ours := strings.CutPrefix(name, namePrefix)
	minor, err := strconv.ParseUint(number, 10, 16)
	if !ours || err != nil {
		return AllMinors
	}
	return int(minor)
}

// foreignResource returns the name of a resource that Module has not named, or "".
func foreignResource(events string) string {
	for line := range strings.Lines(events) {
		if name := resourceOf(line); name != "" && minorOf(name) == AllMinors {
			return name
		}
	}
	return ""
}

// deviceStatus matches a device in /proc/drbd: its minor, role, disk and suspension, and the progress of its resync.
var deviceStatus = regexp.MustCompile(`(?m)^ *(\d+): cs:\S+ ro:(\w+)/\w+ ds:(\w+)/\w+ . ([rs]).*\n.*(?:\n.*sync'ed: *(\d+))?`)

// parseStatus reads /proc/drbd.
func parseStatus(text string, minor int) Status {
	for _, match := range deviceStatus.FindAllStringSubmatch(text, -1) {
		if match[1] != strconv.Itoa(minor) {
			continue
		}
		percent, _ := strconv.Atoi(match[5]) // 0 without a resync
		return Status{
			Promoted:  match[2] == "Primary",
			UpToDate:  match[3] == UpToDate.String(),
			Suspended: match[4] == "s",
			Percent:   percent,
		}
	}
	return Status{}
}

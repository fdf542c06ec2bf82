package messages

import (
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

// MissingDisk is the error about a path whose disk is not mounted.
type MissingDisk struct {
	MountPoint string
	// ByUnit means that a mount unit has the mount point, and /etc/fstab does not.
	ByUnit bool
}

const missingDiskMark = "the disk at "

// Error implements error.
func (d MissingDisk) Error() string { return d.text() }

func (d MissingDisk) text() string {
	return missingDiskMark + strconv.Quote(d.MountPoint) + " is not mounted: mount it or, to go on without it, " + d.Removal()
}

// Removal says how to make the machine forget the disk.
func (d MissingDisk) Removal() string {
	if d.ByUnit {
		return "remove its mount unit and run `systemctl daemon-reload`"
	}
	return "remove it from /etc/fstab and run `systemctl daemon-reload`"
}

// ParseMissingDisk reports whether a message begins with a [MissingDisk], and returns that error.
func ParseMissingDisk(message string) (MissingDisk, bool) {
	quoted, _ := strconv.QuotedPrefix(strings.TrimPrefix(message, missingDiskMark)) // after an error, nothing matches below
	point, _ := strconv.Unquote(quoted)
	for _, d := range []MissingDisk{{MountPoint: point}, {MountPoint: point, ByUnit: true}} {
		if strings.HasPrefix(message, d.text()) {
			return d, true
		}
	}
	return MissingDisk{}, false
}

// MissingData begins the error about a volume that has had data, but whose node does not find them.
const MissingData = "the volume's data are missing on this node"

var missingData = lazyregexp.New(`^MountVolume\.MountDevice failed for volume "([-\w]+)": ` + MissingData)

// ParseMissingData reports whether a pod's message begins with a [MissingData] error, and returns the pod's name for the volume.
func ParseMissingData(message string) (volume string, missing bool) {
	match := missingData().FindStringSubmatch(message)
	if match == nil {
		return "", false
	}
	return match[1], true
}

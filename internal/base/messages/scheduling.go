package messages

import (
	"fmt"
	"strings"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

const preemptionMark = " preemption:"

// The reasons for which a node refuses a pod because of its ResourceClaims.
const (
	// NoDevices means that the node has no devices that satisfy all requests.
	NoDevices = "cannot allocate all claims"
	// DeviceSearchTimedOut means that the scheduler has given up the search for such devices.
	DeviceSearchTimedOut = "timed out trying to allocate devices"
	// ClaimElsewhere means that the node cannot access the devices that a claim already has.
	ClaimElsewhere = "resourceclaim not available on the node"
	// InvalidPools means that the node's ResourceSlices contradict each other.
	InvalidPools = "invalid resource pools were encountered"
)

// DevicesPlugin is the name by which Kubernetes' messages refer to the allocation of devices.
const DevicesPlugin = "DynamicResources"

const deviceErrorMark = `running "` + DevicesPlugin + `" filter plugin: `

// DeviceError is the message of the condition PodScheduled if an error in a ResourceClaim or a DeviceClass excludes all nodes.
func DeviceError(cause error) string {
	return deviceErrorMark + cause.Error()
}

// NoNodeAvailable begins the message of the condition PodScheduled. total is the number of nodes.
func NoNodeAvailable(total int, reasons string) string {
	return fmt.Sprintf("0/%d nodes are available: %s.", total, reasons)
}

// Insufficient is the reason for which a node with too little of a resource refuses a pod.
func Insufficient(resource string) string {
	return "Insufficient " + resource
}

// Preemption follows [NoNodeAvailable], and says why evicting other pods does not help.
func Preemption(why string) string {
	return preemptionMark + " " + why
}

// Unschedulable is the content of the message of the condition PodScheduled.
type Unschedulable struct {
	// Summary is the message without the part about preemption, and without the final period.
	Summary string
	// Insufficient is the first resource of which some node has too little, if any.
	Insufficient string
	// NoDevices means that some node has refused the pod with the reason [NoDevices].
	NoDevices bool
	// DeviceFault means that the search for devices has ended with an error or a timeout.
	DeviceFault bool
	// ClaimElsewhere means that some node has refused the pod with the reason [ClaimElsewhere].
	ClaimElsewhere bool
}

var (
	// counted matches the list of reasons with their numbers of nodes, up to the first quote. A message without such a
	// list is about a claim, and has the name that the pod's author has written.
	counted      = lazyregexp.New(`^0/\d+ nodes are available: (\d+ [^"]*)`)
	insufficient = lazyregexp.New(`^Insufficient ([-\w./]*\w)$`)
)

// ParseUnschedulable reads the message of the condition PodScheduled.
func ParseUnschedulable(message string) Unschedulable {
	summary, _, _ := strings.Cut(message, preemptionMark)
	u := Unschedulable{Summary: strings.TrimSuffix(summary, "."), DeviceFault: strings.HasPrefix(summary, deviceErrorMark)}
	list := counted().FindStringSubmatch(u.Summary)
	if list == nil {
		return u
	}
	for entry := range strings.SplitSeq(list[1], ", ") {
		_, reason, _ := strings.Cut(entry, " ")
		switch reason {
		case NoDevices:
			u.NoDevices = true
		case DeviceSearchTimedOut, InvalidPools:
			u.DeviceFault = true
		case ClaimElsewhere:
			u.ClaimElsewhere = true
		}
		if match := insufficient().FindStringSubmatch(reason); match != nil && u.Insufficient == "" {
			u.Insufficient = match[1]
		}
	}
	return u
}

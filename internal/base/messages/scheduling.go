package messages

import (
	"fmt"
	"regexp"
	"strings"
)

const preemptionMark = " preemption:"

// NoDevices is the reason for which a node refuses a pod whose ResourceClaims cannot all be allocated there.
const NoDevices = "cannot allocate all claims"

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
}

var insufficient = regexp.MustCompile(`Insufficient ([-\w./]*\w)`)

// ParseUnschedulable reads the message of the condition PodScheduled.
func ParseUnschedulable(message string) Unschedulable {
	summary, _, _ := strings.Cut(message, preemptionMark)
	u := Unschedulable{
		Summary:   strings.TrimSuffix(summary, "."),
		NoDevices: strings.Contains(summary, NoDevices),
	}
	if match := insufficient.FindStringSubmatch(summary); match != nil {
		u.Insufficient = match[1]
	}
	return u
}

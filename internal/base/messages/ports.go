package messages

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

// PortsHeldCondition is the condition that records the ports of the nodes that belong to a Service, so that
// they outlast a time without addresses. It is in the status, which the Service's author cannot write.
const PortsHeldCondition = "wherry.dev/PortsHeld"

// NoAddressCondition is the condition of a Service of the type LoadBalancer that says why it gets no address.
const NoAddressCondition = "wherry.dev/NoAddress"

// HeldPort is a port on the nodes' addresses of one IP family.
type HeldPort struct {
	Number   int32
	Protocol string
	Family   string
}

// String returns the port as it is written in a message.
func (p HeldPort) String() string {
	return fmt.Sprintf("%d/%s (%s)", p.Number, p.Protocol, p.Family)
}

// PortsHeld returns the message of [PortsHeldCondition], such as "80/TCP (IPv4), 443/TCP (IPv4)".
func PortsHeld(ports []HeldPort) string {
	var entries []string
	for _, p := range ports {
		entries = append(entries, p.String())
	}
	return strings.Join(entries, ", ")
}

var heldPort = lazyregexp.New(`(\d+)/(\w*) \((\w+)\)`)

// ParsePortsHeld returns the set of ports in the message of [PortsHeldCondition].
func ParsePortsHeld(message string) map[HeldPort]bool {
	ports := map[HeldPort]bool{}
	for _, match := range heldPort().FindAllStringSubmatch(message, -1) {
		if number, err := strconv.ParseUint(match[1], 10, 16); err == nil {
			ports[HeldPort{Number: int32(number), Protocol: match[2], Family: match[3]}] = true
		}
	}
	return ports
}

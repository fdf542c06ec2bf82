package assignment

// PortsInUse is the annotation in which a node lists the ports of its addresses that its host's programs and
// the host ports of its pods use, such as 22/TCP,53/UDP. Load balancers leave them alone.
const PortsInUse = "wherry.dev/ports-in-use"

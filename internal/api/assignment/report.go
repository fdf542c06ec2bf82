package assignment

// PortsInUse is the Node annotation that lists the ports used by host programs and by pods' host ports, such
// as 22/TCP,53/UDP. Load balancers do not use these ports.
const PortsInUse = "wherry.dev/ports-in-use"

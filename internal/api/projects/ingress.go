package projects

const (
	// AuthPortsAnnotation lists the ports that other Compose projects may name in auth-url, and the networks whose projects may name any.
	AuthPortsAnnotation = "compose.wherry.dev/auth-ports"
	// IngressPolicyLabel marks the NetworkPolicies by which the cluster admits the ingress to the routed ports of Compose services.
	IngressPolicyLabel = "compose.wherry.dev/ingress-policy"
	// IngressPolicySuffix follows the name of the routed Service in the name of such a policy.
	IngressPolicySuffix = ".wherry-ingress"
)

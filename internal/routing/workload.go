package routing

// The objects with which ingressd runs.
const (
	// Namespace has ingressd's DaemonSet, Services and Secrets.
	Namespace = "wherry-ingress"
	// Name is the name of the program, and of its DaemonSet, ServiceAccount and Service. Its pods have the label
	// app.kubernetes.io/name with this value.
	Name = "ingressd"
	// Image is the image that noded makes from the program beside it. The program is /ingressd.
	Image = "localhost/wherry/ingressd:node"

	// KeySecret has 32 random bytes under "key", with which ingressd seals its files. The pod mounts it at KeyDir.
	KeySecret = "ingressd-key"
	KeyDir    = "/run/ingressd"
	// StateDir is an emptyDir with the last Config and the certificates, for a boot without the control plane.
	StateDir = "/var/lib/ingressd"

	// CASecret has the ingress CA, under tls.crt and tls.key. ingressd creates it when a host first needs it.
	CASecret = "ingress-ca"
	// DNSProviderSecret is created by the administrator, for ACME's DNS-01.
	DNSProviderSecret = "dns-provider"
	// CertificateLabel, with the value "true", marks the Secrets whose key "value" has a managed certificate in PEM.
	CertificateLabel = "wherry.dev/certificate"
)

// The names by which objects of the Gateway API, and the Services of Gateways, belong to Wherry.
const (
	// GatewayClass is the name of the GatewayClass that the cluster creates.
	GatewayClass = "wherry"
	// GatewayController marks a GatewayClass of any name as Wherry's.
	GatewayController = "wherry.dev/gateway"
	// GatewayAnnotation marks the Services that the cluster creates for a Gateway. Its value is the Gateway's NAMESPACE/NAME.
	GatewayAnnotation = "wherry.dev/gateway"
)

// The ports of ingressd's pods.
const (
	HTTPPort  = 8080
	HTTPSPort = 8443
	DNSPort   = 5353
	// StatusPort serves /livez, /readyz, /metrics and AppliedPath over plain HTTP.
	StatusPort = 10254
)

const (
	// FeedPath is the path of the API server at which ingressd gets one Update per line. The first is full.
	FeedPath = "/wherry/v1/routing"
	// FeedKeepAlive is the number of seconds without an Update after which the feed has an empty line.
	FeedKeepAlive = 10
	// AppliedPath takes the query revision=N. It answers 200 as soon as new requests are routed by an Update with at
	// least that revision.
	AppliedPath = "/applied"
)

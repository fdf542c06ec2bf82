package translate

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/cli/compose/traefik"
)

// Options has all that a translation needs beside the project: the node, the cluster's state, and the flags of `up`.
// The zero value is valid: no node, no images, no earlier `up`.
type Options struct {
	// Namespace defaults to Namespace(project's name).
	Namespace string
	// Node is the node of all pods. Its architecture is checked against `platform`.
	Node, Architecture string
	// Local means that the project's directory is on that node.
	Local bool
	// Replicated lets the project survive its node (--replicated): claims are replicated, load balancers publish the ports, and
	// the pods only prefer Node. AddressPool means that each load balancer gets an address of its own.
	Replicated, AddressPool bool
	// ClusterDomain defaults to cluster.local.
	ClusterDomain string
	// PullSecret names a Secret with registry credentials for all pods.
	PullSecret string

	// Images has the configurations of the images, by the names in Service.Images. A missing one gives warnings, never a
	// refusal, so the caller can list the refusals before it pulls.
	Images map[string]Image
	// Draft means that the objects are only printed. A missing file of a secret or config is then a warning.
	Draft bool

	// Claims has the claims that exist in the namespace. Each keeps its name and its source, whatever else the file gains.
	Claims []corev1.PersistentVolumeClaim
	// SecretNames has the names of the Secrets that exist in the namespace, by their projects.ContentLabel. Each keeps its name.
	SecretNames map[string]string
	// Salt is a random text for the names of new Secrets. Without it, a name is a hash of the contents, against which everyone who can read
	// the pods can test guesses.
	Salt string
	// Choices has Result.Choices of the last `up`.
	Choices map[string]Choice
	// Offers has the contents of the other projects' OfferSecret.
	Offers []traefik.Offer

	// Skip lists the services to leave out (--skip).
	Skip []string
	// WithoutDockerSocket drops the mounts of Docker's socket (--without-docker-socket).
	WithoutDockerSocket bool
	// Copy lists absolute paths. The bind mounts at or below them move into the cluster (--copy).
	Copy []string
	// BackedUp lists directories of the node. The pods that write to them name them for backups.
	BackedUp []string
	// Sizes has the sizes of new claims, by the name of the claim or of the file's volume (--size).
	Sizes map[string]resource.Quantity
}

// Image is the configuration of an image.
type Image struct {
	// ID and Digest go into the pod template: see projects.Pin.
	ID, Digest string
	Imported   bool
	User       string
	Cmd        []string
	// Shell runs a health check of the type CMD-SHELL. It defaults to /bin/sh -c.
	Shell   []string
	Volumes []string
	// Ports has the exposed ports, such as "80/tcp".
	Ports  []string
	Health Health
	// Users and Groups have the entries of /etc/passwd and /etc/group, by name.
	Users  map[string]User
	Groups map[string]int64
}

// User is an entry of /etc/passwd.
type User struct{ UID, GID int64 }

// Health is a health check. Test begins with CMD, CMD-SHELL or NONE. Zero values stand for Docker's defaults.
type Health struct {
	Test                           []string
	Interval, Timeout, StartPeriod time.Duration
	Retries                        int
}

// Place says where the data of a bind mount are.
type Place string

// The places.
const (
	// OnNode is a hostPath volume.
	OnNode Place = "node"
	// InSecret is a read-only copy, which each `up` sends.
	InSecret Place = "secret"
	// InClaim is a claim that was filled once from a directory.
	InClaim Place = "claim"
	// FileInClaim is a claim that was filled once with a single file.
	FileInClaim Place = "file-claim"
)

// Choice records the place of a bind mount's data. The caller stores it as JSON, and need not look inside.
type Choice struct {
	Place Place `json:"place"`
	// Path is the path on the node, or the source from which the claim was filled: this mount's, or a parent of it.
	Path string `json:"path,omitempty"`
}

// Package images manages the container images of a node. It gets them from registries, from other
// nodes or from imports, verifies all content against its digest, unpacks each layer once into its own
// directory, which serves as a lower directory of overlayfs, and removes unused images. It keeps a layer
// only unpacked, with a recipe from which it reproduces the layer's tar for exports and for other nodes.
//
// Layers and documents are published by renaming files and directories that are verified and on disk, and
// the index comes last. A crash or power failure at any moment therefore leaves the old or the new state
// and, at most, unreferenced blobs and layers. A later pull reuses these, or [Store.Collect] removes them.
package images

import (
	"cmp"
	"errors"
	"runtime"
	"slices"
	"strings"
	"time"
)

// ErrInvalidName is wrapped by the error of a reference that cannot be the name
// of any image: what Kubernetes calls InvalidImageName. Other failures of a
// pull carry a kind of apierr: ErrNotFound and ErrUnauthorized when the
// registry says so, ErrUnavailable when it cannot be reached.
var ErrInvalidName = errors.New("invalid image name")

// Config configures a Store. Every field except Dir has a useful zero value.
type Config struct {
	Dir        string              // created if missing; one Store at a time
	BootID     string              // identifies the machine's current boot
	Registries map[string]Registry // by host[:port]; unlisted registries use verified HTTPS
	Logins     []Auth              // of the node, for all its pods
	Builtin    map[string]Builtin  // by complete name with tag; no import or registry can provide these names
	OS         string              // wanted platform; default linux
	Arch       string              // default runtime.GOARCH
	Parallel   int                 // layers unpacked at once, and fetched at once for each image; default 4
	MaxIndex   int                 // bytes of the index, which is always in memory, that pulls may fill; default 16 MiB
	Stall      time.Duration       // a transfer that receives next to nothing for this long is broken off; default 1 minute
}

func (c *Config) setDefaults() {
	c.OS = cmp.Or(c.OS, "linux")
	c.Arch = cmp.Or(c.Arch, runtime.GOARCH)
	c.MaxIndex = cmp.Or(c.MaxIndex, 16<<20)
	if c.Parallel <= 0 {
		c.Parallel = 4
	}
	if c.Stall <= 0 {
		c.Stall = time.Minute
	}
}

// platform returns the platform of the store's images.
func (c *Config) platform() platform { return platform{OS: c.OS, Architecture: c.Arch} }

// Registry configures the access to one registry.
type Registry struct {
	Mirrors    []string // URLs, tried in order before the registry; a path precedes the repository
	PlainHTTP  bool     // fall back to HTTP if HTTPS does not answer
	SkipVerify bool     // accept any server certificate
	CA         []byte   // PEM; trusted in addition to the system's
}

// Auth contains the credentials for a registry. The zero value means anonymous access.
type Auth struct {
	For           string // the key in a Docker configuration, such as a host; empty: the registry in the image's name
	Secret        string // UID of the Secret that holds the login, if any
	Username      string
	Password      string
	IdentityToken string // OAuth2 refresh token
	RegistryToken string // bearer token, sent unchanged

	shared bool // all pods of the cluster have this login
}

func (a Auth) anonymous() bool { return a.Username+a.Password+a.IdentityToken+a.RegistryToken == "" }

// Image is an image that is completely present on this node. It is shared: do not modify its
// slices.
type Image struct {
	ID          string   // digest of the config, sha256:…
	RepoTags    []string // docker.io/library/busybox:latest
	FormerTags  []string // tags that have moved to other images
	RepoDigests []string // docker.io/library/busybox@sha256:…
	Size        int64    // size of the transferred blobs, in bytes
	Layers      []string // lower directories for overlayfs, topmost first
	Config      ContainerConfig
	Created     time.Time // build time, according to the image
	Imported    bool      // by an administrator; such an image is never collected
}

// ContainerConfig contains the image's defaults for containers, which a pod can override.
type ContainerConfig struct {
	Entrypoint   []string `json:"entrypoint,omitempty"`
	Cmd          []string `json:"cmd,omitempty"`
	Env          []string `json:"env,omitempty"` // NAME=value
	WorkingDir   string   `json:"workingDir,omitempty"`
	User         string   `json:"user,omitempty"` // user[:group], names or numbers
	StopSignal   string   `json:"stopSignal,omitempty"`
	Volumes      []string `json:"volumes,omitempty"`      // sorted
	ExposedPorts []string `json:"exposedPorts,omitempty"` // 80/tcp, sorted
}

// PinnedName returns a name that always refers to this image: its digest in the repository of ref if known, else its ID.
// Kubernetes shows that name as a container's imageID. Other repositories do not count, because any pod can pull the same
// image from a registry of its own.
func (i Image) PinnedName(ref string) string {
	for _, name := range i.RepoDigests {
		if sameRepository(name, ref) {
			return name
		}
	}
	return i.ID
}

func sameRepository(a, b string) bool {
	a, _, _ = strings.Cut(a, "@")
	b, _, _ = strings.Cut(b, "@")
	first, errFirst := ParseReference(a)
	second, errSecond := ParseReference(b)
	return errFirst == nil && errSecond == nil && first.Name() == second.Name()
}

// Called reports whether ref, a name or an ID, refers to the image.
func (i Image) Called(ref string) bool {
	if ref == i.ID {
		return true
	}
	name, err := ParseReference(ref)
	return err == nil && (&record{Tags: i.RepoTags, Digests: i.RepoDigests}).called(name)
}

// HasHad reports whether the image has a name with a tag, or has lost it to another image.
func (i Image) HasHad(ref string) bool {
	name, err := ParseReference(ref)
	return err == nil && slices.Contains(slices.Concat(i.RepoTags, i.FormerTags), name.tagged())
}

// Pods can pull one image under any number of names, but the size of a Node and of a response is limited.
const (
	maxStatusNames = 5 // as in the kubelet
	maxListedNames = 32
)

// ListedNames returns at most maxListedNames tags and as many digests. It prefers ref, which may be empty, and then the other
// names in the repository of ref.
func (i Image) ListedNames(ref string) (tags, digests []string) {
	wanted, _ := ParseReference(ref) // the zero Reference matches no name
	return limitNames(i.RepoTags, wanted), limitNames(i.RepoDigests, wanted)
}

func limitNames(names []string, wanted Reference) []string {
	// Imports and the index on disk have not passed ParseReference.
	names = slices.DeleteFunc(slices.Clone(names), func(name string) bool { return len(name) > maxNameLength })
	if len(names) <= maxListedNames {
		return names
	}
	var exact, related, others []string
	for _, name := range names {
		switch {
		case name == wanted.exact():
			exact = append(exact, name)
		case strings.HasPrefix(name, wanted.Name()+"@"), strings.HasPrefix(name, wanted.Name()+":"):
			related = append(related, name)
		default:
			others = append(others, name)
		}
	}
	return slices.Concat(exact, related, others)[:maxListedNames]
}

// Names returns the names that a Node's status lists, digests first. If there are too many, it prefers one digest and then tags.
func (i Image) Names() []string {
	tags, digests := i.ListedNames("")
	roomForDigests := max(maxStatusNames-len(tags), 1)
	digests = digests[:min(len(digests), roomForDigests)]
	tags = tags[:min(len(tags), maxStatusNames-len(digests))]
	return slices.Concat(digests, tags)
}

// Collection configures one round of garbage collection.
type Collection struct {
	// InUse reports whether an image must be kept.
	InUse func(Image) bool
	// Enough reports whether enough space is free. If it is nil, only MaxAge makes images go.
	Enough func() bool
	// MaxAge is the time after which an unused image goes although there is enough space; 0 means never.
	MaxAge time.Duration
	// MinAge protects images that were pulled or looked up more recently, since a container may be about
	// to start from them.
	MinAge time.Duration
}

// Collected is the result of a round of garbage collection.
type Collected struct {
	Images []string // IDs
	Bytes  int64    // of blobs and layers
}

// Usage is the disk usage of the store and its file system.
type Usage struct {
	Images                int64 // bytes of all blobs and layers kept
	Free, Total           uint64
	FreeInodes, AllInodes uint64
}

// Offered describes an image to the control plane, which decides who may fetch it.
type Offered struct {
	ID     string
	Logins []string // hashes of the logins that give access; none if the image needs no login
}

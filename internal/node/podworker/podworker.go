// Package podworker manages the life of one pod on a node. A worker compares the desired with the
// actual state, takes the next step, and reports the status. Both the next step and the status are
// pure functions of the two states; a status never goes back to an earlier phase.
//
// The Worker only chooses the step. Each kind of step belongs to a part, such as puller or stopper, which has
// its own state and dependencies and gets the podRecord as an argument.
//
// A worker may die with noded at any point. The next worker finds the sandbox and the containers in
// the runtime's list. It reads the rest (restart counts, and the results of runs whose sandbox is
// gone) from the status file in the pod's directory.
package podworker

import (
	"context"
	"iter"
	"log/slog"
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/keyed"
	"github.com/wherry-project/wherry/internal/network"
	"github.com/wherry-project/wherry/internal/node/endedlogs"
	"github.com/wherry-project/wherry/internal/node/instances"
	"github.com/wherry-project/wherry/internal/node/stats"
	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/images"
)

// Network attaches pods to the pod network.
type Network interface {
	Attach(ctx context.Context, cfg network.PodConfig) (network.Pod, error)
	Detach(ctx context.Context, id string) error
}

// Images finds and pulls images.
type Images interface {
	Lookup(ref string) (images.Image, bool)
	// Imported finds an image that an administrator imported.
	Imported(ref string) (images.Image, bool)
	Pull(ctx context.Context, ref string, auth ...images.Auth) (images.Image, error)
	// Awaits reports whether an image is imported in the cluster but not here yet, and FetchImport gets it.
	Awaits(ref string) bool
	FetchImport(ctx context.Context, ref string, thorough bool) (images.Image, error)
	Progress(ref string) (done, total int64)
	// Permits reports whether a pod with the logins may use an image without asking its registry.
	Permits(img images.Image, auth ...images.Auth) bool
	// Remember records the image that the pods of a template run, and Remembered returns it.
	Remember(template images.Template, img images.Image) error
	Remembered(template images.Template) (images.Image, bool)
}

// Cgroups measures what limits must take into account.
type Cgroups interface {
	Cgroup(path string) (stats.Usage, error)
	// HugePages returns the bytes of the machine's huge pages, by page size.
	HugePages() map[int64]int64
}

// TokenSource returns a token of the pod's service account, cached until it is due for renewal.
type TokenSource func(
	ctx context.Context, pod *corev1.Pod, want *corev1.ServiceAccountTokenProjection,
) (string, error)

// Node holds what all workers of a node share.
type Node struct {
	Name string
	// Addresses are the node's own; the first is its InternalIP.
	Addresses []netip.Addr
	// Dir has a directory for each pod (files, termination messages, the last status); LogDir has
	// the pods' logs.
	Dir, LogDir string
	// JournalLogs copies the containers' logs to systemd's journal.
	JournalLogs bool
	// EndedLogs takes the logs of deleted pods. If it is nil, the logs are removed.
	EndedLogs *endedlogs.Store
	// Instances has what the pods of Compose services inherit. It may be nil.
	Instances *instances.Store
	// Withheld returns the addresses that a pod of the namespace must not get. It may be nil.
	Withheld func(namespace string) []netip.Addr
	// RunDir, in memory, has the last status of pods for which Dir had no room. It may be empty.
	RunDir  string
	Runtime runtime.Runtime
	Network Network
	Images  Images
	Volumes Volumes
	Devices Devices // nil if the node has no device manager
	// ResourceClaims is nil if Devices is nil.
	ResourceClaims ResourceClaims
	// Cgroups is nil on a node that measures nothing.
	Cgroups Cgroups
	// MaxRestartDelay caps the back-off of containers; 0 means lastBackOff.
	MaxRestartDelay time.Duration
	// LeaveTimeout limits the time in which a terminating pod leaves its services; 0 means 5 seconds.
	LeaveTimeout time.Duration
	// Disks measures the pods' directories.
	Disks stats.Disks
	// AppArmor is nil if the node cannot apply AppArmor profiles.
	AppArmor AppArmor
	// NoUserNamespaces is why pods cannot have user namespaces on this node, or nil.
	NoUserNamespaces error
	// Slots limits how many containers and sandboxes start at the same time.
	Slots *Slots
	// Report sends the newest status to the API. Terminated means that only the object is left,
	// which may now be deleted.
	Report func(pod *corev1.Pod, status *corev1.PodStatus, terminated bool)
	// Pending reports whether a status of the pod is still on its way to the API. Nil means
	// never.
	Pending func(pod *corev1.Pod) bool
	// Event records an event of a pod.
	Event func(pod *corev1.Pod, eventType, reason, message string)
	// Token is nil if the node has no tokens.
	Token TokenSource
	// Certificates is nil if the node has none.
	Certificates Certificates
	// LeaveServices waits until no node sends new connections for a Service to a terminating pod, or
	// until ctx ends. Nil means that no Service has pods of this node.
	LeaveServices func(ctx context.Context, pod *corev1.Pod)
	// Cluster provides the cluster's objects and settings.
	Cluster Cluster
	// Metrics and Probes may be nil.
	Metrics *Metrics
	Probes  *ProbeMetrics
	Log     *slog.Logger

	ranges ranges
	// copying has the namespaces for which an image's files are being copied.
	copying keyed.Locks

	orphans orphanMounts
	ended   endedMemory
}

// Cluster provides what a pod's files and environment contain.
type Cluster interface {
	// ResolvConf and Hosts return the contents of the pod's files; the warnings are reported in a
	// DNSConfigForming event.
	ResolvConf(pod *corev1.Pod) (text string, warnings []string)
	Hosts(pod *corev1.Pod, addresses []netip.Addr) string
	// Domain returns the cluster domain.
	Domain() string
	// ServiceEnv returns the variables of the services that are visible to the pod.
	ServiceEnv(pod *corev1.Pod) iter.Seq[corev1.EnvVar]
	// ConfigMap and Secret return an object that the pod refers to; false if it is missing.
	ConfigMap(namespace, name string) (*corev1.ConfigMap, bool)
	Secret(namespace, name string) (*corev1.Secret, bool)
	// Claim returns a claim that the pod uses, and PersistentVolume a bound volume; false if the
	// object is missing.
	Claim(namespace, name string) (*corev1.PersistentVolumeClaim, bool)
	PersistentVolume(name string) (*corev1.PersistentVolume, bool)
	// CheckOwner returns an error if the node's data with the name of a volume are not that volume's.
	CheckOwner(v *corev1.PersistentVolume) error
	// CheckTrashShare returns an error if a volume is new, and its namespace has deleted too many volumes.
	CheckTrashShare(v *corev1.PersistentVolume) error
	// CheckReplica returns why pods may not use the node's replica of a volume now. It returns nil for other volumes.
	CheckReplica(v *corev1.PersistentVolume) error
	// Fenced returns the directories of the node that are being restored for a namespace.
	Fenced(namespace string) []string
	// IsLost reports whether a directory of the node is missing, although the backups of a namespace have its files.
	IsLost(namespace, dir string) bool
	// HoldsProject reports whether an administrator has made a namespace a Compose project's.
	HoldsProject(namespace string) bool
	// Self returns the node's own object; nil if it is not known yet.
	Self() *corev1.Node
	// ServiceReady reports whether a Service has a ready endpoint.
	ServiceReady(namespace, name string) bool
	// RuntimeHandler returns the handler of a RuntimeClass; false if it is missing.
	RuntimeHandler(class string) (string, bool)
}

// Package instances keeps what the containers of a Compose service inherit from one pod to the next: addresses, host name, images,
// writable layers and logs. Docker keeps these until a container is removed, whereas every start of a service makes a new pod.
//
// An instance is one replica of a service on this node. It belongs to the UID of the namespace and to the service's Service, and ends
// with either, or when the service moves away. One pod at a time holds it. A pod from another template inherits only the addresses.
//
//	DIR/NAMESPACE-UID_SERVICE_NUMBER/instance.json
//	DIR/NAMESPACE-UID_SERVICE_NUMBER/ID/CONTAINER/            the writable layer
//	LOG-DIR/.retained/NAMESPACE-UID_SERVICE_NUMBER/ID/CONTAINER/  the logs of earlier runs
//
// Files are discarded by giving the instance a new ID. Only Store.collect removes files.
package instances

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net/netip"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/base/wake"
)

// MaxPerNamespace limits the instances of a namespace on one node, and so its reserved addresses. The usual pod range has room for these
// beside the most pods that a node runs.
const MaxPerNamespace = 100

// retainedLogs lies in the directory of the pods' logs, so that hard links can be made.
const retainedLogs = ".retained"

// The errors of Store.Acquire.
var (
	ErrPredecessor = errors.New("the service's former container is still stopping")
	ErrLimit       = fmt.Errorf("the node keeps the files and addresses of only %d containers of a project", MaxPerNamespace)
)

// Owner identifies a Compose service.
type Owner struct{ NamespaceUID, Service string }

// Config connects a Store to its node. The Store holds no lock while it calls a function.
type Config struct {
	// Dir has the instances, and LogDir is the directory of the pods' logs.
	Dir, LogDir string
	// OwnerOf returns the service of a pod, or false if the pod inherits nothing.
	OwnerOf func(pod *corev1.Pod) (Owner, bool)
	// Owners returns all Services, or false while the node does not know them.
	Owners func() (all map[Owner]bool, known bool)
	// Moved reports whether a service runs on other nodes only.
	Moved func(namespace, service string) bool
	// Active returns the UIDs of the node's pods that have neither ended nor been deleted.
	Active func() map[string]bool
	Log    *slog.Logger
}

// Instance is what a pod has inherited.
type Instance struct {
	// Number counts the replicas from 1.
	Number int `json:"-"`
	// ID identifies the files, and is the default host name.
	ID        string       `json:"id"`
	Addresses []netip.Addr `json:"addresses,omitempty"`
	// FirstID is the host's ID of the root in the user namespace that has written the files, or 0.
	FirstID uint32 `json:"firstID,omitempty"`
	// Images has the ID of the image below the writable layers, by the name that the pod gives the image. It must not be modified.
	Images map[string]string `json:"images,omitempty"`
}

// Store holds the instances of a node. Its methods may be called concurrently, but not for the same pod. A nil Store keeps nothing.
type Store struct {
	cfg Config
	due wake.Signal
	// disk is held while records are written or garbage is chosen. It is acquired before mu, so that readers never wait for the disk.
	disk sync.Mutex

	mu      sync.Mutex
	records map[key]record
}

// New returns a store. Call Load before any other method.
func New(cfg Config) *Store { return &Store{cfg: cfg, due: wake.New(), records: map[key]record{}} }

// EraseLogs removes the logs of all instances from a directory of pods' logs.
func EraseLogs(logDir string) error { return os.RemoveAll(filepath.Join(logDir, retainedLogs)) }

// Acquire gives a pod a free instance of its service, or a new instance. It does nothing if the pod has an
// instance already, or belongs to no service.
func (s *Store) Acquire(pod *corev1.Pod) error {
	if _, held := s.Of(pod); held || s == nil {
		return nil
	}
	owner, ok := s.cfg.OwnerOf(pod)
	if !ok {
		return nil
	}
	active := s.cfg.Active()
	s.disk.Lock()
	defer s.disk.Unlock()
	all := s.snapshot()
	chosen, err := choose(all, owner, active)
	if err != nil {
		return err
	}
	template := templateOf(pod)
	for k, r := range all {
		// A replica that is no longer wanted would otherwise keep its files and its image until `down`.
		surplus := k.Owner == owner && k != chosen && r.Holder == ""
		if surplus && r.Template != template && r.unreadable == nil {
			if err := s.save(k, r.renewed(template)); err != nil {
				return err
			}
		}
	}
	r := all[chosen]
	if r.unreadable != nil { // fail closed: a new record would make the files garbage
		return fmt.Errorf("%w; restart noded to read it again, or remove the container with `wherry compose down %s`",
			r.unreadable, owner.Service)
	}
	if r.Template != template {
		r = r.renewed(template)
		s.due.Send()
	}
	r.Namespace = pod.Namespace
	r.Movable = pod.Spec.NodeSelector[corev1.LabelHostname] == ""
	r.Holder = string(pod.UID)
	return s.save(chosen, r)
}

// choose returns the instance for a new pod of a service: the free instance that has run last, or else a new instance. After a service
// was scaled down, that is not always the one with the lowest number.
func choose(all map[key]record, owner Owner, active map[string]bool) (key, error) {
	var free []key
	inNamespace := 0
	for k, r := range all {
		if k.NamespaceUID == owner.NamespaceUID {
			inNamespace++
		}
		switch {
		case k.Owner != owner:
		case r.Holder == "":
			free = append(free, k)
		case !active[r.Holder]:
			return key{}, ErrPredecessor
		}
	}
	if len(free) > 0 {
		return slices.MaxFunc(free, func(a, b key) int { return cmp.Or(all[a].released.Compare(all[b].released), b.number-a.number) }), nil
	}
	if inNamespace >= MaxPerNamespace {
		return key{}, ErrLimit
	}
	k := key{owner, 1}
	for all[k].Holder != "" {
		k.number++
	}
	return k, nil
}

// templateOf returns a hash that differs between two pods if the later pod replaces the containers.
func templateOf(pod *corev1.Pod) string {
	return shortHash(fmt.Sprintf("%q %q %q %v",
		// Only the output of `wherry compose convert` lacks the annotation.
		cmp.Or(pod.Annotations[projects.CreationAnnotation], pod.Labels[appsv1.DefaultDeploymentUniqueLabelKey]),
		pod.Annotations[projects.ImagesAnnotation],
		podstate.Images(&corev1.Pod{Spec: corev1.PodSpec{InitContainers: pod.Spec.InitContainers, Containers: pod.Spec.Containers}}),
		ptr.Deref(pod.Spec.HostUsers, true), // files are of no use with other owners
	))
}

// shortHash returns twelve hexadecimal digits, which look like the ID of a Docker container.
func shortHash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:6])
}

// Of returns the instance that a pod holds.
func (s *Store) Of(pod *corev1.Pod) (Instance, bool) {
	k, r, held := s.heldBy(pod)
	r.Number = k.number
	return r.Instance, held
}

// Hostname returns the host name of a pod with projects.ContainerAnnotation, also if it holds no instance.
func (s *Store) Hostname(pod *corev1.Pod) string {
	own, _ := s.Of(pod)
	return cmp.Or(projects.ContainerOf(pod).Hostname, own.ID, shortHash(string(pod.UID)))
}

// Dirs returns the directories for the writable layer and for the earlier logs of a container. They are empty if the pod holds no instance.
func (s *Store) Dirs(pod *corev1.Pod, container string) (layer, logs string) {
	k, r, held := s.heldBy(pod)
	if !held {
		return "", ""
	}
	return beneath.Join(s.cfg.Dir, k.name(), r.ID, container), beneath.Join(s.cfg.LogDir, retainedLogs, k.name(), r.ID, container)
}

// Attached records the addresses and the user IDs that a pod has got.
func (s *Store) Attached(pod *corev1.Pod, addresses []netip.Addr, firstID uint32) error {
	return s.update(pod, func(r *record) {
		r.Addresses = addresses
		r.FirstID = firstID
	})
}

// UseImage records the image on which a container's writable layer is mounted. ref is the image's name in the pod.
func (s *Store) UseImage(pod *corev1.Pod, ref, id string) error {
	return s.update(pod, func(r *record) {
		next := map[string]string{}
		maps.Copy(next, r.Images)
		next[ref] = id
		r.Images = next
	})
}

func (s *Store) update(pod *corev1.Pod, change func(*record)) error {
	k, before, held := s.heldBy(pod)
	r := before
	change(&r)
	if !held || reflect.DeepEqual(r, before) { // a restart needs no room on the disk
		return nil
	}
	s.disk.Lock()
	defer s.disk.Unlock()
	return s.save(k, r)
}

// Release frees the instance of a pod that has no processes left. With discard, it removes the writable layers and the logs.
//
// Release needs no room on the disk, because it writes no record. After a restart of noded, the former holder is torn down once more.
func (s *Store) Release(pod *corev1.Pod, discard bool) error {
	k, r, held := s.heldBy(pod)
	if !held {
		return nil
	}
	r.Holder = ""
	if discard {
		if err := s.removeRecord(k); err != nil {
			return err
		}
		s.set(k, r.renewed(r.Template))
		return s.collect()
	}
	if pod.Name != "" { // otherwise the pod has ended under an earlier noded
		r.released = time.Now()
		if err := os.Chtimes(s.recordPath(k), r.released, r.released); err != nil {
			s.cfg.Log.Warn("record the stop of a Compose service failed", "service", k.Service, "err", err)
		}
	}
	s.set(k, r)
	s.due.Send() // the Service may be gone already
	return nil
}

// Holders returns the UIDs of the pods that hold an instance.
func (s *Store) Holders() (uids []string) {
	for _, r := range s.snapshot() {
		if r.Holder != "" {
			uids = append(uids, r.Holder)
		}
	}
	return uids
}

// Reserved returns the addresses and the first user IDs of all instances.
func (s *Store) Reserved() (addresses []netip.Addr, firstIDs []uint32) {
	for _, r := range s.snapshot() {
		addresses = append(addresses, r.Addresses...)
		firstIDs = append(firstIDs, r.FirstID)
	}
	return addresses, firstIDs
}

// Images returns the IDs of the images below all writable layers, each with a Service that needs it.
func (s *Store) Images() map[string]api.Key {
	users := map[string]api.Key{}
	for k, r := range s.snapshot() {
		for _, id := range r.Images {
			users[id] = api.Key{Resource: "services", Namespace: r.Namespace, Name: k.Service}
		}
	}
	return users
}

// LayersDir returns the directory with all writable layers, or "" if there are no instances.
func (s *Store) LayersDir() string {
	if len(s.snapshot()) == 0 {
		return ""
	}
	return s.cfg.Dir
}

// LogFiles returns the files with the logs of earlier runs. They may be removed at any time.
func (s *Store) LogFiles() ([]string, error) {
	if s == nil {
		return nil, nil
	}
	return filepath.Glob(filepath.Join(s.cfg.LogDir, retainedLogs, "*/*/*/*"))
}

func (s *Store) heldBy(pod *corev1.Pod) (key, record, bool) {
	if s == nil {
		return key{}, record{}, false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for k, r := range s.records {
		if r.Holder == string(pod.UID) {
			return k, r, true
		}
	}
	return key{}, record{}, false
}

func (s *Store) snapshot() map[key]record {
	if s == nil {
		return nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	return maps.Clone(s.records)
}

func (s *Store) set(k key, r record) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.records[k] = r
}

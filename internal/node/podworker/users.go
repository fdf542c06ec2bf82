package podworker

import (
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"os"
	"slices"
	"strconv"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/runtime"
)

// Pods with a user namespace get their IDs from 0x70000000 to 0x7ffdffff: above the ranges of useradd and
// of systemd's containers, and below 2^31, from which on some programs see negative numbers.
const (
	lowestID = 0x70000000
	idRanges = 4094
	// usersFile, in a pod's directory, has the first ID of the pod's range.
	usersFile = "users"
)

// ranges assigns the ranges of IDs. It reads the pods' directories when the first pod asks.
type ranges struct {
	mu     sync.Mutex
	owners map[uint32]string // the pods' UIDs, by first ID
}

// acquire returns the first ID of a pod's range, the same until release. inherited, unless it is 0, is the range of the
// files that the pod inherits, and reserved has the ranges of all such files.
func (r *ranges) acquire(dir, pod string, inherited uint32, reserved []uint32) (uint32, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.loadLocked(dir); err != nil {
		return 0, err
	}
	for first, owner := range r.owners {
		if owner == pod {
			return first, nil
		}
	}
	// The search begins at a hash, so that a pod rarely gets the IDs of its predecessor, or of a pod on
	// another node.
	h := fnv.New32a()
	h.Write([]byte(pod))
	begin := h.Sum32() % idRanges
	if inherited != 0 {
		begin = (inherited - lowestID) / runtime.IDs
	}
	for i := range uint32(idRanges) {
		first := lowestID + (begin+i)%idRanges*runtime.IDs
		reservedForOther := first != inherited && slices.Contains(reserved, first)
		if r.owners[first] != "" || reservedForOther {
			continue
		}
		// If a power failure loses the file, the pod may get other IDs. Only an instance has files that outlast
		// a boot, and it records their range.
		err := atomicfile.Options{NoSync: true}.Write(beneath.Join(dir, pod, usersFile),
			fmt.Append(nil, first), 0o600)
		if err != nil {
			return 0, err
		}
		r.owners[first] = pod
		return first, nil
	}
	return 0, fmt.Errorf("all %d ranges are in use", idRanges)
}

func (r *ranges) loadLocked(dir string) error {
	if r.owners != nil {
		return nil
	}
	pods, err := os.ReadDir(dir)
	if err != nil {
		return err
	}
	owners := map[uint32]string{}
	for _, pod := range pods {
		if !pod.IsDir() {
			continue
		}
		text, err := os.ReadFile(beneath.Join(dir, pod.Name(), usersFile))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
		first, err := strconv.ParseUint(string(text), 10, 31)
		if err == nil && first >= lowestID && first%runtime.IDs == 0 {
			owners[uint32(first)] = pod.Name()
		}
	}
	r.owners = owners
	return nil
}

// release frees the range of a pod, if it has one. The pod must have no processes left.
func (r *ranges) release(dir, pod string) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	file := beneath.Join(dir, pod, usersFile)
	if _, err := os.Lstat(file); errors.Is(err, fs.ErrNotExist) { // on a read-only disk, Remove would fail
		return nil
	}
	if err := os.Remove(file); err != nil {
		return err
	}
	for first, owner := range r.owners {
		if owner == pod {
			delete(r.owners, first)
		}
	}
	return nil
}

// inMemory reports whether a volume is a file system in memory that belongs to the pod alone. Its files get
// the host's IDs of the pod's users, because tmpfs has id-mapped mounts only since Linux 6.3.
func inMemory(pod *corev1.Pod, volume string) bool {
	for i := range pod.Spec.Volumes {
		if v := &pod.Spec.Volumes[i]; v.Name == volume {
			emptyDirInMemory := v.EmptyDir != nil && v.EmptyDir.Medium != corev1.StorageMediumDefault
			return v.Secret != nil || v.Projected != nil || emptyDirInMemory
		}
	}
	return false
}

// containerUser returns the IDs with which a run started, or nil if they are unknown.
func containerUser(r *run) *corev1.ContainerUser {
	if len(r.Groups) == 0 { // the groups include the primary group
		return nil
	}
	user := &corev1.LinuxContainerUser{UID: int64(r.UID), GID: int64(r.GID)}
	for _, g := range r.Groups {
		user.SupplementalGroups = append(user.SupplementalGroups, int64(g))
	}
	return &corev1.ContainerUser{Linux: user}
}

// rememberUser restores the IDs of the newest run from its status.
func (c *container) rememberUser(user *corev1.ContainerUser) {
	if c.current == nil || user == nil || user.Linux == nil {
		return
	}
	c.current.UID = int(user.Linux.UID)
	c.current.GID = int(user.Linux.GID)
	for _, g := range user.Linux.SupplementalGroups {
		c.current.Groups = append(c.current.Groups, int(g))
	}
}

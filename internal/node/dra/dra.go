// Package dra is the node's part of dynamic resource allocation. It asks DRA drivers to prepare the devices of ResourceClaims
// before their pods start, and to unprepare them after the last pod has ended. It implements the kubelet's side of the protocols in
// k8s.io/kubelet/pkg/apis/dra and dra-health, so drivers run unmodified.
package dra

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/base/keyed"
)

// Config configures Claims.
type Config struct {
	// File stores the prepared claims across restarts of noded and of the machine. It exists only while there are such claims.
	File string
	// BootFile is an empty file in a directory that a reboot empties. Its absence beside File means that the machine has rebooted.
	BootFile string
	Drivers  *Drivers
	// Claim returns a claim of the node's assignment; false if it is missing.
	Claim func(namespace, name string) (*resourcev1.ResourceClaim, bool)
	// Freed is called after devices have been unprepared, for which other pods may wait.
	Freed func()
	Log   *slog.Logger
}

// ErrWaiting means that a claim cannot be prepared yet, for a reason that usually passes by itself.
var ErrWaiting = errors.New("waiting")

// Claims holds the claims that pods on this node use. It is safe for concurrent use.
type Claims struct {
	cfg   Config
	turns keyed.Locks // by the claim's UID; held while drivers are called

	mu     sync.Mutex
	claims map[string]*claim // by UID
	saving sync.Mutex        // held while the file is written
}

// claim is a claim that drivers have prepared, or may have prepared.
type claim struct {
	Namespace string `json:"namespace"`
	Name      string `json:"name"`
	// Allocated has the devices of the claim's allocation.
	Allocated []allocated `json:"allocated"`
	// Pods has the UIDs of the pods that use the claim.
	Pods []string `json:"pods"`
	// Devices has the drivers' answers. It is valid if Prepared is set.
	Devices  []device `json:"devices,omitempty"`
	Prepared bool     `json:"prepared,omitempty"`
	// Stale means that the machine has rebooted since the drivers prepared the claim. They must unprepare it first: a driver may
	// answer a second request from its own checkpoint, although its CDI files and the device's settings are gone.
	Stale bool `json:"stale,omitempty"`
	// confirmed means that the drivers have prepared the claim since noded started.
	confirmed bool
}

type allocated struct {
	deviceclaims.Device
	Exclusive bool `json:"exclusive,omitempty"`
	Admin     bool `json:"admin,omitempty"`
}

// excludes reports whether two allocations cannot be prepared at the same time.
func (a allocated) excludes(b allocated) bool {
	if a.Device != b.Device {
		return false
	}
	if a.Admin || b.Admin {
		return false // administrative access takes the device from nobody
	}
	return a.Exclusive || b.Exclusive
}

// device is a prepared device.
type device struct {
	deviceclaims.Device
	// Requests has the requests for which the device was allocated; empty means all.
	Requests []string `json:"requests,omitempty"`
	CDI      []string `json:"cdi,omitempty"`
}

// Open returns the claims that an earlier noded has prepared.
func Open(cfg Config) *Claims {
	c := &Claims{cfg: cfg}
	c.load()
	return c
}

// Prepare makes the devices of all of a pod's claims ready. running means that the pod's sandbox has outlived noded, so that the
// drivers' earlier work still holds. After an error, the caller must still call Free.
func (c *Claims) Prepare(ctx context.Context, pod *corev1.Pod, running bool) error {
	for _, use := range deviceclaims.OfPod(pod) {
		if running && c.find(string(pod.UID), use).Prepared {
			continue
		}
		wanted, err := c.usable(pod, use)
		if err != nil {
			return err
		}
		if err := c.prepare(ctx, string(pod.UID), wanted); err != nil {
			return err
		}
	}
	return nil
}

// usable returns the claim of a use if the control plane has reserved the claim for the pod.
func (c *Claims) usable(pod *corev1.Pod, use deviceclaims.Use) (*resourcev1.ResourceClaim, error) {
	if use.Claim == "" {
		return nil, fmt.Errorf("%w for the ResourceClaim from the template %s", ErrWaiting, use.Template)
	}
	wanted, ok := c.cfg.Claim(pod.Namespace, use.Claim)
	if !ok {
		return nil, fmt.Errorf("%w for ResourceClaim %s, which does not exist", ErrWaiting, use.Claim)
	}
	if err := use.CheckOwner(wanted, pod); err != nil {
		return nil, err
	}
	if wanted.Status.Allocation == nil || !deviceclaims.Reserved(wanted, pod.UID) {
		return nil, fmt.Errorf("%w until ResourceClaim %s is allocated and reserved for the pod; "+
			"only the scheduler allocates claims, so use a nodeSelector instead of spec.nodeName", ErrWaiting, use.Claim)
	}
	return wanted, nil
}

func (c *Claims) prepare(ctx context.Context, pod string, wanted *resourcev1.ResourceClaim) error {
	uid := string(wanted.UID)
	unlock, err := c.turns.Lock(ctx, uid)
	if err != nil {
		return err
	}
	defer unlock()
	next := claim{Namespace: wanted.Namespace, Name: wanted.Name, Allocated: allocatedOf(wanted)}
	// A claim that no driver has seen is not recorded, so that its pod can end without the driver.
	if err := c.cfg.Drivers.checkConnected(next.drivers()); err != nil && !c.confirmed(uid) {
		return err
	}
	known, err := c.admit(uid, pod, next)
	if err != nil {
		return err
	}
	if err := c.save(); err != nil || known.confirmed {
		return err
	}
	if known.Stale {
		if err := c.unprepare(ctx, uid, &known); err != nil {
			return err
		}
	}
	var devices []device
	for _, driver := range known.drivers() {
		prepared, err := c.cfg.Drivers.prepare(ctx, driver, uid, &known)
		if err != nil {
			return fmt.Errorf("prepare ResourceClaim %s with the driver %s: %w", known.Name, driver, err)
		}
		devices = append(devices, prepared...)
	}
	c.update(uid, func(known *claim) {
		known.Devices = devices
		known.Prepared = true
		known.Stale = false
		known.confirmed = true
	})
	return c.save()
}

func allocatedOf(wanted *resourcev1.ResourceClaim) []allocated {
	var all []allocated
	for i := range wanted.Status.Allocation.Devices.Results {
		r := &wanted.Status.Allocation.Devices.Results[i]
		all = append(all,
			allocated{Device: deviceclaims.DeviceOf(r), Exclusive: deviceclaims.Exclusive(r), Admin: ptr.Deref(r.AdminAccess, false)})
	}
	return all
}

// drivers returns the drivers of a claim's devices, sorted.
func (c *claim) drivers() []string {
	var names []string
	for _, a := range c.Allocated {
		names = append(names, a.Driver)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func (c *Claims) confirmed(uid string) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.claims[uid] != nil && c.claims[uid].confirmed
}

// admit records that a pod uses a claim, and returns a copy of the record. The control plane frees devices when their pod has
// ended or was deleted by force, which may be before this node has stopped the pod. So admit refuses what is still in use here.
func (c *Claims) admit(uid, pod string, next claim) (claim, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for otherUID, other := range c.claims {
		if err := conflict(uid, &next, otherUID, other); err != nil {
			return claim{}, err
		}
	}
	if c.claims[uid] == nil {
		c.claims[uid] = &next
	}
	known := c.claims[uid]
	if !slices.Contains(known.Pods, pod) {
		known.Pods = append(known.Pods, pod)
	}
	return *known, nil
}

// conflict returns why a claim cannot be prepared beside another record, or nil.
func conflict(uid string, next *claim, otherUID string, other *claim) error {
	switch {
	case uid == otherUID && slices.Equal(next.Allocated, other.Allocated):
		return nil
	case uid == otherUID:
		return fmt.Errorf("%w until the former devices of ResourceClaim %s are unprepared", ErrWaiting, next.Name)
	case next.Namespace == other.Namespace && next.Name == other.Name:
		return fmt.Errorf("old ResourceClaim with same name %s and different UID %s still exists (previous pod force-deleted?!)",
			other.Name, otherUID)
	}
	for _, a := range next.Allocated {
		for _, b := range other.Allocated {
			if a.excludes(b) {
				return fmt.Errorf("%w until an earlier pod has released the device %s", ErrWaiting, a.Device)
			}
		}
	}
	return nil
}

func (c *Claims) update(uid string, change func(*claim)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	change(c.claims[uid])
}

// find returns a copy of the record of a claim that a pod uses, or an empty record.
func (c *Claims) find(pod string, use deviceclaims.Use) claim {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, known := range c.claims {
		if known.Name == use.Claim && slices.Contains(known.Pods, pod) {
			return *known
		}
	}
	return claim{}
}

// claimsOf returns the UIDs of the claims that a pod uses.
func (c *Claims) claimsOf(pod string) (uids []string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for uid, known := range c.claims {
		if slices.Contains(known.Pods, pod) {
			uids = append(uids, uid)
		}
	}
	return uids
}

// Holds reports whether a pod has claims that Free has yet to release.
func (c *Claims) Holds(pod string) bool { return len(c.claimsOf(pod)) > 0 }

// Free releases the claims of a pod whose containers have ended. The drivers unprepare each claim that no other pod uses.
func (c *Claims) Free(ctx context.Context, pod string) error {
	var failed error
	for _, uid := range c.claimsOf(pod) {
		failed = errors.Join(failed, c.free(ctx, uid, pod))
	}
	return failed
}

func (c *Claims) free(ctx context.Context, uid, pod string) error {
	unlock, err := c.turns.Lock(ctx, uid)
	if err != nil {
		return err
	}
	defer unlock()
	var last *claim
	c.update(uid, func(known *claim) {
		if len(known.Pods) > 1 {
			known.Pods = slices.DeleteFunc(slices.Clone(known.Pods), func(other string) bool { return other == pod })
			return
		}
		known.Prepared = false // a driver may undo its work even if the call fails
		known.confirmed = false
		last = new(*known)
	})
	if last == nil {
		return c.saveFreed()
	}
	if err := c.unprepare(ctx, uid, last); err != nil {
		return err
	}
	c.mu.Lock()
	delete(c.claims, uid)
	c.mu.Unlock()
	c.cfg.Freed()
	return c.saveFreed()
}

func (c *Claims) unprepare(ctx context.Context, uid string, known *claim) error {
	for _, driver := range known.drivers() {
		if err := c.cfg.Drivers.unprepare(ctx, driver, uid, known); err != nil {
			return fmt.Errorf("unprepare ResourceClaim %s with the driver %s: %w", known.Name, driver, err)
		}
	}
	return nil
}

// Pods returns the UIDs of the pods that use claims.
func (c *Claims) Pods() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	pods := map[string]bool{}
	for _, known := range c.claims {
		for _, uid := range known.Pods {
			pods[uid] = true
		}
	}
	return slices.Collect(maps.Keys(pods))
}

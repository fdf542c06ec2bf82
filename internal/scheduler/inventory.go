package scheduler

import (
	"maps"
	"slices"
	"strings"
	"time"

	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/dynamic-resource-allocation/structured"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// inventory is the part of a View that concerns dynamic resource allocation.
type inventory struct {
	claims  map[api.Key]*resourcev1.ResourceClaim
	classes deviceClasses
	slices  map[api.Key]*resourcev1.ResourceSlice
	rules   map[api.Key]*resourcev1.DeviceTaintRule
	// tainted caches the result of published. It is nil after a change of slices or rules.
	tainted []*resourcev1.ResourceSlice
	// assumed holds the allocations that decisions have made, by claim, until the store shows them.
	assumed map[api.Key]*assumption
}

// assumption is an allocation that is being written.
type assumption struct {
	allocation *resourcev1.AllocationResult
	// until is when the devices count as free again, after a write with an unknown outcome. It is zero before such a write.
	until time.Time
}

func newInventory() inventory {
	return inventory{
		claims:  map[api.Key]*resourcev1.ResourceClaim{},
		classes: deviceClasses{},
		slices:  map[api.Key]*resourcev1.ResourceSlice{},
		rules:   map[api.Key]*resourcev1.DeviceTaintRule{},
		assumed: map[api.Key]*assumption{},
	}
}

// apply updates the inventory with a change of one of its resources.
func (in *inventory) apply(codec *api.Codec, e store.Event) (hint, error) {
	var h hint
	var err error
	switch key := e.Key(); key.Resource {
	case deviceclaims.Claims:
		h, err = follow(in.claims, codec, e, func(c, old *resourcev1.ResourceClaim) bool {
			return c.UID != old.UID || (c.Status.Allocation == nil) != (old.Status.Allocation == nil) ||
				len(c.Status.ReservedFor) < len(old.Status.ReservedFor)
		})
		if c := in.claims[key]; c == nil || c.Status.Allocation != nil {
			delete(in.assumed, key)
		}
	case deviceclaims.Classes:
		h, err = follow(in.classes, codec, e, func(c, old *resourcev1.DeviceClass) bool { return c.Generation != old.Generation })
	case deviceclaims.Slices:
		in.tainted = nil
		h, err = follow(in.slices, codec, e, func(s, old *resourcev1.ResourceSlice) bool { return s.Generation != old.Generation })
	case deviceclaims.TaintRules:
		in.tainted = nil
		h, err = follow(in.rules, codec, e, func(r, old *resourcev1.DeviceTaintRule) bool {
			return !equality.Semantic.DeepEqual(r.Spec, old.Spec)
		})
	}
	if h != helpsNone || e.New == nil {
		return helpsDevices, err
	}
	return helpsNone, err
}

// published returns the slices in the order of their names, with the taints of the rules.
func (in *inventory) published() []*resourcev1.ResourceSlice {
	if in.tainted == nil {
		rules := slices.Collect(maps.Values(in.rules))
		for _, s := range in.slices {
			in.tainted = append(in.tainted, deviceclaims.WithRules(s, rules))
		}
		slices.SortFunc(in.tainted, func(a, b *resourcev1.ResourceSlice) int { return strings.Compare(a.Name, b.Name) })
	}
	return in.tainted
}

// inUse returns the devices and the shares of devices that claims have, or are about to get.
func (in *inventory) inUse() structured.AllocatedState {
	state := structured.AllocatedState{
		AllocatedDevices:         sets.New[structured.DeviceID](),
		AllocatedSharedDeviceIDs: sets.New[structured.SharedDeviceID](),
		AggregatedCapacity:       structured.NewConsumedCapacityCollection(),
	}
	add := func(a *resourcev1.AllocationResult) {
		for _, r := range a.Devices.Results {
			id := structured.MakeDeviceID(r.Driver, r.Pool, r.Device)
			switch {
			case deviceclaims.Exclusive(&r):
				state.AllocatedDevices.Insert(id)
			case !ptr.Deref(r.AdminAccess, false):
				state.AllocatedSharedDeviceIDs.Insert(structured.MakeSharedDeviceID(id, r.ShareID))
				state.AggregatedCapacity.Insert(structured.NewDeviceConsumedCapacity(id, r.ConsumedCapacity))
			}
		}
	}
	for _, c := range in.claims {
		if c.Status.Allocation != nil {
			add(c.Status.Allocation)
		}
	}
	for _, a := range in.assumed {
		add(a.allocation)
	}
	return state
}

// deviceClasses implements structured.DeviceClassLister.
type deviceClasses map[api.Key]*resourcev1.DeviceClass

// List returns all classes.
func (d deviceClasses) List() ([]*resourcev1.DeviceClass, error) {
	return slices.Collect(maps.Values(d)), nil
}

// Get returns the class with the name.
func (d deviceClasses) Get(name string) (*resourcev1.DeviceClass, error) {
	class := d[api.Key{Resource: deviceclaims.Classes, Name: name}]
	if class == nil {
		return nil, apierr.NotFound(deviceclaims.Classes, name)
	}
	return class, nil
}

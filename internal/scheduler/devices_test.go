package scheduler

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"
	"k8s.io/dynamic-resource-allocation/structured"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
	"github.com/wherry-project/wherry/internal/api/expression"
	"github.com/wherry-project/wherry/internal/base/messages"
)

// A pod can name thousands of claims. The selector fails if it is evaluated, which must not happen after the deadline.
func TestSearchForDevicesEndsBetweenRequests(t *testing.T) {
	in := newInventory()
	in.classes[api.Key{Resource: deviceclaims.Classes, Name: "gpu"}] = &resourcev1.DeviceClass{}
	in.slices[api.Key{Resource: deviceclaims.Slices, Name: "s"}] = object[resourcev1.ResourceSlice](t,
		`{spec: {driver: d, nodeName: a, pool: {name: a, resourceSliceCount: 1}, devices: [{name: gpu0}]}}`)
	claim := object[resourcev1.ResourceClaim](t, `{spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu,
		allocationMode: All, selectors: [{cel: {expression: 'device.attributes["d"].missing'}}]}}]}}}`)
	ctx, cancel := context.WithTimeout(t.Context(), 0)
	defer cancel()
	allocate := in.allocator(ctx, time.Now().Add(searchPerPod))
	_, err := allocate(object[corev1.Node](t, `{metadata: {name: a}}`), []*resourcev1.ResourceClaim{claim})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the search ends with %v, want the deadline's error", err)
	}
}

// countdown is a context that expires after a number of checks.
type countdown struct {
	context.Context
	checks int
}

func (c *countdown) Err() error {
	c.checks--
	if c.checks < 0 {
		return context.DeadlineExceeded
	}
	return nil
}

// The selector rejects 100 devices and fails on the last device, which the search must not reach.
func TestSearchForDevicesEndsBetweenDevices(t *testing.T) {
	in := newInventory()
	in.classes[api.Key{Resource: deviceclaims.Classes, Name: "gpu"}] = &resourcev1.DeviceClass{}
	slice := object[resourcev1.ResourceSlice](t, `{spec: {driver: d, nodeName: a, pool: {name: a, resourceSliceCount: 1}}}`)
	for i := range 100 {
		device := object[resourcev1.Device](t, fmt.Sprintf(`{name: gpu%d, attributes: {fits: {bool: false}}}`, i))
		slice.Spec.Devices = append(slice.Spec.Devices, *device)
	}
	slice.Spec.Devices = append(slice.Spec.Devices, resourcev1.Device{Name: "last"})
	claim := object[resourcev1.ResourceClaim](t, `{spec: {devices: {requests: [{name: r, exactly: {deviceClassName: gpu,
		allocationMode: ExactCount, count: 1, selectors: [{cel: {expression: 'device.attributes["d"].fits'}}]}}]}}}`)
	published := []*resourcev1.ResourceSlice{slice}
	cache := expression.DeviceSelectors()
	allocator, err := structured.NewAllocator(t.Context(), allocatorFeatures, in.inUse(), in.classes, published, cache)
	if err != nil {
		t.Fatal(err)
	}
	ctx := &countdown{Context: context.WithoutCancel(t.Context()), checks: 50}
	_, err = allocateInTime(ctx, allocator, object[corev1.Node](t, `{metadata: {name: a}}`), []*resourcev1.ResourceClaim{claim})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the search ends with %v, want the deadline's error", err)
	}
}

func TestTooManyClaimsAreNotSearched(t *testing.T) {
	in := newInventory()
	pod := &corev1.Pod{}
	for i := range maxPendingClaims + 1 {
		name := fmt.Sprint("c", i)
		in.claims[deviceclaims.Key("", name)] = &resourcev1.ResourceClaim{}
		pod.Spec.ResourceClaims = append(pod.Spec.ResourceClaims, corev1.PodResourceClaim{Name: name, ResourceClaimName: &name})
	}
	if _, reason := in.needsOf(t.Context(), podInfoOf(pod)); !strings.Contains(reason, "more than 500") {
		t.Errorf("the reason for 501 claims is %q, want one that names the limit", reason)
	}
	pod.Spec.ResourceClaims = pod.Spec.ResourceClaims[:maxPendingClaims]
	if _, reason := in.needsOf(t.Context(), podInfoOf(pod)); reason != "" {
		t.Errorf("500 claims are refused: %s", reason)
	}
}

func TestNoExtendedClaimIsBuiltAfterTheDeadline(t *testing.T) {
	n := &deviceNeeds{
		pod:      &corev1.Pod{},
		extended: map[corev1.ResourceName]string{"example.com/gpu": "gpu"},
		deadline: time.Now().Add(-time.Second),
		allocate: func(*corev1.Node, []*resourcev1.ResourceClaim) ([]resourcev1.AllocationResult, error) {
			t.Error("the claim was built and passed to the allocator")
			return nil, context.DeadlineExceeded
		},
	}
	if got := n.search(&nodeState{}).reason; got != messages.DeviceSearchTimedOut {
		t.Errorf("the reason is %q, want %q", got, messages.DeviceSearchTimedOut)
	}
}

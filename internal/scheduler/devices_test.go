package scheduler

import (
	"context"
	"errors"
	"testing"

	corev1 "k8s.io/api/core/v1"
	resourcev1 "k8s.io/api/resource/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/deviceclaims"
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
	_, err := in.allocator(ctx)(object[corev1.Node](t, `{metadata: {name: a}}`), []*resourcev1.ResourceClaim{claim})
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the search ends with %v, want the deadline's error", err)
	}
}

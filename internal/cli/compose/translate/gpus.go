package translate

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"k8s.io/utils/ptr"
)

const (
	// nvidiaGPU begins the CDI names that `nvidia-ctk cdi generate` gives to GPUs. An index, a UUID or "all" follows.
	nvidiaGPU = "nvidia.com/gpu="
	maxGPUs   = 64
)

// requestedDevices returns the CDI names for `gpus`, the reservations of devices, and `runtime: nvidia`.
func (c *container) requestedDevices() []string {
	var all []string
	for _, r := range c.config.Gpus {
		r.Capabilities = []string{"gpu"}
		all = append(all, c.cdiNames("gpus", r)...)
	}
	if deploy := c.pod.services[c.service].Deploy; deploy != nil && deploy.Resources.Reservations != nil {
		for _, r := range deploy.Resources.Reservations.Devices {
			all = append(all, c.cdiNames("deploy.resources.reservations.devices", r)...)
		}
	}
	if len(all) > 0 || c.config.Runtime != "nvidia" {
		return all
	}
	visible := ptr.Deref(c.config.Environment["NVIDIA_VISIBLE_DEVICES"], "all")
	if visible == "" || visible == "none" || visible == "void" {
		return nil
	}
	return nvidiaNames([]string{visible})
}

func (c *container) cdiNames(key string, r types.DeviceRequest) []string {
	wantsGPU := slices.ContainsFunc(r.Capabilities, func(capability string) bool {
		return slices.Contains([]string{"gpu", "nvidia", "compute", "utility", "graphics", "video", "display"}, capability)
	})
	isNVIDIA := r.Driver == "nvidia" || r.Driver == "" && wantsGPU
	switch {
	case r.Driver == "cdi" && len(r.IDs) > 0:
		return r.IDs
	case !isNVIDIA:
		c.refuse(key, "only the driver nvidia, and cdi with device_ids, are supported",
			"name /dev/dri, /dev/kfd or a CDI device in `devices`")
		return nil
	case len(r.IDs) > 0:
		return nvidiaNames(r.IDs)
	case r.Count > maxGPUs:
		c.refuse(key, fmt.Sprintf("the count exceeds %d", maxGPUs), "use `count: all`")
		return nil
	case r.Count < 0:
		return []string{nvidiaGPU + "all"}
	}
	var first []string
	for i := range int(r.Count) {
		first = append(first, nvidiaGPU+strconv.Itoa(i))
	}
	return first
}

// nvidiaNames returns the CDI names of GPUs. As for NVIDIA's runtime, an ID may be a list with commas.
func nvidiaNames(ids []string) []string {
	var all []string
	for id := range strings.SplitSeq(strings.Join(ids, ","), ",") {
		all = append(all, nvidiaGPU+strings.TrimPrefix(strings.TrimSpace(id), nvidiaGPU))
	}
	return all
}

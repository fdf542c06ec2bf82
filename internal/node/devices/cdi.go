package devices

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"

	"tags.cncf.io/container-device-interface/pkg/cdi"
	cdispec "tags.cncf.io/container-device-interface/specs-go"

	"github.com/wherry-project/wherry/internal/runtime"
)

// addCDI adds devices by their names in the Container Device Interface. The specifications are read at each start of a
// container, since a driver's upgrade replaces them.
func (o *Options) addCDI(dirs, names []string) error {
	if len(names) == 0 {
		return nil
	}
	cache, err := cdi.NewCache(cdi.WithAutoRefresh(false), cdi.WithSpecDirs(dirs...))
	if err != nil {
		return err
	}
	added := map[*cdi.Spec]bool{}
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		d := cache.GetDevice(name)
		if d == nil {
			return errors.Join(fmt.Errorf("no specification in %s has the CDI device %s: generate it with the vendor's tool, "+
				"such as `nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml`",
				strings.Join(dirs, " or "), name), cache.Refresh())
		}
		edits := []cdispec.ContainerEdits{d.GetSpec().ContainerEdits, d.ContainerEdits}
		if added[d.GetSpec()] {
			edits = edits[1:]
		}
		added[d.GetSpec()] = true
		for _, e := range edits {
			if err := o.addEdits(e); err != nil {
				return fmt.Errorf("CDI device %s: %w", name, err)
			}
		}
	}
	return nil
}

func (o *Options) addEdits(e cdispec.ContainerEdits) error {
	if len(e.NetDevices) > 0 || e.IntelRdt != nil {
		return errors.New("netDevices and intelRdt are not supported")
	}
	for _, variable := range e.Env {
		name, value, _ := strings.Cut(variable, "=")
		o.Env[name] = value
	}
	for _, d := range e.DeviceNodes {
		o.Devices = append(o.Devices, Device{Source: cmp.Or(d.HostPath, d.Path), Target: d.Path, Access: d.Permissions})
	}
	for _, m := range e.Mounts {
		o.Mounts = append(o.Mounts, Mount{
			Source: m.HostPath, Target: m.ContainerPath, ReadOnly: slices.Contains(m.Options, "ro"), Type: m.Type, Options: m.Options,
		})
	}
	for _, h := range e.Hooks {
		hook := runtime.Hook{Stage: h.HookName, Path: h.Path, Args: h.Args, Env: h.Env}
		if h.Timeout != nil {
			hook.TimeoutSeconds = *h.Timeout
		}
		o.Hooks = append(o.Hooks, hook)
	}
	for _, gid := range e.AdditionalGIDs {
		if gid != 0 { // as the specification requires
			o.Groups = append(o.Groups, int(gid))
		}
	}
	return nil
}

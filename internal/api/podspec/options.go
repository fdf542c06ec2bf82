package podspec

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"sigs.k8s.io/json"

	"github.com/wherry-project/wherry/internal/base/lazyregexp"
)

// ContainerOptions gives the containers of a pod devices of the node, ulimits and a stop signal.
const ContainerOptions = "wherry.dev/container-options"

// WaitingForAttach is the reason in the status of a container that waits because of the option AwaitAttach.
const WaitingForAttach = "WaitingForAttach"

// cdiName matches VENDOR/CLASS=NAME.
var cdiName = lazyregexp.New(`^[A-Za-z][\w.-]*/[A-Za-z][\w.-]*=[A-Za-z0-9][\w.:-]*$`)

// Limits of the annotation ContainerOptions.
const (
	maxOptionsSize = 16 << 10
	maxDevices     = 64 // of one container
)

// Options are the settings of a container for which Kubernetes has no field. The annotation ContainerOptions is a
// JSON object that maps the names of containers to their Options.
type Options struct {
	Devices []Device `json:"devices,omitempty"`
	// CDIDevices has names in the node's Container Device Interface, such as nvidia.com/gpu=all.
	CDIDevices []string `json:"cdiDevices,omitempty"`
	// AwaitAttach starts the container only when a client attaches. That client gets all output, however slowly it reads.
	AwaitAttach bool `json:"awaitAttach,omitempty"`
	// Ulimits has limits by names such as "nofile".
	Ulimits map[string]Ulimit `json:"ulimits,omitempty"`
	// StopSignal replaces the image's stop signal; see Signal.
	StopSignal string `json:"stopSignal,omitempty"`
}

// HasDevices reports whether the container gets devices of the node.
func (o Options) HasDevices() bool { return len(o.Devices)+len(o.CDIDevices) > 0 }

// Device is a device file of the node, or a directory that stands for all device files below it.
type Device struct {
	HostPath string `json:"hostPath"`
	// Path is the path in the container; the default is HostPath.
	Path string `json:"path,omitempty"`
	// Access is a combination of r (read), w (write) and m (mknod); the default is all three.
	Access string `json:"access,omitempty"`
}

// Ulimit is a limit of each process of a container. Both values are required, and -1 means unlimited.
type Ulimit struct {
	Soft *int64 `json:"soft"`
	Hard *int64 `json:"hard"`
}

// Values returns a valid limit as the kernel takes it, for which the largest number means unlimited.
func (u Ulimit) Values() (soft, hard uint64) { return uint64(*u.Soft), uint64(*u.Hard) }

// usualUlimits has all limits, each with a hard value that every container has on any usual node. The kernel derives
// nproc and sigpending from the machine's memory; these values are for 256 MiB.
var usualUlimits = map[string]uint64{
	"as": math.MaxUint64, "core": math.MaxUint64, "cpu": math.MaxUint64, "data": math.MaxUint64, "fsize": math.MaxUint64,
	"locks": math.MaxUint64, "rss": math.MaxUint64, "rttime": math.MaxUint64, "stack": math.MaxUint64,
	"memlock": 64 << 10, "msgqueue": 819200, "nice": 0, "nofile": 1 << 20, "nproc": 1024, "rtprio": 0, "sigpending": 1024,
}

// UsualUlimit returns the highest hard value of a limit that does not count as raised.
func UsualUlimit(name string) uint64 { return usualUlimits[name] }

// Raises reports whether a valid limit may exceed what the container would have without it. Only such a limit needs
// the Pod Security level privileged, so nodes let no other limit exceed their own.
func (u Ulimit) Raises(name string) bool {
	_, hard := u.Values()
	return hard > UsualUlimit(name)
}

// OptionsOf returns the options of a pod's containers, by name. It returns an error unless all are valid.
func OptionsOf(annotations map[string]string, s *corev1.PodSpec) (map[string]Options, error) {
	text, ok := annotations[ContainerOptions]
	if !ok {
		return nil, nil
	}
	if len(text) > maxOptionsSize {
		return nil, fmt.Errorf("has %d bytes; at most %d are allowed", len(text), maxOptionsSize)
	}
	var all map[string]Options
	strict, err := json.UnmarshalStrict([]byte(text), &all)
	if err == nil && len(strict) > 0 {
		err = strict[0]
	}
	if err != nil {
		return nil, fmt.Errorf(`%w; write JSON such as {"CONTAINER": {"devices": [{"hostPath": "/dev/dri"}], `+
			`"ulimits": {"nofile": {"soft": 1024, "hard": 4096}}, "stopSignal": "SIGINT"}}`, err)
	}
	for _, name := range slices.Sorted(maps.Keys(all)) {
		named := func(c corev1.Container) bool { return c.Name == name }
		if !slices.ContainsFunc(s.Containers, named) && !slices.ContainsFunc(s.InitContainers, named) {
			return nil, fmt.Errorf("the pod has no container %q; use the name of a container or an init container", name)
		}
		if err := all[name].check(s); err != nil {
			return nil, fmt.Errorf("container %q: %w", name, err)
		}
	}
	return all, nil
}

func (o Options) check(s *corev1.PodSpec) error {
	if len(o.Devices) > maxDevices {
		return fmt.Errorf("devices: has %d entries; at most %d are allowed, so name their directory", len(o.Devices), maxDevices)
	}
	for i, name := range o.CDIDevices {
		if !cdiName().MatchString(name) {
			return fmt.Errorf("cdiDevices[%d]: %q must be VENDOR/CLASS=NAME, such as nvidia.com/gpu=all", i, name)
		}
	}
	if o.AwaitAttach && s.RestartPolicy != corev1.RestartPolicyNever {
		return errors.New("awaitAttach: a restarted container would have no client; set restartPolicy: Never")
	}
	targets := map[string]bool{}
	for i, d := range o.Devices {
		if err := d.check(s); err != nil {
			return fmt.Errorf("devices[%d].%w", i, err)
		}
		if targets[d.Target()] {
			return fmt.Errorf("devices[%d]: another device is at %q; give each its own path", i, d.Target())
		}
		targets[d.Target()] = true
	}
	for _, name := range slices.Sorted(maps.Keys(o.Ulimits)) {
		if err := o.Ulimits[name].check(name); err != nil {
			return fmt.Errorf("ulimits[%q]: %w", name, err)
		}
	}
	if _, ok := Signal(o.StopSignal); !ok && o.StopSignal != "" {
		return fmt.Errorf("stopSignal: %q is not a signal; use a name such as SIGINT, or a number from 1 to 64", o.StopSignal)
	}
	return nil
}

// Target returns the device's path in the container.
func (d Device) Target() string { return cmp.Or(d.Path, d.HostPath) }

func (d Device) check(s *corev1.PodSpec) error {
	clean := func(p string) bool { return isCleanPath(p) && p != "/" }
	switch {
	case !clean(d.HostPath) || !strings.HasPrefix(d.HostPath, "/dev/"):
		return fmt.Errorf("hostPath: %q must be a path below /dev without .. or a final slash, such as /dev/ttyUSB0", d.HostPath)
	case !clean(d.Target()):
		return fmt.Errorf("path: %q must be an absolute path without .. or a final slash, such as /dev/ttyUSB0", d.Path)
	case strings.Trim(d.Access, "rwm") != "" || len(d.Access) > len("rwm"):
		return fmt.Errorf("access: %q must be a combination of r, w and m, such as rw", d.Access)
	case d.Target() != d.HostPath && s.HostUsers != nil && !*s.HostUsers:
		return errors.New("path: a device keeps its path in a user namespace; remove path, or set hostUsers: true")
	}
	return nil
}

func (u Ulimit) check(name string) error {
	if _, ok := usualUlimits[name]; !ok {
		return fmt.Errorf("unknown limit; use one of %s", strings.Join(slices.Sorted(maps.Keys(usualUlimits)), ", "))
	}
	valid := func(limit *int64) bool { return limit != nil && *limit >= -1 }
	if !valid(u.Soft) || !valid(u.Hard) {
		return errors.New("set both soft and hard, each to 0 or more, or to -1 for no limit")
	}
	if soft, hard := u.Values(); soft > hard {
		return errors.New("soft exceeds hard; lower soft, or raise hard")
	}
	return nil
}

// ValidateOptionsUpdate keeps the annotations ContainerOptions, HostPathBounds and BackupDirectories of a pod as it was created. They are
// a part of the spec in all but their place, and Pod Security checks neither updates of annotations, nor the status, nor a binding.
func ValidateOptionsUpdate(is, was map[string]string) (errs field.ErrorList) {
	for _, key := range []string{ContainerOptions, HostPathBounds, BackupDirectories} {
		now, has := is[key]
		if before, had := was[key]; now != before || has != had {
			errs = append(errs, field.Forbidden(field.NewPath("metadata", "annotations").Key(key),
				"may not be added, changed or removed once the pod exists; change the pod's template, or create the pod again"))
		}
	}
	return errs
}

package podworker

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/runtime"
)

// maxDirectoryEntries limits the search for devices in a directory.
const maxDirectoryEntries = 4096

// optionsOf returns a container's part of the annotation podspec.ContainerOptions.
func optionsOf(pod *corev1.Pod, container string) (podspec.Options, error) {
	all, err := podspec.OptionsOf(pod.Annotations, &pod.Spec)
	if err != nil {
		return podspec.Options{}, fmt.Errorf("annotation %s: %w", podspec.ContainerOptions, err)
	}
	return all[container], nil
}

// applyOptions applies all options but the CDI devices, which podDevices adds. imageSignal is the image's stop signal.
func applyOptions(o podspec.Options, imageSignal string, cfg *runtime.ContainerConfig) (err error) {
	cfg.AwaitAttach = o.AwaitAttach
	if o.StopSignal == "" {
		o.StopSignal = imageSignal
	}
	cfg.StopSignal, err = stopSignal(o.StopSignal)
	if err != nil {
		return err
	}
	for _, name := range sortedKeys(o.Ulimits) {
		u := o.Ulimits[name]
		soft, hard := u.Values()
		cfg.Rlimits = append(cfg.Rlimits, runtime.Rlimit{Name: name, Soft: soft, Hard: hard, NoRaise: !u.Raises(name)})
	}
	for _, d := range o.Devices {
		found, err := deviceFiles(d)
		if err != nil {
			return fmt.Errorf("device %s: %w; connect the device, or run the pod on the node that has it", d.HostPath, err)
		}
		cfg.Devices = append(cfg.Devices, found...)
	}
	return nil
}

// stopSignal returns the signal with a name; 0 for "".
func stopSignal(name string) (syscall.Signal, error) {
	n, ok := podspec.Signal(name)
	if !ok && name != "" {
		return 0, fmt.Errorf("stop signal %q of the image is not a signal", name)
	}
	return syscall.Signal(n), nil
}

// deviceFiles returns the device file at a path of the node, or the device files below it. Only the path itself may be a
// symbolic link.
func deviceFiles(d podspec.Device) ([]runtime.Device, error) {
	root, err := filepath.EvalSymlinks(d.HostPath)
	if err != nil {
		return nil, err
	}
	var found []runtime.Device
	entries := 0
	err = filepath.WalkDir(root, func(file string, e fs.DirEntry, err error) error {
		entries++
		switch {
		case err != nil:
			return err
		case entries > maxDirectoryEntries:
			return fmt.Errorf("the directory has more than %d entries", maxDirectoryEntries)
		case e.Type()&os.ModeDevice != 0:
			below := strings.TrimPrefix(file, root)
			found = append(found, runtime.Device{Source: d.HostPath + below, Target: d.Target() + below, Access: d.Access})
		}
		return nil
	})
	if err == nil && len(found) == 0 {
		return nil, errors.New("the node has no device file there")
	}
	return found, err
}

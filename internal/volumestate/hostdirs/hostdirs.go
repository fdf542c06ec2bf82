// Package hostdirs has the rules for the directories of nodes that are backed up and restored in place: which pods use them, and when
// a restore keeps pods from starting. Its functions are pure.
package hostdirs

import (
	"fmt"
	"path"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/base/beneath"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// Directory is a directory of a node.
type Directory struct {
	Node string `json:"node,omitempty"`
	Path string `json:"path"`
}

// String returns NODE:PATH. No claim has such a name.
func (d Directory) String() string { return d.Node + ":" + d.Path }

// Parse is the inverse of Directory.String, and also takes a path without a node. It reports false for the name of a claim.
func Parse(name string) (Directory, bool) {
	if path.IsAbs(name) {
		return Directory{Path: name}, true
	}
	node, dir, _ := strings.Cut(name, ":")
	return Directory{Node: node, Path: dir}, path.IsAbs(dir)
}

// Describe returns "claim NAME" or "directory NAME".
func Describe(name string) string {
	if _, isDirectory := Parse(name); isDirectory {
		return "directory " + name
	}
	return "claim " + name
}

// Uses reports whether a pod must stop for the restore of a directory: it mounts the directory or a part of it, or can write to it.
func Uses(s *corev1.PodSpec, dir string) bool {
	mountsPart := func(v corev1.Volume) bool {
		return v.HostPath != nil && beneath.Within(path.Clean(v.HostPath.Path), dir)
	}
	return slices.ContainsFunc(s.Volumes, mountsPart) || Writes(s, dir)
}

// Writes reports whether a pod can change the files in a directory. A mount of the whole machine is for its administration, and does
// not count.
func Writes(s *corev1.PodSpec, dir string) bool {
	return slices.ContainsFunc(Written(s), func(mounted string) bool { return beneath.Overlap(mounted, dir) })
}

// Written returns the paths of the node in which a pod can keep data.
func Written(s *corev1.PodSpec) []string {
	var paths []string
	writable := podspec.WritableMounts(s)
	for _, v := range s.Volumes {
		if v.HostPath == nil || !writable[v.Name] {
			continue
		}
		if name := path.Clean(v.HostPath.Path); name != "/" && MayHaveData(name) {
			paths = append(paths, name)
		}
	}
	return paths
}

// dataless has the paths in which no application keeps data.
const dataless = "/dev /proc /sys /run /var/run /lib/modules /etc/localtime /etc/timezone /etc/machine-id /var/lib/kubelet"

// MayHaveData reports whether an application may keep data in a clean path of a node.
func MayHaveData(name string) bool {
	if beneath.Within(name, "/run/media") { // where desktops mount disks
		return true
	}
	return !slices.ContainsFunc(strings.Fields(dataless), func(dir string) bool { return beneath.Within(name, dir) })
}

// State is what a node says about a path. None of it is trusted.
type State struct {
	// HasData means that the path is a directory with at least one entry.
	HasData bool
	// Mount is the mount point of the path's file system, and Room the bytes that a restore may add there.
	Mount string
	Room  int64
	// Obstacle says why the directory cannot be replaced, or is empty.
	Obstacle string
}

// CheckMounted returns an error if a directory was on the file system at former, and is now on the file system that has that mount point.
func CheckMounted(former, present string) error {
	if former != "" && former != present && beneath.Within(former, present) {
		return fmt.Errorf("its disk is not mounted at %s", former)
	}
	return nil
}

// ImagesOn is claims.ImagesOn for a directory.
func ImagesOn(dir string, s *corev1.PodSpec) []string {
	return claims.ImagesMounting(s, func(v *corev1.Volume) bool {
		return v.HostPath != nil && beneath.Within(path.Clean(v.HostPath.Path), dir)
	})
}

// FormerPath returns where a node keeps the directory that the step with an ID has replaced.
func FormerPath(dir, id string) string { return path.Join(path.Dir(dir), ".wherry-"+id, "former") }

// MountOf returns the mount point that a node has reported for a directory, or the root if that cannot be true.
func MountOf(dir, reported string) string {
	if beneath.Within(dir, reported) {
		return reported
	}
	return "/"
}

// ImagesOfPods returns the images of the pods that have not ended, as in claims.Stamp.
func ImagesOfPods(dir string, pods []*corev1.Pod) []string {
	var images []string
	for _, pod := range pods {
		if !podstate.Done(pod) {
			images = append(images, ImagesOn(dir, &pod.Spec)...)
		}
	}
	return claims.MergeImages(nil, images)
}

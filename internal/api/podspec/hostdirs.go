package podspec

import (
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/base/beneath"
)

// BackupDirectories lists hostPath volumes of a pod, separated by commas. Their directories are backed up and restored in place.
const BackupDirectories = "wherry.dev/backup-directories"

// The limits of BackupDirectories: the number of volumes, and the bytes of each path.
const (
	maxDirectories = 32
	maxPathLength  = 1024
)

// DirectoriesOf returns the clean paths of the volumes in the annotation BackupDirectories.
func DirectoriesOf(annotations map[string]string, s *corev1.PodSpec) []string {
	var paths []string
	volumes := listedVolumes(annotations[BackupDirectories])
	writable := WritableMounts(s)
	for _, volume := range volumes[:min(len(volumes), maxDirectories)] {
		if dir, err := directoryOf(s, writable, volume); err == nil { // the API refuses other volumes
			paths = append(paths, dir)
		}
	}
	return paths
}

func listedVolumes(value string) []string { return strings.Fields(strings.ReplaceAll(value, ",", " ")) }

// checkDirectories checks the value of the annotation BackupDirectories.
func checkDirectories(errs *errorList, value string, s *corev1.PodSpec, at *field.Path) {
	volumes := listedVolumes(value)
	if len(volumes) > maxDirectories {
		errs.add(field.TooMany(at, len(volumes), maxDirectories))
		return
	}
	writable := WritableMounts(s)
	for _, volume := range volumes {
		if _, err := directoryOf(s, writable, volume); err != nil {
			errs.invalid(at, volume, "%v", err)
		}
	}
}

// directoryOf returns the path of a volume, or why the volume cannot be backed up in place. writable is from WritableMounts.
func directoryOf(s *corev1.PodSpec, writable map[string]bool, volume string) (string, error) {
	i := slices.IndexFunc(s.Volumes, func(v corev1.Volume) bool { return v.Name == volume })
	if i < 0 || s.Volumes[i].HostPath == nil {
		return "", errors.New("the pod has no such hostPath volume; use a name from spec.volumes. Claims need no annotation")
	}
	source := s.Volumes[i].HostPath
	if kind := ptr.Deref(source.Type, ""); kind != "" && !strings.HasPrefix(string(kind), "Directory") {
		return "", fmt.Errorf("a hostPath of the type %s cannot be backed up; mount its directory instead", kind)
	}
	if !writable[volume] {
		return "", errors.New("no container mounts the volume for writing; take it off the list")
	}
	dir := path.Clean(source.Path)
	return dir, CheckDirectory(dir)
}

// WritableMounts returns the names of the volumes that a container mounts without readOnly.
func WritableMounts(s *corev1.PodSpec) map[string]bool {
	writable := map[string]bool{}
	for _, list := range [][]corev1.Container{s.InitContainers, s.Containers} {
		for i := range list {
			for _, m := range list[i].VolumeMounts {
				writable[m.Name] = writable[m.Name] || !m.ReadOnly
			}
		}
	}
	return writable
}

// systemDirectories belong to the operating system or to Wherry. A forged backup of one of them could take the machine over.
const systemDirectories = "/bin /boot /dev /etc /lib /lib32 /lib64 /proc /run /sbin /sys /usr /var/run /var/spool/cron /var/log/pods " +
	"/var/lib/wherry /var/lib/kubelet /var/lib/dpkg /var/lib/rpm /var/lib/systemd"

// CheckDirectory returns why a directory of a node may be neither backed up nor restored, or nil.
func CheckDirectory(dir string) error {
	if len(dir) > maxPathLength || !utf8.ValidString(dir) || strings.ContainsFunc(dir, unicode.IsControl) {
		return fmt.Errorf("the path must have at most %d bytes, and no control characters", maxPathLength)
	}
	if !path.IsAbs(dir) || path.Clean(dir) != dir {
		return fmt.Errorf("%s must be an absolute path in its shortest form", dir)
	}
	if isSystemDirectory(dir) {
		return fmt.Errorf("%s has files of the system, of a user account or of Wherry; keep the data in a directory of their own", dir)
	}
	return nil
}

func isSystemDirectory(dir string) bool {
	isHome := dir == "/root" || dir == "/home" || path.Dir(dir) == "/home"
	switch {
	case isHome, dir == "/tmp", strings.Contains(dir+"/", "/.ssh/"), strings.HasPrefix(dir, "/root/."):
		return true
	case strings.HasPrefix(dir, "/run/media/"): // where desktops mount disks
		return false
	default:
		return slices.ContainsFunc(strings.Fields(systemDirectories), func(system string) bool { return beneath.Overlap(dir, system) })
	}
}

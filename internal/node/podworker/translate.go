package podworker

import (
	"context"
	"errors"
	"fmt"
	"path"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/fstab"
	"github.com/wherry-project/wherry/internal/node/storage"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/local"
	"github.com/wherry-project/wherry/internal/volumes/nfs"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
)

// volumeTranslator translates the volumes of one version of a pod into what package volumes takes.
type volumeTranslator struct {
	pod       *corev1.Pod
	firstID   uint32 // see state.firstID
	cluster   Cluster
	token     TokenSource
	projector projector
	peakSizes map[string]int // see podVolumes.peakSizes
}

// smallGrowth is the bytes by which a volume may grow after another volume has exceeded maxFiles. It is enough for a token's
// volume, and keeps each further oversized volume from costing as much work as the first.
const smallGrowth = 16 << 10

// config translates the volumes that are used. With an error, it still returns the volumes that it could
// translate.
func (t volumeTranslator) config(ctx context.Context, used map[string]bool) (volumes.Config, error) {
	cfg := volumes.Config{User: volumes.User{
		PodID:          string(t.pod.UID),
		Pod:            t.pod.Name,
		Namespace:      t.pod.Namespace,
		ServiceAccount: t.pod.Spec.ServiceAccountName,
	}}
	if sc := t.pod.Spec.SecurityContext; sc != nil && sc.FSGroup != nil {
		cfg.FSGroup = sc.FSGroup
		cfg.FSGroupAlways = sc.FSGroupChangePolicy == nil ||
			*sc.FSGroupChangePolicy == corev1.FSGroupChangeAlways
	}
	cfg.Tokens = t.volumeToken
	files := 0
	for _, size := range t.peakSizes {
		files += size
	}
	var failed error
	exceeded := false
	for i := range t.pod.Spec.Volumes {
		spec := &t.pod.Spec.Volumes[i]
		if !used[spec.Name] || spec.Image != nil { // the runtime mounts images
			continue
		}
		room := maxFiles - files
		if exceeded {
			room = min(room, smallGrowth)
		}
		t.projector.reserved = maxFiles - t.peakSizes[spec.Name] - room
		v, err := t.volume(ctx, spec)
		if missing := fstab.Check(pathOnNode(v)); missing != nil {
			failed = errors.Join(missing, failed) // `wherry status` reads the beginning
			continue
		}
		if err == nil && v.Files != nil {
			files += max(v.Files.Size()-t.peakSizes[spec.Name], 0)
		}
		if errors.Is(err, errTooLarge) {
			if exceeded { // already reported
				continue
			}
			exceeded = true
		}
		switch {
		case err == nil:
			t.shiftIDs(v)
			cfg.Volumes = append(cfg.Volumes, v)
		case claims.Of(t.pod, spec) != "":
			failed = errors.Join(failed, err)
		default:
			//nolint:staticcheck // the event's text
			failed = errors.Join(failed,
				fmt.Errorf("MountVolume.SetUp failed for volume %q : %w", spec.Name, err))
		}
	}
	return cfg, failed
}

// pathOnNode returns the path that a host path or a PersistentVolume of the type local names, or "".
func pathOnNode(v volumes.Volume) string {
	switch {
	case v.Host != nil:
		return v.Host.Path
	case v.Persistent != nil && v.Persistent.Driver == local.PathsName:
		return v.Persistent.Handle
	default:
		return ""
	}
}

// shiftIDs gives the files of a volume in memory the host's IDs of the pod's users.
func (t volumeTranslator) shiftIDs(v volumes.Volume) {
	switch {
	case !inMemory(t.pod, v.Name):
	case v.Files != nil:
		v.Files.FirstID = int64(t.firstID)
	default:
		v.Empty.FirstID = int64(t.firstID)
	}
}

// volume translates one volume. Unsupported kinds are rejected by name.
func (t volumeTranslator) volume(ctx context.Context, v *corev1.Volume) (volumes.Volume, error) {
	out := volumes.Volume{Name: v.Name}
	var err error
	switch {
	case v.EmptyDir != nil:
		out.Empty = &volumes.Empty{Memory: v.EmptyDir.Medium == corev1.StorageMediumMemory}
		if v.EmptyDir.SizeLimit != nil {
			out.Empty.Size = v.EmptyDir.SizeLimit.Value()
		}
		limit := podLimits(t.pod).Memory
		unlimitedOrLarger := out.Empty.Size <= 0 || out.Empty.Size > limit
		if out.Empty.Memory && limit > 0 && unlimitedOrLarger {
			out.Empty.Size = limit
		}
		out.Empty.PageSize, err = pageSize(&t.pod.Spec, v.EmptyDir.Medium)
	case v.HostPath != nil:
		out.Host = &volumes.Host{Path: v.HostPath.Path}
		out.Host.Bound, err = boundOf(t.pod, v.Name)
		err = errors.Join(t.checkDirectories(v.HostPath.Path), err)
		if v.HostPath.Type != nil {
			out.Host.Type = string(*v.HostPath.Type)
		}
	case v.ConfigMap != nil:
		f := &volumes.Files{}
		err = t.projector.configMapFiles(f, v.ConfigMap.Name, v.ConfigMap.Items, v.ConfigMap.DefaultMode,
			v.ConfigMap.Optional)
		out.Files = f
	case v.Secret != nil:
		f := &volumes.Files{Memory: true}
		err = t.projector.secretFiles(f, v.Secret.SecretName, v.Secret.Items, v.Secret.DefaultMode,
			v.Secret.Optional)
		out.Files = f
	case v.DownwardAPI != nil:
		f := &volumes.Files{}
		err = t.projector.downwardFiles(f, v.DownwardAPI.Items, v.DownwardAPI.DefaultMode)
		out.Files = f
	case v.Projected != nil:
		out.Files, err = t.projector.projected(ctx, v.Name, v.Projected)
	case claims.Of(t.pod, v) != "":
		return t.claimed(v)
	case v.CSI != nil:
		out.Persistent, err = t.inlineVolume(v)
	case v.NFS != nil:
		out.Persistent = &volumes.Persistent{
			Name:       t.inlineName(v),
			Driver:     nfs.Name,
			Attributes: storage.NFSAttributes(v.NFS),
			ReadOnly:   v.NFS.ReadOnly,
			Inline:     true,
		}
	case v.GitRepo != nil:
		return out, errors.New("volumes of this type are not supported")
	default:
		//nolint:staticcheck // a name
		return out, errors.New("Kubernetes has CSI drivers for volumes of this type: install the driver and use a claim")
	}
	return out, err
}

// pageSize returns the size of the huge pages of an emptyDir, or 0 for another medium.
func pageSize(spec *corev1.PodSpec, medium corev1.StorageMedium) (int64, error) {
	suffix, ok := strings.CutPrefix(string(medium), string(corev1.StorageMediumHugePages))
	if !ok {
		return 0, nil
	}
	named := podspec.PageSize(corev1.ResourceName("hugepages" + suffix))
	var sizes []int64
	for name := range podspec.Requests(spec) {
		if page := podspec.PageSize(name); page > 0 && (suffix == "" || page == named) {
			sizes = append(sizes, page)
		}
	}
	if len(sizes) != 1 {
		return 0, fmt.Errorf("medium %s: must name one size of huge pages that the pod requests, such as HugePages-2Mi", medium)
	}
	return sizes[0], nil
}

// checkDirectories returns an error while a directory that the pod uses is being restored, and if mounting a path would create
// a lost directory anew.
func (t volumeTranslator) checkDirectories(mounted string) error {
	for _, dir := range t.cluster.Fenced(t.pod.Namespace) {
		if hostdirs.Uses(&t.pod.Spec, dir) {
			return fmt.Errorf("directory %s is being restored", dir)
		}
	}
	for dir := path.Clean(mounted); dir != path.Dir(dir); dir = path.Dir(dir) {
		if t.cluster.IsLost(t.pod.Namespace, dir) {
			return fmt.Errorf("directory %s is missing, but was backed up: mount its disk, run `wherry -n %s restore`, or create it "+
				"to begin empty", dir, t.pod.Namespace)
		}
	}
	return nil
}

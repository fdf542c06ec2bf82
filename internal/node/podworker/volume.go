package podworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/node/storage"
	"github.com/wherry-project/wherry/internal/volumes"
	"github.com/wherry-project/wherry/internal/volumes/nfs"
)

// Volumes creates and removes a pod's volumes.
type Volumes interface {
	// Apply creates or updates the volumes in cfg and returns their paths by name.
	Apply(ctx context.Context, cfg volumes.Config) (map[string]string, error)
	// SubPath returns a path that shows the relative path sub of a volume for one mount; it never
	// leads out of the volume. Another call for the same mount replaces the previous path. In a
	// volume with files from the API nothing is created: an empty directory takes the place of a
	// missing path.
	SubPath(ctx context.Context, podID, mount, volume, sub string, files bool) (string, error)
	// Mountpoint creates a mount point in such a volume for source, a file or directory of the
	// node; "" means a directory. Updates of the files keep it.
	Mountpoint(volume, path, source string) error
	// Remove removes a pod's volumes; it is no error if there are none.
	Remove(ctx context.Context, podID string) error
}

// maxFiles limits the total bytes in a pod's ConfigMap, Secret, downward API and projected
// volumes. A spec can refer to one object thousands of times.
const maxFiles = 64 << 20

var errTooLarge = fmt.Errorf("the pod's configMap, secret, downwardAPI and projected volumes would have more than %d bytes in total",
	maxFiles)

func checkSize(files int) error {
	if files > maxFiles {
		return errTooLarge
	}
	return nil
}

// volumeNames returns the volumes that containers use as directories, as devices or for variables.
func volumeNames(list ...*corev1.Container) map[string]bool {
	used := map[string]bool{}
	for _, c := range list {
		for _, m := range c.VolumeMounts {
			used[m.Name] = true
		}
		for _, d := range c.VolumeDevices {
			used[d.Name] = true
		}
		for _, e := range c.Env {
			if e.ValueFrom != nil && e.ValueFrom.FileKeyRef != nil {
				used[e.ValueFrom.FileKeyRef.VolumeName] = true
			}
		}
	}
	return used
}

// addVolumes sets up the volumes that an ephemeral container is the first to use.
func (w *Worker) addVolumes(ctx context.Context, spec *corev1.Container) error {
	for name := range volumeNames(spec) {
		if _, ok := w.state.volumes[name]; !ok && imageSource(w.pod, name) == nil {
			return w.makeVolumes(ctx, spec)
		}
	}
	return nil
}

// makeVolumes translates the volumes that containers use, and applies them. An ephemeral container counts only while it runs
// or is starting, so that its volumes never hold back the other containers.
func (w *Worker) makeVolumes(ctx context.Context, starting ...*corev1.Container) error {
	running := slices.DeleteFunc(ephemeral(w.pod), func(c *corev1.Container) bool { return !w.state.containers[c.Name].current.running() })
	used := volumeNames(slices.Concat(allContainers(w.pod), running, starting)...)
	cfg := volumes.Config{User: volumes.User{
		PodID: string(w.pod.UID), Pod: w.pod.Name, Namespace: w.pod.Namespace, ServiceAccount: w.pod.Spec.ServiceAccountName,
	}}
	if sc := w.pod.Spec.SecurityContext; sc != nil && sc.FSGroup != nil {
		cfg.FSGroup = sc.FSGroup
		cfg.FSGroupAlways = sc.FSGroupChangePolicy == nil || *sc.FSGroupChangePolicy == corev1.FSGroupChangeAlways
	}
	cfg.Tokens = w.volumeToken
	files := 0
	var failed error // keep updating the other volumes: a token in them may expire soon
	for i := range w.pod.Spec.Volumes {
		name := w.pod.Spec.Volumes[i].Name
		if !used[name] || w.pod.Spec.Volumes[i].Image != nil { // the runtime mounts images
			continue
		}
		v, err := w.volume(ctx, &w.pod.Spec.Volumes[i])
		if err == nil && inMemory(w.pod, name) {
			if v.Files != nil {
				v.Files.FirstID = int64(w.state.firstID)
			} else {
				v.Empty.FirstID = int64(w.state.firstID)
			}
		}
		if err == nil && v.Files != nil {
			files += v.Files.Size()
			err = checkSize(files)
		}
		if claims.Of(w.pod, &w.pod.Spec.Volumes[i]) != "" && err != nil {
			failed = errors.Join(failed, err)
			continue
		}
		if err != nil {
			//nolint:staticcheck // the event's text
			failed = errors.Join(failed, fmt.Errorf("MountVolume.SetUp failed for volume %q : %w", name, err))
			if errors.Is(err, errTooLarge) { // each further volume could cost as much work
				break
			}
			continue
		}
		cfg.Volumes = append(cfg.Volumes, v)
	}
	paths := map[string]string{}
	if len(cfg.Volumes) > 0 {
		var err error
		if paths, err = w.node.Volumes.Apply(ctx, cfg); err != nil {
			failed = errors.Join(failed, fmt.Errorf("%s failed for %w", mountStep(err), err))
		}
	}
	if failed != nil {
		return failed
	}
	w.state.volumes, w.state.volumesDone = paths, true
	w.note(func(m *Measured) { m.Volumes = paths })
	return nil
}

// mountStep returns the kubelet's name for the step that failed.
func mountStep(err error) string {
	var staging *volumes.StageError
	var block *volumes.BlockError
	switch {
	case errors.As(err, &block):
		return "MapVolume.MapPodDevice"
	case errors.As(err, &staging):
		return "MountVolume.MountDevice"
	}
	return "MountVolume.SetUp"
}

// mountReason returns the reason of the Event about a failure of makeVolumes.
func mountReason(err error) string {
	if _, ok := errors.AsType[*volumes.BlockError](err); ok {
		return failedMap
	}
	return failedMount
}

// volume translates one volume. Unsupported kinds are rejected by name.
func (w *Worker) volume(ctx context.Context, v *corev1.Volume) (volumes.Volume, error) {
	out := volumes.Volume{Name: v.Name}
	var err error
	switch {
	case v.EmptyDir != nil:
		out.Empty = &volumes.Empty{Memory: v.EmptyDir.Medium == corev1.StorageMediumMemory}
		if v.EmptyDir.SizeLimit != nil {
			out.Empty.Size = v.EmptyDir.SizeLimit.Value()
		}
		if limit := podLimits(w.pod).Memory; out.Empty.Memory && limit > 0 && (out.Empty.Size <= 0 || limit < out.Empty.Size) {
			out.Empty.Size = limit
		}
		out.Empty.PageSize, err = pageSize(&w.pod.Spec, v.EmptyDir.Medium)
	case v.HostPath != nil:
		out.Host = &volumes.Host{Path: v.HostPath.Path}
		if v.HostPath.Type != nil {
			out.Host.Type = string(*v.HostPath.Type)
		}
	case v.ConfigMap != nil:
		f := &volumes.Files{}
		err = w.configMapFiles(f, v.ConfigMap.Name, v.ConfigMap.Items, v.ConfigMap.DefaultMode, v.ConfigMap.Optional)
		out.Files = f
	case v.Secret != nil:
		f := &volumes.Files{Memory: true}
		err = w.secretFiles(f, v.Secret.SecretName, v.Secret.Items, v.Secret.DefaultMode, v.Secret.Optional)
		out.Files = f
	case v.DownwardAPI != nil:
		f := &volumes.Files{}
		err = w.downwardFiles(f, v.DownwardAPI.Items, v.DownwardAPI.DefaultMode)
		out.Files = f
	case v.Projected != nil:
		out.Files, err = w.projected(ctx, v.Name, v.Projected)
	case claims.Of(w.pod, v) != "":
		return w.claimed(v)
	case v.CSI != nil:
		out.Persistent, err = w.inlineVolume(v)
	case v.NFS != nil:
		out.Persistent = &volumes.Persistent{
			Name: w.inlineName(v), Driver: nfs.Name, Attributes: storage.NFSAttributes(v.NFS), ReadOnly: v.NFS.ReadOnly, Inline: true,
		}
	case v.GitRepo != nil:
		return out, errors.New("volumes of this type are not supported")
	default:
		//nolint:staticcheck // a name
		return out, errors.New("Kubernetes has CSI drivers for volumes of this type: install the driver and use a claim")
	}
	return out, err
}

func mode(item, all *int32) uint32 {
	if m := cmp.Or(item, all); m != nil {
		return uint32(*m) //nolint:gosec // validated to 0-0777
	}
	return 0o644
}

// keyed adds the selected keys of data as files.
func keyed(f *volumes.Files, data map[string][]byte, items []corev1.KeyToPath, all *int32, optional *bool, what string) error {
	if len(items) == 0 {
		for k, v := range data {
			f.Add(k, v, mode(nil, all))
		}
		return nil
	}
	for _, it := range items {
		v, ok := data[it.Key]
		if !ok {
			if ptr.Deref(optional, false) {
				continue
			}
			return fmt.Errorf("references non-existent %s key: %s", what, it.Key)
		}
		f.Add(it.Path, v, mode(it.Mode, all))
		if err := checkSize(f.Size()); err != nil {
			return err
		}
	}
	return nil
}

func (w *Worker) configMapFiles(f *volumes.Files, name string, items []corev1.KeyToPath, all *int32, optional *bool) error {
	cm, ok := w.node.Cluster.ConfigMap(w.pod.Namespace, name)
	if !ok {
		return unless(optional, fmt.Errorf("configmap %q not found", name))
	}
	data := map[string][]byte{}
	for k, v := range cm.Data {
		data[k] = []byte(v)
	}
	for k, v := range cm.BinaryData {
		data[k] = v
	}
	return keyed(f, data, items, all, optional, "config")
}

func (w *Worker) secretFiles(f *volumes.Files, name string, items []corev1.KeyToPath, all *int32, optional *bool) error {
	s, ok := w.node.Cluster.Secret(w.pod.Namespace, name)
	if !ok {
		return unless(optional, fmt.Errorf("secret %q not found", name))
	}
	return keyed(f, s.Data, items, all, optional, "secret")
}

func (w *Worker) downwardFiles(f *volumes.Files, items []corev1.DownwardAPIVolumeFile, all *int32) error {
	for _, it := range items {
		var value string
		var err error
		switch {
		case it.FieldRef != nil:
			value, err = w.field(it.FieldRef.FieldPath)
		case it.ResourceFieldRef != nil:
			value, err = w.resource(w.spec(it.ResourceFieldRef.ContainerName), it.ResourceFieldRef)
		}
		if err != nil {
			return err
		}
		f.Add(it.Path, []byte(value), mode(it.Mode, all))
		if err := checkSize(f.Size()); err != nil {
			return err
		}
	}
	return nil
}

func (w *Worker) projected(ctx context.Context, name string, p *corev1.ProjectedVolumeSource) (*volumes.Files, error) {
	f := &volumes.Files{Memory: true}
	for i, s := range p.Sources {
		var err error
		switch {
		case s.ConfigMap != nil:
			err = w.configMapFiles(f, s.ConfigMap.Name, s.ConfigMap.Items, p.DefaultMode, s.ConfigMap.Optional)
		case s.Secret != nil:
			err = w.secretFiles(f, s.Secret.Name, s.Secret.Items, p.DefaultMode, s.Secret.Optional)
		case s.DownwardAPI != nil:
			err = w.downwardFiles(f, s.DownwardAPI.Items, p.DefaultMode)
		case s.ServiceAccountToken != nil:
			err = w.tokenFile(ctx, f, s.ServiceAccountToken, p.DefaultMode)
		case s.ClusterTrustBundle != nil:
			err = w.bundleFile(f, s.ClusterTrustBundle, p.DefaultMode)
		case s.PodCertificate != nil:
			err = w.certificateFiles(ctx, f, fmt.Sprintf("%s[%d]", name, i), s.PodCertificate, p.DefaultMode)
		default:
			err = errors.New("this node does not know a source of the projected volume; upgrade noded")
		}
		if err == nil {
			err = checkSize(f.Size())
		}
		if err != nil {
			return nil, err
		}
	}
	return f, nil
}

// tokenFile adds a token of the pod's service account.
func (w *Worker) tokenFile(ctx context.Context, f *volumes.Files, t *corev1.ServiceAccountTokenProjection, all *int32) error {
	if w.node.Token == nil {
		return fmt.Errorf("this node cannot request tokens")
	}
	token, err := w.node.Token(ctx, w.pod, t)
	if err != nil {
		return fmt.Errorf("fetch the token of service account %q: %w", w.pod.Spec.ServiceAccountName, err)
	}
	w.addCredential(f, t.Path, token, all)
	return nil
}

// addCredential adds a file. If all containers run as the same user, only that user can read the file; if the volume has a
// group, the group can read it too.
func (w *Worker) addCredential(f *volumes.Files, path, text string, all *int32) {
	user, one := onlyUser(w.pod)
	sc := w.pod.Spec.SecurityContext
	switch {
	case one:
		f.AddOwned(path, []byte(text), 0o600, user)
	case sc != nil && sc.FSGroup != nil:
		f.Add(path, []byte(text), 0o600)
	default:
		f.Add(path, []byte(text), mode(nil, all))
	}
}

// onlyUser returns the user that all containers run as, if the spec sets a single one.
func onlyUser(p *corev1.Pod) (int64, bool) {
	var user *int64
	for _, c := range everyContainer(p) {
		own := (*int64)(nil)
		if sc := p.Spec.SecurityContext; sc != nil {
			own = sc.RunAsUser
		}
		if sc := c.SecurityContext; sc != nil && sc.RunAsUser != nil {
			own = sc.RunAsUser
		}
		if own == nil || user != nil && *user != *own {
			return 0, false
		}
		user = own
	}
	if user == nil {
		return 0, false
	}
	return *user, true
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

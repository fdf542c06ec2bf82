package translate

import (
	"cmp"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/cli/compose/names"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// storage decides where the data of the project's mounts are.
type storage struct {
	*translation
	// claimNames has the names of claims, and claimOf the name for each value of projects.SourceAnnotation.
	claimNames names.Set
	claimOf    map[string]string
	// mounts caches mountsOf.
	mounts map[string][]mount
	// binds has the decision for each source of a bind mount.
	binds map[string]decision
}

// decision is the place of a bind mount's data, or else the reason why they have none.
type decision struct {
	Choice
	problem, remedy string
}

// mount is an entry of `volumes`, or a VOLUME of an image. owner is the service that declares it.
type mount struct {
	types.ServiceVolumeConfig
	owner   string
	ofImage bool
}

// The first sizes of claims, which grow by themselves. Most VOLUMEs that a file leaves uncovered stay nearly empty.
const (
	firstSize        = "5Gi"
	firstSizeOfImage = "1Gi"
)

func newStorage(t *translation) *storage {
	s := &storage{
		translation: t,
		claimNames:  names.Set{},
		claimOf:     map[string]string{},
		mounts:      map[string][]mount{},
		binds:       map[string]decision{},
	}
	for _, c := range t.opts.Claims {
		if source := c.Annotations[projects.SourceAnnotation]; source != "" {
			s.claimNames.Reserve(c.Name, source)
			// A copy of a claim may have its annotation. The choice must not depend on the order of the list.
			if first := s.claimOf[source]; first == "" || s.existing(first).CreationTimestamp.After(c.CreationTimestamp.Time) {
				s.claimOf[source] = c.Name
			}
		}
	}
	for _, key := range sortedKeys(t.project.Volumes) {
		if source, name := s.volumeSource(key); s.claimOf[source] == "" {
			s.claimNames.Reserve(name, source)
		}
	}
	s.chooseBinds()
	return s
}

// volumeSource identifies a named volume as Docker does, by its full name, and returns the name that its claim should have.
func (s *storage) volumeSource(key string) (source, name string) {
	full := s.project.Volumes[key].Name
	if short, ok := strings.CutPrefix(full, s.project.Name+"_"); ok {
		return "volume:" + short, short
	}
	return "named-volume:" + full, full
}

func (s *storage) existing(name string) *corev1.PersistentVolumeClaim {
	if i := slices.IndexFunc(s.opts.Claims, func(c corev1.PersistentVolumeClaim) bool { return c.Name == name }); i >= 0 {
		return &s.opts.Claims[i]
	}
	return nil
}

// addClaim adds c as the claim for a source, unless the source has one already, and returns the source's claim.
func (s *storage) addClaim(source, name string, c Claim) Claim {
	if s.claimOf[source] == "" {
		s.claimOf[source] = s.claimNames.Take(name, source)
	}
	name = s.claimOf[source]
	if i := slices.IndexFunc(s.out.Claims, func(c Claim) bool { return c.Object.Name == name }); i >= 0 {
		return s.out.Claims[i]
	}
	size := resource.MustParse(firstSize)
	if c.OfImage {
		size = resource.MustParse(firstSizeOfImage)
	}
	for _, key := range []string{name, c.Volume} {
		if chosen, ok := s.opts.Sizes[key]; ok {
			size = chosen
			c.Sized = true
		}
	}
	class := claims.LocalClass
	if s.opts.Replicated {
		class = claims.ReplicatedClass
	}
	c.Object = &corev1.PersistentVolumeClaim{
		TypeMeta:   core("PersistentVolumeClaim"),
		ObjectMeta: s.meta(name),
		Spec: corev1.PersistentVolumeClaimSpec{
			AccessModes:      []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce},
			Resources:        corev1.VolumeResourceRequirements{Requests: corev1.ResourceList{corev1.ResourceStorage: size}},
			StorageClassName: &class,
		},
	}
	c.Object.Annotations = map[string]string{projects.SourceAnnotation: source, claims.Grow: "true"}
	s.out.Claims = append(s.out.Claims, c)
	return c
}

// fillable reports whether the node can copy an image's files into a claim.
func (s *storage) fillable(name string) bool {
	c := s.existing(name)
	if c == nil {
		return true
	}
	class := *cmp.Or(c.Spec.StorageClassName, new(claims.LocalClass))
	builtIn := class == claims.LocalClass || class == claims.LocalPathClass || class == claims.ReplicatedClass
	return builtIn && !slices.Contains(c.Spec.AccessModes, corev1.ReadWriteMany)
}

func (s *storage) checkSizes() {
	for name := range s.opts.Sizes {
		if !slices.ContainsFunc(s.out.Claims, func(c Claim) bool { return c.Object.Name == name || c.Volume == name }) {
			s.about("").warn("--size", "ignored for "+name+", which is no volume or claim of the project", "")
		}
	}
}

func ownMounts(owner string, config types.ContainerSpec) []mount {
	var out []mount
	for _, v := range config.Volumes {
		v.Target = path.Clean(v.Target)
		if v.Type == types.VolumeTypeBind {
			v.Source = filepath.Clean(v.Source)
		}
		out = append(out, mount{ServiceVolumeConfig: v, owner: owner})
	}
	return out
}

// mountsOf returns the mounts of a service: from volumes_from, from volumes, and the image's VOLUMEs that no other mount covers.
// Of two mounts with the same target, the later one counts.
func (s *storage) mountsOf(service string) []mount {
	if mounts, ok := s.mounts[service]; ok {
		return mounts
	}
	s.mounts[service] = nil // ends a loop of volumes_from
	config := s.all[service]
	var mounts []mount
	for _, from := range config.VolumesFrom {
		name, readOnly := strings.CutSuffix(strings.TrimSuffix(from, ":rw"), ":ro")
		if other, refers := s.referredService(name); refers {
			name = other
		}
		if _, ok := s.all[name]; !ok {
			s.about(service).refuse("volumes_from", from+" is no service of this project", "name the volumes in `volumes`")
			continue
		}
		for _, m := range s.mountsOf(name) {
			m.ReadOnly = m.ReadOnly || readOnly
			if m.Type != types.VolumeTypeTmpfs {
				mounts = append(mounts, m)
			}
		}
	}
	mounts = lastByTarget(append(mounts, ownMounts(service, config.ContainerSpec)...))
	for _, target := range slices.Sorted(slices.Values(s.opts.Images[ImageName(s.project.Name, config)].Volumes)) {
		target = path.Clean("/" + target)
		covered := slices.ContainsFunc(mounts, func(m mount) bool { return m.Target == target }) ||
			slices.ContainsFunc(config.Tmpfs, func(entry string) bool { return tmpfsTarget(entry) == target })
		if !covered && target != "/" {
			volume := types.ServiceVolumeConfig{Type: types.VolumeTypeVolume, Target: target}
			mounts = append(mounts, mount{ServiceVolumeConfig: volume, owner: service, ofImage: true})
		}
	}
	s.mounts[service] = mounts
	return mounts
}

func lastByTarget(mounts []mount) []mount {
	var out []mount
	for _, m := range mounts {
		out = append(slices.DeleteFunc(out, func(earlier mount) bool { return earlier.Target == m.Target }), m)
	}
	return out
}

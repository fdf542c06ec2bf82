package podworker

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/base/messages"
	"github.com/wherry-project/wherry/internal/volumes"
)

// projector makes the files of one version of a pod's configMap, secret, downwardAPI and projected volumes.
type projector struct {
	pod          *corev1.Pod
	cluster      Cluster
	downward     downwardAPI
	token        TokenSource  // may be nil
	certificates Certificates // may be nil
	event        func(kind, reason, message string)
	reserved     int // the bytes of maxFiles that the volume may not use
}

func mode(item, all *int32) uint32 {
	if m := cmp.Or(item, all); m != nil {
		return uint32(*m)
	}
	return 0o644
}

// keyed adds the selected keys of data as files.
func (j projector) keyed(
	f *volumes.Files, data map[string][]byte, items []corev1.KeyToPath, all *int32, optional *bool, what string,
) error {
	if len(items) == 0 {
		for k, v := range data {
			f.Add(k, v, mode(nil, all))
			if err := checkSize(j.reserved + f.Size()); err != nil {
				return err
			}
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
		if err := checkSize(j.reserved + f.Size()); err != nil {
			return err
		}
	}
	return nil
}

func (j projector) configMapFiles(
	f *volumes.Files, name string, items []corev1.KeyToPath, all *int32, optional *bool,
) error {
	cm, ok := j.cluster.ConfigMap(j.pod.Namespace, name)
	if !ok {
		return unless(optional, messages.MissingConfig(messages.ConfigMap, name))
	}
	return j.keyed(f, selectedData(cm, items), items, all, optional, "config")
}

// selectedData returns the keys of a ConfigMap that items name, or all keys if there are no items. Hundreds of a pod's sources can
// each name one key of a large ConfigMap.
func selectedData(cm *corev1.ConfigMap, items []corev1.KeyToPath) map[string][]byte {
	data := map[string][]byte{}
	if len(items) == 0 {
		for key, text := range cm.Data {
			data[key] = []byte(text)
		}
		maps.Copy(data, cm.BinaryData)
		return data
	}
	for _, item := range items {
		if _, isCopied := data[item.Key]; isCopied {
			continue
		}
		if value, ok := cm.BinaryData[item.Key]; ok {
			data[item.Key] = value
		} else if text, ok := cm.Data[item.Key]; ok {
			data[item.Key] = []byte(text)
		}
	}
	return data
}

func (j projector) secretFiles(
	f *volumes.Files, name string, items []corev1.KeyToPath, all *int32, optional *bool,
) error {
	s, ok := j.cluster.Secret(j.pod.Namespace, name)
	if !ok {
		return unless(optional, messages.MissingConfig(messages.Secret, name))
	}
	return j.keyed(f, s.Data, items, all, optional, "secret")
}

func (j projector) downwardFiles(f *volumes.Files, items []corev1.DownwardAPIVolumeFile, all *int32) error {
	for _, it := range items {
		var value string
		var err error
		switch {
		case it.FieldRef != nil:
			value, err = j.downward.field(it.FieldRef.FieldPath)
		case it.ResourceFieldRef != nil:
			value, err = j.downward.resource(containerSpec(j.pod, it.ResourceFieldRef.ContainerName),
				it.ResourceFieldRef)
		}
		if err != nil {
			return err
		}
		f.Add(it.Path, []byte(value), mode(it.Mode, all))
		if err := checkSize(j.reserved + f.Size()); err != nil {
			return err
		}
	}
	return nil
}

func (j projector) projected(
	ctx context.Context, name string, p *corev1.ProjectedVolumeSource,
) (*volumes.Files, error) {
	f := &volumes.Files{Memory: true}
	for i, s := range p.Sources {
		var err error
		switch {
		case s.ConfigMap != nil:
			err = j.configMapFiles(f, s.ConfigMap.Name, s.ConfigMap.Items, p.DefaultMode,
				s.ConfigMap.Optional)
		case s.Secret != nil:
			err = j.secretFiles(f, s.Secret.Name, s.Secret.Items, p.DefaultMode, s.Secret.Optional)
		case s.DownwardAPI != nil:
			err = j.downwardFiles(f, s.DownwardAPI.Items, p.DefaultMode)
		case s.ServiceAccountToken != nil:
			err = j.tokenFile(ctx, f, s.ServiceAccountToken, p.DefaultMode)
		case s.ClusterTrustBundle != nil:
			err = j.bundleFile(f, s.ClusterTrustBundle, p.DefaultMode)
		case s.PodCertificate != nil:
			err = j.certificateFiles(ctx, f, fmt.Sprintf("%s[%d]", name, i), s.PodCertificate, p.DefaultMode)
		default:
			err = errors.New("this node does not know a source of the projected volume; upgrade noded")
		}
		if err == nil {
			err = checkSize(j.reserved + f.Size())
		}
		if err != nil {
			return nil, err
		}
	}
	return f, nil
}

// tokenFile adds a token of the pod's service account.
func (j projector) tokenFile(
	ctx context.Context, f *volumes.Files, t *corev1.ServiceAccountTokenProjection, all *int32,
) error {
	if j.token == nil {
		return fmt.Errorf("this node cannot request tokens")
	}
	token, err := j.token(ctx, j.pod, t)
	if err != nil {
		return fmt.Errorf("fetch the token of service account %q: %w", j.pod.Spec.ServiceAccountName, err)
	}
	j.addCredential(f, t.Path, token, all)
	return nil
}

// addCredential adds a file. If all containers run as the same user, only that user can read the file; if
// the volume has a group, the group can read it too.
func (j projector) addCredential(f *volumes.Files, path, text string, all *int32) {
	user, single := onlyUser(j.pod)
	sc := j.pod.Spec.SecurityContext
	switch {
	case single:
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
		if own == nil {
			return 0, false // the image decides
		}
		if user != nil && *user != *own {
			return 0, false
		}
		user = own
	}
	if user == nil {
		return 0, false
	}
	return *user, true
}

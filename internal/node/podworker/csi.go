package podworker

import (
	"context"
	"crypto/sha256"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/node/storage"
	"github.com/wherry-project/wherry/internal/volumes"
)

// inlineName returns a name for a volume that is part of the pod's spec.
func (t volumeTranslator) inlineName(v *corev1.Volume) string {
	return fmt.Sprintf("csi-%x", sha256.Sum256([]byte(string(t.pod.UID)+v.Name)))
}

// inlineVolume returns a volume of a CSI driver that is part of the pod's spec.
func (t volumeTranslator) inlineVolume(v *corev1.Volume) (*volumes.Persistent, error) {
	s := v.CSI
	// The API checks the name too. Another name could select a built-in driver, whose volumes Pod Security
	// may forbid.
	if errs := podspec.ValidateDriverName(s.Driver, field.NewPath("csi", "driver")); len(errs) > 0 {
		return nil, errs.ToAggregate()
	}
	id := t.inlineName(v)
	out := &volumes.Persistent{
		Name:       id,
		Driver:     s.Driver,
		Handle:     id,
		Attributes: s.VolumeAttributes,
		Access:     string(corev1.ReadWriteOnce),
		ReadOnly:   s.ReadOnly != nil && *s.ReadOnly,
		Inline:     true,
	}
	if s.FSType != nil {
		out.FSType = *s.FSType
	}
	if s.NodePublishSecretRef == nil {
		return out, nil
	}
	var err error
	out.Secrets.Publish, err = storage.SecretData(t.cluster.Secret,
		&corev1.SecretReference{Namespace: t.pod.Namespace, Name: s.NodePublishSecretRef.Name})
	return out, err
}

// volumeToken returns a token of the pod's service account for the driver of a volume.
func (t volumeTranslator) volumeToken(ctx context.Context, audience string, seconds *int64) (string, error) {
	return t.token(ctx, t.pod, &corev1.ServiceAccountTokenProjection{
		Audience:          audience,
		ExpirationSeconds: seconds,
	})
}

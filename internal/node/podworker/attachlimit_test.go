package podworker

import (
	"context"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/volumes"
)

type fullNode struct{ Volumes }

func (fullNode) Apply(context.Context, volumes.Config) (map[string]string, error) {
	return nil, &volumes.StageError{Err: volumes.ErrAttachLimit}
}

func TestAttachLimitRejectsThePod(t *testing.T) {
	inBubble(t, func(b *bed) {
		b.node.Volumes = fullNode{b.node.Volumes}
		c := con("a")
		c.VolumeMounts = []corev1.VolumeMount{{Name: "v", MountPath: "/v"}}
		p := podOf(corev1.RestartPolicyAlways, c)
		p.Spec.Volumes = []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}}
		b.run(p)
		b.is(p, "Failed(VolumeAttachmentLimitExceeded)")
	})
}

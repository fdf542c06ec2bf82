package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/testkit/cost"
)

// Pod Security does not refuse templates, so every tenant can name paths of the nodes.
func TestPathsOfATemplateDelayNoStatus(t *testing.T) {
	volume := func(i int, path string) corev1.Volume {
		v := corev1.Volume{Name: fmt.Sprintf("%05d", i)}
		v.HostPath = &corev1.HostPathVolumeSource{Path: path}
		return v
	}
	var many, deep []corev1.Volume
	var deepMounts []corev1.VolumeMount
	for i := range 30_000 {
		many = append(many, volume(i, "/a"))
	}
	for i := range 1200 {
		deep = append(deep, volume(i, fmt.Sprint(strings.Repeat("/a", 510), i)))
		deepMounts = append(deepMounts, corev1.VolumeMount{Name: deep[i].Name})
	}
	for _, tt := range []struct {
		name    string
		volumes []corev1.Volume
		mounts  []corev1.VolumeMount
	}{
		{"many mounts", many, slices.Repeat([]corev1.VolumeMount{{Name: many[0].Name}}, len(many))},
		{"deep paths", deep, deepMounts},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inCluster(t, func(c *cluster) {
				d := &appsv1.Deployment{ObjectMeta: metav1.ObjectMeta{Namespace: "blog", Name: "web"}}
				d.Spec.Template.Spec = corev1.PodSpec{Volumes: tt.volumes, Containers: []corev1.Container{{VolumeMounts: tt.mounts}}}
				c.put("deployments.apps", d)
				snap, err := c.localSnapshot(c.t.Context())
				if err != nil {
					c.t.Fatal(err)
				}
				cost.Bound(c.t, func() {
					if len(omittedPaths(snap, []string{""})) == 0 {
						c.t.Error("no path is listed as omitted")
					}
				})
			})
		})
	}
}

package podspec_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api/podspec"
)

func TestValidateBackupDirectories(t *testing.T) {
	for _, tt := range []struct {
		path, listed string
		readOnly     bool
		says         string
	}{
		{"/home/jane/wiki/data/", "data", false, ""},
		{"/run/media/usb/photos", "data", false, ""},
		{"/var/lib/wherry-apps", "data", false, ""},
		{"/srv/app", "other", false, "no such hostPath volume"},
		{"/srv/app", "data", true, "for writing"},
		{"/srv/a\nb", "data", false, "control characters"},
		{"srv", "data", false, "absolute"},
		{"/", "data", false, "files of the system"},
		{"/var", "data", false, "files of the system"},
		{"/srv/../etc/cron.d", "data", false, "files of the system"},
		{"/home/jane", "data", false, "files of the system"},
		{"/home/jane/.ssh", "data", false, "files of the system"},
		{"/var/lib/wherry/noded", "data", false, "files of the system"},
	} {
		source := corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: tt.path}}
		spec := &corev1.PodSpec{
			Volumes:    []corev1.Volume{{Name: "data", VolumeSource: source}},
			Containers: []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "data", ReadOnly: tt.readOnly}}}},
		}
		annotations := map[string]string{podspec.BackupDirectories: tt.listed}
		errs := podspec.ValidateAnnotations(annotations, spec, field.NewPath("annotations"))
		if valid := len(errs) == 0; valid != (tt.says == "") || !strings.Contains(fmt.Sprint(errs), tt.says) {
			t.Errorf("%q: got %v, want %q", tt.path, errs, tt.says)
		}
		if paths := podspec.DirectoriesOf(annotations, spec); len(paths)+len(errs) != 1 {
			t.Errorf("%q: got the directories %q with the errors %v", tt.path, paths, errs)
		}
		if len(podspec.ValidateOptionsUpdate(annotations, nil)) == 0 {
			t.Errorf("%q: the annotation can be added to an existing pod", tt.path)
		}
	}
}

package claims

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"sigs.k8s.io/yaml"
)

func TestFormatRoom(t *testing.T) {
	for bytes, want := range map[int64]string{-1 << 30: "0", 200: "200", 503316479: "479Mi", 9<<30 + 1: "9Gi"} {
		if got := FormatRoom(bytes); got != want {
			t.Errorf("FormatRoom(%d) = %q, want %q", bytes, got, want)
		}
	}
}

func TestLocalRefusal(t *testing.T) {
	const snapshot = "apiGroup: snapshot.storage.k8s.io, kind: VolumeSnapshot, name: s"
	class := &storagev1.StorageClass{VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer)}
	for _, tt := range []struct{ name, spec, want string }{
		{"a populator", "{dataSourceRef: {apiGroup: example.com, kind: Archive, name: a}}", ""},
		{"a foreign snapshot", "{dataSourceRef: {namespace: other, " + snapshot + "}}", "same namespace"},
		{"a foreign claim", "{dataSourceRef: {namespace: other, kind: PersistentVolumeClaim, name: a}}", "same namespace"},
		{"read-only from a snapshot", "{accessModes: [ReadOnlyMany], dataSource: {" + snapshot + "}}", ""},
		{"read-only and empty", "{accessModes: [ReadOnlyMany]}", "ReadOnlyMany"},
		{"shared from a snapshot", "{accessModes: [ReadWriteMany], dataSource: {" + snapshot + "}}", "ReadWriteMany"},
	} {
		var c corev1.PersistentVolumeClaim
		if err := yaml.UnmarshalStrict([]byte(tt.spec), &c.Spec); err != nil {
			t.Fatal(err)
		}
		if got := LocalRefusal(class, &c); (got == "") != (tt.want == "") || !strings.Contains(got, tt.want) {
			t.Errorf("%s: the refusal is %q, want %q", tt.name, got, tt.want)
		}
	}
}

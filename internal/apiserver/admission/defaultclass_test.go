package admission_test

import (
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
)

func TestDefaultClasses(t *testing.T) {
	const (
		claims, ingresses = "persistentvolumeclaims", "ingresses.networking.k8s.io"
		disks, entries    = "storageclasses.storage.k8s.io", "ingressclasses.networking.k8s.io"
		beta              = "storageclass.beta.kubernetes.io/is-default-class"
	)
	table := kinds()
	class := func(resource, name, mark, created string) [2]string {
		return [2]string{resource, `{metadata: {name: ` + name + `, annotations: {` + mark + `}, creationTimestamp: "` + created + `"}}`}
	}
	const isDisk = `storageclass.kubernetes.io/is-default-class: "true"`
	const isEntry = `ingressclass.kubernetes.io/is-default-class: "true"`
	const old, young = "2026-01-01T00:00:00Z", "2026-01-02T00:00:00Z"
	disk, entry := class(disks, "disk", isDisk, old), class(entries, "entry", isEntry, old)
	for name, tt := range map[string]struct {
		classes        [][2]string
		resource, text string
		want           string // the class afterwards; "-" means none
	}{
		"claim":               {[][2]string{disk}, claims, "{}", "disk"},
		"claim with a class":  {[][2]string{disk}, claims, "{spec: {storageClassName: other}}", "other"},
		"claim with no class": {[][2]string{disk}, claims, `{spec: {storageClassName: ""}}`, ""},
		"claim with an annotation": {[][2]string{disk}, claims,
			"{metadata: {annotations: {volume.beta.kubernetes.io/storage-class: x}}}", "-"},
		"no default disk": {[][2]string{class(disks, "disk", `a: "true"`, old), entry}, claims, "{}", "-"},
		"beta":            {[][2]string{class(disks, "disk", beta+`: "true"`, old)}, claims, "{}", "disk"},
		"not true":        {[][2]string{class(disks, "disk", beta+`: "yes"`, old)}, claims, "{}", "-"},
		"newest disk": {[][2]string{disk, class(disks, "new", isDisk, young), class(disks, "new2", isDisk, young),
			class(disks, "z", isDisk, old)}, claims, "{}", "new"},

		"ingress":              {[][2]string{entry, disk}, ingresses, "{}", "entry"},
		"ingress with a class": {[][2]string{entry}, ingresses, "{spec: {ingressClassName: other}}", "other"},
		"ingress with an annotation": {[][2]string{entry}, ingresses,
			"{metadata: {annotations: {kubernetes.io/ingress.class: nginx}}}", "-"},
		"no default entry": {[][2]string{disk}, ingresses, "{}", "-"},
		"newest entry":     {[][2]string{entry, class(entries, "new", isEntry, young)}, ingresses, "{}", "new"},
	} {
		t.Run(name, func(t *testing.T) {
			k, _ := table.ByKey(tt.resource)
			obj := read(t, k, tt.text)
			obj.SetNamespace("live")
			r := &admission.Request{Kind: k, Operation: admission.Create, Object: obj,
				Snapshot: with(t, table, append(tt.classes, [2]string{"namespaces", liveNS})...)}
			if _, err := admission.BuiltIn().Admit(t.Context(), r); err != nil {
				t.Fatal(err)
			}
			if got := classOf(r.Object); got != tt.want {
				t.Errorf("the class is %q, want %q", got, tt.want)
			}
		})
	}
}

// classOf returns the class of a claim or Ingress, or "-".
func classOf(obj api.Object) string {
	var name *string
	switch o := obj.(type) {
	case *corev1.PersistentVolumeClaim:
		name = o.Spec.StorageClassName
	case *networkingv1.Ingress:
		name = o.Spec.IngressClassName
	}
	if name == nil {
		return "-"
	}
	return *name
}

func TestClusterSettings(t *testing.T) {
	table := kinds()
	k, _ := table.ByKey("configmaps")
	snap := with(t, table, [2]string{"namespaces", liveNS},
		[2]string{"namespaces", "{metadata: {name: kube-system}, status: {phase: Active}}"},
		[2]string{"configmaps", `{metadata: {name: wherry, namespace: kube-system}, data: {default-unreachable-toleration-seconds: "7"}}`})
	for _, op := range []string{admission.Create, admission.Update} {
		for text, refused := range map[string]bool{
			"{metadata: {name: wherry, namespace: kube-system}, data: {node-monitor-grace-period: 1s}}":  true,
			"{metadata: {name: wherry, namespace: kube-system}, data: {node-monitor-grace-period: 10s}}": false,
			"{metadata: {name: wherry, namespace: live}, data: {node-monitor-grace-period: 1s}}":         false,
			"{metadata: {name: other, namespace: kube-system}, data: {node-monitor-grace-period: 1s}}":   false,
		} {
			r := &admission.Request{Kind: k, Operation: op, Object: read(t, k, text), Snapshot: snap}
			_, err := admission.BuiltIn().Admit(t.Context(), r)
			if refused != (err != nil) ||
				refused && !strings.Contains(err.Error(), `ConfigMap "wherry" is invalid: data[node-monitor-grace-period]`) {
				t.Errorf("%s of %s: %v, want a refusal: %v", op, text, err, refused)
			}
		}
	}
	pods, _ := table.ByKey("pods")
	r := &admission.Request{Kind: pods, Operation: admission.Create, Snapshot: snap,
		Object: read(t, pods, "metadata: {name: p, namespace: live}")}
	if _, err := admission.BuiltIn().Admit(t.Context(), r); err != nil {
		t.Fatal(err)
	}
	for i, want := range []int64{300, 7} {
		if got := *r.Object.(*corev1.Pod).Spec.Tolerations[i].TolerationSeconds; got != want {
			t.Errorf("toleration %d is for %d s, want %d", i, got, want)
		}
	}
}

package podworker

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"sigs.k8s.io/yaml"
)

// TestClaims checks which claims a pod may mount, and how their volumes are passed to the drivers.
func TestClaims(t *testing.T) {
	read := func(text string, into any) {
		t.Helper()
		if err := yaml.UnmarshalStrict([]byte(text), into); err != nil {
			t.Fatal(text, err)
		}
	}
	const (
		claim = `{metadata: {namespace: demo, name: data, uid: u}, spec: {volumeName: pv}, status: {phase: Bound}}`
		csi   = `{metadata: {name: pv}, spec: {capacity: {storage: 5}, accessModes: [ReadWriteOnce], claimRef: {uid: u}, csi: {driver: ` +
			`d, volumeHandle: h}}}`
		device = `{metadata: {name: pv}, spec: {volumeMode: Block, claimRef: {uid: u}, local: {path: /dev/x}}}`
		own    = `spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}], containers: [{name: c, %s}]}`
		mounts = `volumeMounts: [{name: v, mountPath: /v}]`
	)
	with := func(s, old, new string) string { return strings.Replace(s, old, new, 1) }
	for name, tt := range map[string]struct{ claim, volume, container, want string }{
		"csi":       {claim, csi, mounts, "d h 5 ReadWriteOnce"},
		"block":     {claim, device, "volumeDevices: [{name: v, devicePath: /v}]", "kubernetes.io/local-volume /dev/x 0 "},
		"host path": {claim, with(csi, "csi: {driver: d, volumeHandle: h}", "hostPath: {path: /x}"), mounts, "/x"},
		"host path with options": {claim, with(csi, "csi: {driver: d, volumeHandle: h}", "hostPath: {path: /x}, mountOptions: [ro]"),
			mounts,
			"remove spec.mountOptions"},
		"options by annotation": {claim,
			strings.NewReplacer("name: pv", "name: pv, annotations: {volume.beta.kubernetes.io/mount-options: 'a,b'}",
				"spec: {", "spec: {mountOptions: [c], ").Replace(csi), mounts, "ReadWriteOnce [a b]"},
		"no claim":     {`{}`, csi, mounts, `persistentvolumeclaims "data" not found`},
		"deleted":      {with(claim, "uid: u", `uid: u, deletionTimestamp: "2030-01-01T00:00:00Z"`), csi, mounts, "PVC is being deleted"},
		"not bound":    {with(claim, "Bound", "Pending"), csi, mounts, "PVC is not bound"},
		"no volume":    {claim, `{}`, mounts, `persistentvolumes "pv" not found`},
		"another's":    {claim, with(csi, "uid: u", "uid: x"), mounts, "does not point to the claim"},
		"foreign data": {with(claim, "pv}", "foreign}"), with(csi, "name: pv", "name: foreign"), mounts, "another namespace"},
		"wrong mode":   {claim, device, mounts, "has volumeMode Block, but is specified in volumeMounts"},
		"host device": {claim, with(device, "local:", "hostPath:"), "volumeDevices: [{name: v, devicePath: /v}]",
			"hostPath does not support volumeMode Block"},
		"wrong mode2": {claim, csi, "volumeDevices: [{name: v, devicePath: /v}]",
			"has volumeMode Filesystem, but is specified in volumeDevices"},
		"other node": {claim, with(csi, "spec: {", `spec: {nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions:
			[{key: kubernetes.io/hostname, operator: In, values: [n2]}]}]}}, `), mounts, "no matching NodeSelectorTerms"},
		"old type": {claim, with(csi, "csi: {driver: d, volumeHandle: h}", "iscsi: {iqn: x}"), mounts, "install the driver"},
	} {
		t.Run(name, func(t *testing.T) {
			p := &corev1.Pod{}
			c := &corev1.PersistentVolumeClaim{}
			v := &corev1.PersistentVolume{}
			read(`{metadata: {namespace: demo, name: p}, `+fmt.Sprintf(own, tt.container)+`}`, p)
			read(tt.claim, c)
			read(strings.ReplaceAll(tt.volume, "\t", " "), v)
			w, cl := lone(t, p)
			cl.claims = map[string]*corev1.PersistentVolumeClaim{c.Namespace + "/" + c.Name: c}
			cl.persistent = map[string]*corev1.PersistentVolume{v.Name: v}
			out, err := w.volumes.translator(w.record).volume(t.Context(), &p.Spec.Volumes[0])
			got := fmt.Sprint(err)
			if out.Host != nil {
				got = out.Host.Path
			} else if d := out.Persistent; d != nil {
				got = fmt.Sprint(d.Driver, " ", d.Handle, " ", d.Size, " ", d.Access, " ", d.Options)
			}
			if !strings.Contains(got, tt.want) {
				t.Errorf("%s, want %s", got, tt.want)
			}
		})
	}
}

func TestGroupOfAVolume(t *testing.T) {
	for annotation, want := range map[string][]int{"777": {777}, "0": {0}, "": nil, "-1": nil, "staff": nil, "4294967296": nil} {
		p := &corev1.Pod{}
		p.Namespace = "demo"
		p.Spec.Volumes = []corev1.Volume{{Name: "v"}, {Name: "other"}}
		p.Spec.Volumes[0].PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}
		c := &corev1.PersistentVolumeClaim{}
		c.UID = "u"
		c.Spec.VolumeName = "pv"
		c.Status.Phase = corev1.ClaimBound
		v := &corev1.PersistentVolume{}
		v.Annotations = map[string]string{"pv.beta.kubernetes.io/gid": annotation}
		v.Spec.ClaimRef = &corev1.ObjectReference{UID: c.UID}
		w, cl := lone(t, p)
		cl.claims = map[string]*corev1.PersistentVolumeClaim{"demo/data": c}
		cl.persistent = map[string]*corev1.PersistentVolume{"pv": v}
		if got := w.volumes.translator(w.record).groups(); !slices.Equal(got, want) {
			t.Errorf("the annotation %q gives the groups %v, want %v", annotation, got, want)
		}
	}
}

// TestForeignEphemeralClaim checks that a pod cannot mount a claim that only has the name of its ephemeral
// volume's claim.
func TestForeignEphemeralClaim(t *testing.T) {
	p := &corev1.Pod{}
	c := &corev1.PersistentVolumeClaim{}
	p.Namespace = "demo"
	p.Name = "web"
	c.Namespace = "demo"
	c.Name = "web-v"
	w, cl := lone(t, p)
	cl.claims = map[string]*corev1.PersistentVolumeClaim{"demo/web-v": c}
	_, err := w.volumes.translator(w.record).volume(t.Context(),
		&corev1.Volume{Name: "v", VolumeSource: corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}})
	if want := "PVC demo/web-v was not created for pod demo/web (pod is not owner)"; !strings.HasSuffix(fmt.Sprint(err), want) {
		t.Errorf("error %v, want %s", err, want)
	}
}

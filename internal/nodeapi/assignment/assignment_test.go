package assignment

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"google.golang.org/protobuf/types/known/anypb"
	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
)

// record returns an object's record, as a store holds it.
func record(t testing.TB, obj api.Object) *api.Record {
	t.Helper()
	b, err := obj.Marshal()
	if err != nil {
		t.Fatal(err)
	}
	r := &api.Record{Key: KeyOf(obj), UID: string(obj.GetUID()), Revision: 7}
	r.SetBytes(b)
	return r
}

// received returns an object as node n1 receives it.
func received[T api.Object](t testing.TB, obj T) T {
	t.Helper()
	r := record(t, obj)
	got, err := Decode(new(Encoder).Encode(r, "n1"))
	if err != nil {
		t.Fatal(err)
	}
	if got.GetResourceVersion() != "7" {
		t.Errorf("%s has resourceVersion %q", r.Key, got.GetResourceVersion())
	}
	got.SetResourceVersion("")
	return got.(T)
}

func meta(name string) metav1.ObjectMeta {
	return metav1.ObjectMeta{
		Namespace: "demo", Name: name, UID: "u-1", Labels: map[string]string{"a": "b"},
		Annotations: map[string]string{"last-applied": "{}"},
		ManagedFields: []metav1.ManagedFieldsEntry{{Manager: "kubectl",
			FieldsV1: metav1.NewFieldsV1(`{"f:metadata":{"f:labels":{"f:application":{},"f:component":{}}}}`)}},
	}
}

func node(name string) *corev1.Node {
	n := &corev1.Node{ObjectMeta: meta(name)}
	n.Namespace = ""
	n.Spec.PodCIDR, n.Spec.PodCIDRs = "10.244.1.0/24", []string{"10.244.1.0/24"}
	n.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeHostName, Address: name},
		{Type: corev1.NodeInternalIP, Address: "10.0.0.2"}}
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue,
		Message: "kubelet is posting ready status"}}
	return n
}

func same(t *testing.T, got, want api.Object) {
	t.Helper()
	if g, w := fmt.Sprint(got), fmt.Sprint(want); g != w {
		t.Errorf("received\n%s\nwant\n%s", g, w)
	}
}

func TestFieldsThatAreSent(t *testing.T) {
	other := node("n2")
	want := &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n2", UID: "u-1"}, Spec: other.Spec,
		Status: corev1.NodeStatus{Addresses: other.Status.Addresses}}
	same(t, received(t, other), want)
	other.Annotations[MACAddresses], want.Annotations = "02:00:00:00:00:01", map[string]string{MACAddresses: "02:00:00:00:00:01"}
	same(t, received(t, other), want)

	service := &corev1.Service{ObjectMeta: meta("web")}
	service.Annotations[corev1.AnnotationLoadBalancerSourceRangesKey] = "10.0.0.0/8"
	service.Annotations["wherry.dev/dns-aliases"] = "my_web"
	sent := service.DeepCopy()
	delete(sent.Annotations, "last-applied")
	sent.ManagedFields = nil
	same(t, received(t, service), sent)

	own := node("n1")
	full := own.DeepCopy()
	full.ManagedFields = nil
	same(t, received(t, own), full)

	ready, host, zone, port := true, "db-0", "z", int32(8080)
	slice := &discoveryv1.EndpointSlice{ObjectMeta: meta("web-x"), AddressType: discoveryv1.AddressTypeIPv4,
		Ports: []discoveryv1.EndpointPort{{Port: &port}}}
	small := &discoveryv1.EndpointSlice{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "web-x", Labels: slice.Labels},
		AddressType: slice.AddressType, Ports: slice.Ports}
	for _, address := range []string{"10.244.1.2", "10.244.1.3"} {
		e := discoveryv1.Endpoint{Addresses: []string{address}, Conditions: discoveryv1.EndpointConditions{Ready: &ready}, Hostname: &host}
		e.NodeName, e.Hints = &host, &discoveryv1.EndpointHints{ForZones: []discoveryv1.ForZone{{Name: zone}}}
		small.Endpoints = append(small.Endpoints, e)
		e.Zone, e.TargetRef = &zone, &corev1.ObjectReference{Kind: "Pod", Name: "web"}
		slice.Endpoints = append(slice.Endpoints, e)
	}
	same(t, received(t, slice), small)

	cidr := &networkingv1.ServiceCIDR{}
	cidr.Name, cidr.Spec.CIDRs = "more", []string{"10.97.0.0/16"}
	same(t, received(t, cidr), cidr)
}

func TestChangesOfFieldsThatAreNotSent(t *testing.T) {
	old, now := node("n2"), node("n2")
	before := record(t, old)
	now.Status.Conditions[0].Status = corev1.ConditionFalse
	unready := record(t, now)
	unready.Revision++
	now.Status.Addresses[1].Address = "10.0.0.3"
	moved := record(t, now)
	moved.Revision += 2
	var e Encoder // caches its encodings for other nodes
	for _, tt := range []struct {
		name string
		now  *api.Record
		node string
		same bool
	}{
		{"the readiness of another node", unready, "n1", true}, {"the node's own readiness", unready, "n2", false},
		{"another node's address", moved, "n1", false}, {"the readiness of another node, again", unready, "n3", true},
	} {
		if got := e.Same(before, tt.now, tt.node); got != tt.same {
			t.Errorf("%s: same %v, want %v", tt.name, got, tt.same)
		}
	}
}

func TestDeletionOfAServiceIsSent(t *testing.T) {
	s := &corev1.Service{ObjectMeta: meta("web")}
	s.DeletionTimestamp = new(metav1.Now())
	if received(t, s).DeletionTimestamp == nil {
		t.Error("the node would go on serving the addresses of a deleted Service")
	}
}

func TestMalformedRecord(t *testing.T) {
	r := record(t, node("n2"))
	r.SetBytes([]byte{0xff, 0xff})
	if _, err := Decode(new(Encoder).Encode(r, "n1")); err == nil {
		t.Error("decoded")
	}
}

func TestUnknownKind(t *testing.T) {
	if _, err := Decode(&anypb.Any{TypeUrl: "type.googleapis.com/k8s.io.api.core.v9.Pod"}); !errors.Is(err, ErrUnknownKind) {
		t.Errorf("error %v", err)
	}
}

// TestPodNames checks all places in which a pod can name an object, and that each kind is in the
// table.
func TestPodNames(t *testing.T) {
	class := "gvisor"
	env := func(name string) []corev1.EnvVar {
		return []corev1.EnvVar{
			{ValueFrom: &corev1.EnvVarSource{
				SecretKeyRef: &corev1.SecretKeySelector{LocalObjectReference: corev1.LocalObjectReference{Name: name}},
			}},
			{ValueFrom: &corev1.EnvVarSource{
				ConfigMapKeyRef: &corev1.ConfigMapKeySelector{LocalObjectReference: corev1.LocalObjectReference{Name: name}},
			}},
			{Value: "x"},
		}
	}
	from := []corev1.EnvFromSource{
		{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "from"}}},
		{ConfigMapRef: &corev1.ConfigMapEnvSource{LocalObjectReference: corev1.LocalObjectReference{Name: "from"}}},
	}
	volume := func(name string, s corev1.VolumeSource) corev1.Volume {
		return corev1.Volume{Name: name, VolumeSource: s}
	}
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "p"}, Spec: corev1.PodSpec{
		ServiceAccountName: "app", RuntimeClassName: &class,
		ImagePullSecrets: []corev1.LocalObjectReference{{Name: "pull"}, {Name: "pull"}, {}},
		InitContainers:   []corev1.Container{{Env: env("init")}}, Containers: []corev1.Container{{Env: env("app"), EnvFrom: from}},
		EphemeralContainers: []corev1.EphemeralContainer{{EphemeralContainerCommon: corev1.EphemeralContainerCommon{Env: env("debug")}}},
		Volumes: []corev1.Volume{
			volume("a",
				corev1.VolumeSource{
					ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: "mounted"}},
				}),
			volume("b", corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "mounted"}}),
			volume("c", corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}),
			volume("d", corev1.VolumeSource{Ephemeral: &corev1.EphemeralVolumeSource{}}),
			volume("i",
				corev1.VolumeSource{CSI: &corev1.CSIVolumeSource{NodePublishSecretRef: &corev1.LocalObjectReference{Name: "inline"}}}),
			volume("e", corev1.VolumeSource{Projected: &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{
				{ConfigMap: &corev1.ConfigMapProjection{LocalObjectReference: corev1.LocalObjectReference{Name: "projected"}}},
				{Secret: &corev1.SecretProjection{LocalObjectReference: corev1.LocalObjectReference{Name: "projected"}}},
			}}}),
		},
	}}
	var got []string
	for _, key := range PodNames(p) {
		got = append(got, key.String())
		if KindOf(key.Resource) == nil {
			t.Errorf("%s is not in the table", key)
		}
	}
	slices.Sort(got)
	want := []string{
		"configmaps/demo/app", "configmaps/demo/debug", "configmaps/demo/from", "configmaps/demo/init", "configmaps/demo/mounted",
		"configmaps/demo/projected",
		"persistentvolumeclaims/demo/data", "persistentvolumeclaims/demo/p-d", "runtimeclasses.node.k8s.io/gvisor",
		"secrets/demo/app", "secrets/demo/debug", "secrets/demo/from", "secrets/demo/init", "secrets/demo/inline", "secrets/demo/mounted",
		"secrets/demo/projected", "secrets/demo/pull",
		"serviceaccounts/demo/app",
	}
	if !slices.Equal(got, want) {
		t.Errorf("names %q, want %q", got, want)
	}
}

// BenchmarkStatusOfOther measures the cost of a status update, for each node that does not receive the
// update.
func BenchmarkStatusOfOther(b *testing.B) {
	n := node("n2")
	for i := range 50 {
		n.Status.Images = append(n.Status.Images,
			corev1.ContainerImage{Names: []string{fmt.Sprintf("registry.example.com/team/web@sha256:%064d", i),
				fmt.Sprintf("registry.example.com/team/web:%d", i)}, SizeBytes: 1 << 27})
	}
	old := record(b, n)
	n.Status.Conditions[0].Status = corev1.ConditionFalse
	now := record(b, n)
	now.Revision++
	var e Encoder
	for b.Loop() {
		if !e.Same(old, now, "n1") {
			b.Fatal("changed")
		}
	}
	b.ReportMetric(float64(now.Len()), "bytes-whole")
	b.ReportMetric(float64(len(e.Encode(now, "n1").GetValue())), "bytes-sent")
}

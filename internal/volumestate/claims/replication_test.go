package claims

import (
	"maps"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// replicatedVolume returns a volume of 100 bytes with the primary a and the secondary b, at epoch 7.
func replicatedVolume() (*corev1.PersistentVolume, Replication) {
	c := &corev1.PersistentVolumeClaim{}
	c.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("100")}
	r := NewReplication("a", "b", 7)
	return WithReplication(LocalVolume("v", c, &storagev1.StorageClass{}, "a"), r), r
}

func TestFormerNodeHoldsTheVolumeWithoutReportOrSpace(t *testing.T) {
	v, r := replicatedVolume()
	r.Reports = map[string]Report{"a": {Port: 1}, "b": {Port: 2}}
	r.Primary = "c"
	r.Secondary = "a"
	v = WithReplication(v, r)
	got, _ := ReplicationOf(v)
	if want := map[string]Report{"a": {Port: 1}}; !maps.Equal(got.Reports, want) || len(r.Reports) != 2 {
		t.Errorf("stored reports %v, and the argument has %v; want %v, and an unchanged argument", got.Reports, r.Reports, want)
	}
	if Home(v) != "c" || !slices.Equal(Holders(v), []string{"a", "b", "c"}) {
		t.Errorf("home %s, holders %v; want c, and a, b, c", Home(v), Holders(v))
	}
	used := LocalUsage(slices.Values([]*corev1.PersistentVolume{v}))
	if want := map[string]int64{"a": 100, "c": 100}; !maps.Equal(used, want) {
		t.Errorf("usage %v, want %v", used, want)
	}
	if plain := WithoutReplication(v); !slices.Equal(Holders(plain), []string{"c"}) {
		t.Errorf("holders of the plain volume %v, want c", Holders(plain))
	}
}

func TestSecondaryIsReadyUnlessDeclinedAtThisEpoch(t *testing.T) {
	_, r := replicatedVolume()
	node := &corev1.Node{}
	if r.SecondaryReady(nil) || r.SecondaryReady(node) {
		t.Error("a node that is missing or not ready counts as ready")
	}
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	r.Declined = r.Epoch
	if r.SecondaryReady(node) {
		t.Error("a declined secondary counts as ready")
	}
	r.Epoch++
	if !r.SecondaryReady(node) {
		t.Error("the secondary is still declined at the next epoch")
	}
}

func TestValidateReplication(t *testing.T) {
	type volume = corev1.PersistentVolume
	for _, c := range []struct {
		name   string
		record func(*Replication)
		volume func(*volume)
		want   string
	}{
		{name: "report", record: func(r *Replication) { r.Reports = map[string]Report{"a": {Port: 1}} }},
		{name: "next epoch", record: func(r *Replication) { r.Epoch, r.Secret = 8, "S3" }},
		{name: "rewound", record: func(r *Replication) { r.Epoch = 6 }, want: "may not fall"},
		{name: "same epoch", record: func(r *Replication) { r.Failed = true }, want: "must raise the epoch"},
		{name: "other ID", record: func(r *Replication) { r.Epoch, r.ID = 8, "X" }, want: "immutable"},
		{name: "option as secret", record: func(r *Replication) { r.Epoch, r.Secret = 8, "--x" }, want: "letters and digits"},
		{name: "same node twice", record: func(r *Replication) { r.Epoch, r.Secondary = 8, "a" }, want: "another node"},
		{name: "list as node", record: func(r *Replication) { r.Epoch, r.Secondary = 8, "b,c" }, want: "another node"},
		{name: "no JSON", volume: func(v *volume) { v.Annotations[ReplicationAnnotation] = "" }, want: "JSON"},
		{name: "other driver", volume: func(v *volume) { v.Spec.CSI.Driver = "x" }, want: "only for volumes"},
		{name: "other affinity", volume: func(v *volume) { v.Spec.NodeAffinity = OnHost("b") }, want: "must name the primary"},
		{name: "copies dropped", volume: func(v *volume) { SetCopies(v, nil) }, want: "must list"},
		{name: "copies of a deleted volume dropped", volume: func(v *volume) { SetCopies(v, nil); v.DeletionTimestamp = &metav1.Time{} }},
	} {
		old, r := replicatedVolume()
		if c.record != nil {
			c.record(&r)
		}
		v := WithReplication(old, r)
		if c.volume != nil {
			c.volume(v)
		}
		errs := append(ValidateReplication(v), ValidateReplicationUpdate(v, old)...)
		if (len(errs) == 0) != (c.want == "") || len(errs) > 0 && !strings.Contains(errs[0].Detail, c.want) {
			t.Errorf("%s: got %v, want %q", c.name, errs, c.want)
		}
	}
}

func TestLimitedReportIsStable(t *testing.T) {
	got := Report{Size: -1, Percent: 200, Plain: "\n", Problem: "\x1b\n!" + strings.Repeat("ä", maxReportProblem)}.Limited()
	want := Report{Percent: 100, Problem: "  !" + strings.Repeat("ä", (maxReportProblem-3)/2)}
	if got != want || got.Limited() != got {
		t.Errorf("got %+v, and then %+v; want %+v", got, got.Limited(), want)
	}
}

func TestClassParameters(t *testing.T) {
	for _, c := range []struct {
		parameters map[string]string
		accepted   bool
	}{
		{map[string]string{ReplicasParameter: "1"}, true},
		{map[string]string{ReplicasParameter: "2"}, true},
		{map[string]string{ReplicasParameter: "3"}, false},
		{map[string]string{"type": "ssd"}, false},
		{map[string]string{ReplicasParameter: "2", "type": "ssd"}, false},
	} {
		class := &storagev1.StorageClass{
			Provisioner: LocalDriver, Parameters: c.parameters, VolumeBindingMode: new(storagev1.VolumeBindingWaitForFirstConsumer),
		}
		if why := LocalRefusal(class, &corev1.PersistentVolumeClaim{}); (why == "") != c.accepted {
			t.Errorf("parameters %v: refusal %q, want accepted %t", c.parameters, why, c.accepted)
		}
	}
}

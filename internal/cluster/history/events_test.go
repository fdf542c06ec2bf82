package history

import (
	"fmt"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodeapi/volumedata"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/testkit/fakedisks"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/points"
	"github.com/wherry-project/wherry/internal/volumestate/transfers"
)

// An event is a part of the past of the namespace shop. No controller runs, so events write straight to the store.
type event = func(*bed)

const volumesResource = "persistentvolumes"

func keyOf(resource, name string) api.Key {
	if resource == volumesResource || resource == "nodes" || resource == "namespaces" {
		return api.Key{Resource: resource, Name: name}
	}
	return api.Key{Resource: resource, Namespace: "shop", Name: name}
}

func (b *bed) state() *store.Snapshot { return b.store.Mem().Snapshot() }

func (b *bed) commit(change store.Change) {
	b.Helper()
	_, err := b.store.Commit(b.Context(), store.Command{Changes: []store.Change{change}})
	b.no(err)
}

// live lets events happen, ten minutes apart.
func (b *bed) live(events ...event) {
	for _, e := range events {
		e(b)
		time.Sleep(10 * time.Minute)
	}
}

func all(events ...event) event { return func(b *bed) { b.live(events...) } }

func edited[T api.Object](resource, name string, edit func(T)) event {
	return func(b *bed) {
		obj := b.state().Lookup(keyOf(resource, name)).DeepCopyObject().(T)
		edit(obj)
		kind, _ := b.state().Codec().Kinds().Of(obj)
		r, err := kind.Record(obj)
		b.no(err)
		b.commit(store.Change{Op: store.Put, Key: r.Key, Record: r})
	}
}

func removed(resource, name string) event {
	return func(b *bed) { b.commit(store.Change{Op: store.Delete, Key: keyOf(resource, name)}) }
}

func applied(resource, manifest string) event {
	return func(b *bed) {
		kind, _ := b.state().Codec().Kinds().ByKey(resource)
		obj := kind.New()
		b.no(yaml.UnmarshalStrict([]byte("{"+manifest+"}"), obj))
		obj.SetNamespace(keyOf(resource, "").Namespace)
		b.create(obj)
	}
}

func annotated(node, key, value string) event {
	return edited("nodes", node, func(n *corev1.Node) { metav1.SetMetaDataAnnotation(&n.ObjectMeta, key, value) })
}

func room(node string, mebibytes int64) event {
	return annotated(node, claims.LocalCapacity, fmt.Sprint(mebibytes<<20))
}

// joined adds a node that is ready.
func joined(node string, mebibytes int64) event {
	return func(b *bed) {
		if b.nodes[node] == nil {
			b.create(&corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: node}})
		}
		b.nodes[node] = &fakedisks.Disk{Volumes: map[string]int64{}}
		ready := edited("nodes", node, func(n *corev1.Node) {
			n.Spec.Taints = nil
			n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
		})
		b.live(ready, room(node, mebibytes), annotated(node, claims.ReplicaSupport, claims.ReplicasSupported))
	}
}

func down(node string) event { return func(b *bed) { b.nodes[node].Away = true } }

func backup(names ...string) event { return func(b *bed) { b.backups.BackUp(b, "shop", names...) } }

// bound adds a claim of 1Gi, whose volume on n1 has 600Mi of data.
func bound(name, volume string) event {
	return func(b *bed) {
		claim := newClaim(name)
		claim.Labels = map[string]string{"app": "db"}
		claim.Annotations = map[string]string{claims.BindCompleted: "yes"}
		claim.Spec.VolumeName = volume
		class := &storagev1.StorageClass{ReclaimPolicy: new(corev1.PersistentVolumeReclaimDelete)}
		v := claims.LocalVolume(volume, b.create(claim).(*corev1.PersistentVolumeClaim), class, "n1")
		v.Annotations[claims.HasData] = "true"
		b.create(v)
		b.nodes["n1"].Volumes[volume] = 600 << 20
	}
}

func (b *bed) volume(name string) *corev1.PersistentVolume {
	return b.state().Lookup(keyOf(volumesResource, name)).(*corev1.PersistentVolume).DeepCopy()
}

func wiped(volume string) event { return func(b *bed) { delete(b.nodes["n1"].Volumes, volume) } }

// purged removes a volume, its claim and its data.
func purged(volume string) event {
	return func(b *bed) {
		b.live(removed(claimsResource, b.volume(volume).Spec.ClaimRef.Name), removed(volumesResource, volume), wiped(volume))
	}
}

// copied gives a node a signed copy of a volume, on which the image db:1 has run.
func copied(volume, node string, form points.Form, suffix string) event {
	return func(b *bed) {
		v := b.volume(volume)
		ref := v.Spec.ClaimRef
		stamp := claims.Stamp{Namespace: "shop", NamespaceUID: b.namespace, Claim: ref.Name, ClaimUID: ref.UID, Volume: volume, Node: node}
		stamp.Images = []string{"db=db:1"}
		stamp.Class = v.Spec.StorageClassName
		stamp.Template = claims.TemplateDigest(v)
		stamp.MaxBytes = v.Spec.Capacity.Storage().Value()
		stamp.Replicated = claims.Replicated(v)
		report := points.Report{Form: form, Handle: volume, Stamp: stamp.Sign([]byte(secret)), Suffix: suffix, Time: time.Now()}
		disk := b.nodes[node]
		disk.Copies = append(disk.Copies, volumedata.CopyProto(report))
		ref.Name += suffix
		if form == points.Trash {
			v.DeletionTimestamp = new(metav1.Now())
		}
		if claims.Replicated(v) {
			v.Annotations = map[string]string{claims.WasReplicated: "true"}
		}
		if !transfers.IsReleased(v) {
			disk.Deleted = append(disk.Deleted, v)
		}
	}
}

func trashed(volume string) event { return all(copied(volume, "n1", points.Trash, ""), purged(volume)) }

// offered lets a node list data of a claim named data, without a stamp.
func offered(volume, node, namespace string) event {
	return func(b *bed) {
		v := claims.LocalVolume(volume, newClaim("data"), &storagev1.StorageClass{}, node)
		v.Spec.ClaimRef.Namespace = namespace
		b.nodes[node].Deleted = append(b.nodes[node].Deleted, v)
	}
}

// changed edits the volume v.
func changed(edit func(*corev1.PersistentVolume)) event { return edited(volumesResource, "v", edit) }

func released(b *bed) {
	b.live(removed(claimsResource, "data"), changed(func(v *corev1.PersistentVolume) {
		v.Spec.PersistentVolumeReclaimPolicy = corev1.PersistentVolumeReclaimRetain
		v.Status.Phase = corev1.VolumeReleased
	}))
}

func during(kind claims.TransferKind, node string) event {
	return changed(func(v *corev1.PersistentVolume) {
		next, _ := claims.Begin(v, node, claims.Transfer{Kind: kind}) // nothing stands in its way
		*v = *next
	})
}

// replicated gives the volume v a secondary on n2, which is in sync unless edits change that.
func replicated(edits ...func(*claims.Replication)) event {
	return changed(func(v *corev1.PersistentVolume) {
		r := claims.NewReplication("n1", "n2", 1)
		r.InSync = true
		r.Reports = map[string]claims.Report{"n1": {Promoted: true, Complete: true}, "n2": {Complete: true}}
		for _, edit := range edits {
			edit(&r)
		}
		*v = *claims.WithReplication(v, r)
	})
}

func podSpec(names ...string) string {
	var volumes string
	for _, name := range names {
		volumes += fmt.Sprintf("{name: %s, persistentVolumeClaim: {claimName: %[1]s}},", name)
	}
	return `containers: [{name: db, image: "db:1", envFrom: [{secretRef: {name: login}}], volumeMounts: [{name: data, mountPath: /d}]}],
volumes: [` + volumes + "]"
}

// inUse adds the pod db-0 on n1.
func inUse(controlled bool) event {
	return applied("pods", fmt.Sprintf(`metadata: {name: db-0, ownerReferences: [{apiVersion: apps/v1, kind: StatefulSet, name: db, uid: u,
controller: %v}]}, spec: {nodeName: n1, %s}`, controlled, podSpec("data")))
}

// deployed adds the Deployment db and its Secret.
func deployed(names ...string) event {
	return all(applied("secrets", "metadata: {name: login}, stringData: {word: old}"), applied("deployments.apps",
		"metadata: {name: db}, spec: {selector: {matchLabels: {a: b}}, "+
			"template: {metadata: {labels: {a: b}}, spec: {"+podSpec(names...)+"}}}"))
}

func updated(b *bed) {
	b.live(edited("secrets", "login", func(s *corev1.Secret) { s.Data["word"] = []byte("new") }),
		edited("deployments.apps", "db", func(d *appsv1.Deployment) { d.Spec.Template.Spec.Containers[0].Image = "db:2" }))
}

func namespaceLost(b *bed) {
	snap := b.state()
	for resource := range snap.Resources() {
		for r := range snap.Scan(resource, "shop", api.Key{}) {
			removed(resource, r.Name)(b)
		}
	}
	for r := range snap.Scan(volumesResource, "", api.Key{}) {
		removed(volumesResource, r.Name)(b)
	}
	removed("namespaces", "shop")(b)
}

func namespaceCreated(b *bed) {
	b.namespace = b.create(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "shop"}}).GetUID()
}

// runWithData runs a test with the claim data, whose volume v is on n1. Node n2 has more room.
func runWithData(t *testing.T, name string, test func(*bed)) {
	run(t, name, func(b *bed) {
		b.live(joined("n1", 10000), joined("n2", 20000), bound("data", "v"))
		test(b)
	})
}

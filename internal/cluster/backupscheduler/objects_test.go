package backupscheduler

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/cluster/record"
	"github.com/wherry-project/wherry/internal/settings"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

func (b *bed) snapshot() *store.Snapshot { return b.store.Mem().Snapshot() }

// save writes an object. Like the API, it refuses an object whose resourceVersion is outdated.
func (b *bed) save(ctx context.Context, plural string, obj api.Object) error {
	var cond store.Cond
	if version := obj.GetResourceVersion(); version != "" {
		var err error
		if cond.Revision, err = strconv.ParseUint(version, 10, 64); err != nil {
			return err
		}
	}
	obj = obj.DeepCopyObject().(api.Object)
	obj.SetResourceVersion("")
	kind, _ := kindTable().ByKey(plural)
	r, err := kind.Record(obj)
	if err != nil {
		return err
	}
	put := store.Change{Op: store.Put, If: cond, Key: r.Key, Record: r}
	_, err = b.store.Commit(ctx, store.Command{Changes: []store.Change{put}})
	return err
}

func (b *bed) put(plural string, obj api.Object) {
	b.Helper()
	b.no(b.save(b.Context(), plural, obj))
}

func (b *bed) delete(plural, namespace, name string) {
	b.Helper()
	b.no(record.Delete(b.Context(), b.store, api.Key{Resource: plural, Namespace: namespace, Name: name}))
}

// writer implements Writer on the bed's store.
type writer struct{ *bed }

func (w writer) Update(ctx context.Context, obj api.Object) (api.Object, error) {
	w.awaitTurn("update " + obj.GetName())
	return obj, w.save(ctx, "persistentvolumes", obj)
}

func (w writer) Delete(ctx context.Context, key api.Key, _ metav1.DeleteOptions) error {
	w.awaitTurn("delete " + key.Name)
	return record.Delete(ctx, w.store, key)
}

// meta returns the metadata of a new object.
func (b *bed) meta(namespace, name string) metav1.ObjectMeta {
	b.objects++
	return metav1.ObjectMeta{
		Namespace:         namespace,
		Name:              name,
		UID:               types.UID(fmt.Sprint("uid", b.objects)),
		CreationTimestamp: metav1.NewTime(b.clock()),
	}
}

// set changes settings, which are given as pairs of a name and a value.
func (b *bed) set(pairs ...string) {
	m := &corev1.ConfigMap{ObjectMeta: b.meta(settings.Key.Namespace, settings.Key.Name), Data: map[string]string{}}
	if old, ok := b.snapshot().Lookup(settings.Key).(*corev1.ConfigMap); ok {
		maps.Copy(m.Data, old.Data)
	}
	for pair := range slices.Chunk(pairs, 2) {
		m.Data[pair[0]] = pair[1]
	}
	b.put("configmaps", m)
}

// addNode adds a ready node with an empty disk, or replaces the node of that name.
func (b *bed) addNode(name, capacity string) {
	size := resource.MustParse(capacity)
	n := &corev1.Node{ObjectMeta: b.meta("", name)}
	n.Annotations = map[string]string{claims.LocalCapacity: fmt.Sprint(size.Value())}
	n.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionTrue}}
	b.put("nodes", n)
	b.locked(func() {
		b.disks[name] = map[string]string{}
		b.down[name] = false
	})
}

func (b *bed) changeNode(name string, change func(*corev1.Node)) {
	b.Helper()
	n, err := store.Get[*corev1.Node](b.snapshot(), api.Key{Resource: "nodes", Name: name})
	b.no(err)
	n = n.DeepCopy()
	change(n)
	b.put("nodes", n)
}

// loseNode ends a node's session, and marks the node as not ready.
func (b *bed) loseNode(name string) {
	b.locked(func() { b.down[name] = true })
	b.changeNode(name, func(n *corev1.Node) { n.Status.Conditions = nil })
}

// addClaim adds a claim of 1 GiB with a new volume that has data, and returns the name of its series.
func (b *bed) addClaim(name, node string) string { return b.addClaimIn(shop, name, node) }

func (b *bed) addClaimIn(namespace, name, node string) string {
	claim := &corev1.PersistentVolumeClaim{ObjectMeta: b.meta(namespace, name)}
	claim.Spec.Resources.Requests = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")}
	claim.Spec.VolumeName = "pvc-" + string(claim.UID)
	v := claims.LocalVolume(claim.Spec.VolumeName, claim, &storagev1.StorageClass{}, node)
	meta := b.meta("", v.Name)
	v.UID = meta.UID
	v.CreationTimestamp = meta.CreationTimestamp
	b.locked(func() { b.disks[node][claims.Handle(v)] = "new" })
	b.put("persistentvolumeclaims", claim)
	b.put("persistentvolumes", v)
	return fmt.Sprintf("%s_%s_%s_1", namespace, name, v.UID)
}

// deleteClaim deletes the claim and the volume of a series.
func (b *bed) deleteClaim(series string) {
	e := b.entry(series)
	b.delete("persistentvolumeclaims", shop, e.Claim.Name)
	b.delete("persistentvolumes", "", e.Volume.Name)
}

// schedule sets the annotation with the schedule of a claim.
func (b *bed) schedule(name, text string) {
	b.Helper()
	b.annotate(name, map[string]string{claims.BackupSchedule: text})
}

// annotate replaces the annotations of a claim.
func (b *bed) annotate(name string, annotations map[string]string) {
	b.Helper()
	key := api.Key{Resource: "persistentvolumeclaims", Namespace: shop, Name: name}
	claim, err := store.Get[*corev1.PersistentVolumeClaim](b.snapshot(), key)
	b.no(err)
	claim = claim.DeepCopy()
	claim.Annotations = annotations
	b.put(key.Resource, claim)
}

// addPod adds a pod on n1 that uses claims.
func (b *bed) addPod(phase corev1.PodPhase, claimNames ...string) {
	p := &corev1.Pod{ObjectMeta: b.meta(shop, fmt.Sprint("pod", b.objects))}
	p.Spec.NodeName = "n1"
	p.Status.Phase = phase
	for _, name := range claimNames {
		v := corev1.Volume{Name: name}
		v.PersistentVolumeClaim = &corev1.PersistentVolumeClaimVolumeSource{ClaimName: name}
		p.Spec.Volumes = append(p.Spec.Volumes, v)
	}
	b.put("pods", p)
}

// write replaces the content of the volume of a series.
func (b *bed) write(series, content string) {
	e := b.entry(series)
	b.locked(func() { b.disks[e.Node][claims.Handle(e.Volume)] = content })
}

// read returns the content of the volume of a series, as NODE:CONTENT.
func (b *bed) read(series string) (text string) {
	e := b.entry(series)
	b.locked(func() { text = e.Node + ":" + b.disks[e.Node][claims.Handle(e.Volume)] })
	return text
}

// requestRestore asks for a snapshot of the series source to be restored into the volume of target.
func (b *bed) requestRestore(target, source, snapshot string) {
	b.Helper()
	e := b.entry(target)
	request := claims.Transfer{Kind: claims.Restore, Series: source, Snapshot: snapshot}
	v, err := claims.Begin(e.Volume, e.Node, request)
	b.no(err)
	b.put("persistentvolumes", v)
}

// arriving reports whether the volume of a series is waiting for data.
func (b *bed) arriving(series string) bool { return claims.Arriving(b.entry(series).Volume) != "" }

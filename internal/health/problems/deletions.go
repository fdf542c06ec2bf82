package problems

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/claims"
)

// deletions finds the objects that stay Terminating.
func (f *finder) deletions() {
	var stuck []*Finding
	// blocking has a stuck object for each namespace, resource and owner.
	blocking := map[string]*Finding{}
	for _, resource := range slices.Sorted(f.snap.Resources()) {
		for r := range f.snap.Raw().Scan(resource, "", api.Key{}) {
			if !r.Index.Deleting {
				continue
			}
			if obj := f.snap.Lookup(r.Key); obj != nil && obj.GetDeletionTimestamp() != nil {
				one := f.deletion(r.Key, obj)
				stuck = append(stuck, one)
				blocking["namespaces/"+r.Namespace], blocking[definitions+"/"+resource] = one, one
				for _, uid := range r.Index.Owners {
					blocking[r.Namespace+" "+uid] = one
				}
			}
		}
	}
	alike, apiDown := map[string]*Finding{}, slices.IndexFunc(f.Findings, func(o *Finding) bool { return o.Reason == "APIDown" })
	for _, one := range stuck {
		r, _ := f.snap.Get(one.Key)
		if one.under(blocking[one.Resource+"/"+one.Name]).under(blocking[r.Namespace+" "+r.UID]); one.Resource == claimsKey {
			f.heldClaim(one)
		}
		if one.Resource == "namespaces" && apiDown >= 0 { // its objects there cannot be deleted
			one.under(f.Findings[apiDown])
		}
		if same := one.Namespace + one.Cause; !one.Quiet && one.Parent == nil { // one missing controller holds many objects
			alike[same] = cmp.Or(alike[same], one)
			one.under(alike[same])
		}
	}
}

const definitions = "customresourcedefinitions.apiextensions.k8s.io"

func (f *finder) deletion(key api.Key, obj api.Object) *Finding {
	since := obj.GetDeletionTimestamp().Time
	one := f.add(key, "StuckTerminating", since, "it was deleted, but does not go away").about("deletion")
	one.fix("See what it waits for", "describe %s", one.target()).Quiet = f.now.Sub(since) < patience
	switch o := obj.(type) {
	case *corev1.Pod:
		one.under(f.find(nodeKey(o.Spec.NodeName), ""))
	case *corev1.PersistentVolume:
		one.under(f.find(nodeKey(claims.Home(o)), ""))
	}
	for i, name := range obj.GetFinalizers() {
		one.Cause = clip("it was deleted, but waits for the finalizer " + name + ", which ")
		if who := builtinFinalizers[name]; who != "" {
			one.Cause += " " + who
			continue
		}
		who := "the controller that added it"
		for _, m := range obj.GetManagedFields() {
			if m.FieldsV1 != nil && bytes.Contains(m.FieldsV1.GetRawBytes(), []byte(`v:\"`+name+`\"`)) &&
				!strings.HasPrefix(m.Manager, "kubectl") {
				who = "the controller " + strconv.Quote(m.Manager)
			}
		}
		one.Cause = clip(one.Cause + " " + who + " should remove")
		return one.fix("Start that controller. If it is gone for good, skip its clean-up", "patch %s --type=json -p %s", one.target(),
			fmt.Sprintf(`[{"op":"remove","path":"/metadata/finalizers/%d"}]`, i))
	}
	return one
}

// builtinFinalizers says when the cluster removes its own finalizers.
var builtinFinalizers = map[string]string{
	claims.Finalizer:                             "the cluster removes when no pod uses the claim",
	claims.VolumeFinalizer:                       "the cluster removes when the volume's claim is deleted",
	claims.DataFinalizer:                         "its node removes when the data are in the trash",
	claims.CopiesFinalizer:                       "the cluster removes when all nodes of its move are back",
	metav1.FinalizerDeleteDependents:             "the cluster removes when the objects that it owns are gone",
	"customresourcecleanup.apiextensions.k8s.io": "the cluster removes when the objects of its kind are gone",
}

// heldClaim names the pod that keeps a deleted claim.
func (f *finder) heldClaim(one *Finding) {
	claim := get[*corev1.PersistentVolumeClaim](f, one.Key)
	for r := range f.snap.Scan(pods, one.Namespace, api.Key{}) {
		if p := get[*corev1.Pod](f, r.Key); p != nil && claims.InUse(claim, p) {
			one.brief, one.Cause, one.sources = one.Cause, one.Cause+"; pod "+p.Name+" uses it", []api.Key{r.Key}
			one.under(f.find(r.Key, "deletion")).fix("The claim's data are deleted as soon as that pod ends. If you want that",
				"delete pod/%s", p.Name)
			return
		}
	}
}

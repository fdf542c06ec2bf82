package apiserver_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// TestTransferNeedsRights checks that the right to write volumes does not lend the controller's other rights.
func TestTransferNeedsRights(t *testing.T) {
	c := local(t)
	const rbac = ".rbac.authorization.k8s.io"
	grant := func(name, verbs, resource string) {
		c.must(c.create("clusterroles"+rbac, "", fmt.Sprintf(
			`{metadata: {name: %s}, rules: [{apiGroups: [""], verbs: [%s], resources: [%s]}]}`, name, verbs, resource)))
		c.must(c.create("clusterrolebindings"+rbac, "", fmt.Sprintf(`{metadata: {name: %s},
roleRef: {kind: ClusterRole, name: %[1]s}, subjects: [{kind: User, name: jane}]}`, name)))
	}
	grant("volumes", "create, update", "persistentvolumes")
	claim := c.read("persistentvolumeclaims", `{metadata: {namespace: demo, name: data},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`).(*corev1.PersistentVolumeClaim)
	template := &corev1.PersistentVolumeClaimTemplate{Spec: claim.Spec}

	for _, tt := range []struct {
		name    string
		request claims.Transfer
		needs   string
	}{
		{"eviction", claims.Transfer{Kind: claims.Restore, Evict: true}, "pods/eviction"},
		{"claim", claims.Transfer{Kind: claims.Restore, Claim: template}, "persistentvolumeclaims"},
		{"trash", claims.Transfer{Kind: claims.Undelete, Trash: true}, "nodes/proxy"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			refused := func(err error) {
				t.Helper()
				if !errors.Is(err, apierr.ErrForbidden) || !strings.Contains(err.Error(), `create resource "`+tt.needs) {
					t.Errorf("error %v, want a refusal that names %s", err, tt.needs)
				}
			}
			request := func() *corev1.PersistentVolume {
				v, err := claims.Begin(claims.LocalVolume(tt.name, claim, &storagev1.StorageClass{}, "n1"), "n1", tt.request)
				wants(t, err, nil, "")
				return v
			}
			_, err := c.api.As(jane).Create(t.Context(), request())
			refused(err)

			// The user may change other things of an administrator's request, but not whom it concerns.
			created, err := c.api.As(admin).Create(t.Context(), request())
			wants(t, err, nil, "")
			labelled := created.(*corev1.PersistentVolume).DeepCopy()
			labelled.Labels = map[string]string{"color": "red"}
			updated, err := c.api.As(jane).Update(t.Context(), labelled)
			wants(t, err, nil, "")
			redirected := updated.(*corev1.PersistentVolume).DeepCopy()
			redirected.Spec.ClaimRef.Name = "other"
			_, err = c.api.As(jane).Update(t.Context(), redirected.DeepCopy())
			refused(err)

			grant(tt.name, "create", tt.needs)
			_, err = c.api.As(jane).Update(t.Context(), redirected)
			wants(t, err, nil, "")
		})
	}
}

// TestTransferCannotEnterAnyState checks that a user does not get a step without the field for which admission asks for rights.
func TestTransferCannotEnterAnyState(t *testing.T) {
	c := local(t)
	claim := c.read("persistentvolumeclaims", `{metadata: {namespace: demo, name: data},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`).(*corev1.PersistentVolumeClaim)
	for _, tt := range []struct{ name, annotation string }{
		{"eviction", `{"id": "x", "kind": "Move", "state": "Evicting"}`},
		{"trash", `{"id": "x", "kind": "Undelete", "state": "Undeleting"}`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			v := claims.LocalVolume(tt.name, claim, &storagev1.StorageClass{}, "n1")
			metav1.SetMetaDataAnnotation(&v.ObjectMeta, claims.TransferAnnotation, tt.annotation)
			_, err := c.api.As(admin).Create(t.Context(), v)
			if !errors.Is(err, apierr.ErrInvalid) || !strings.Contains(err.Error(), "does not ask for the state") {
				t.Errorf("error %v, want Invalid because the request does not ask for the state", err)
			}
		})
	}
}

// TestReplacementNeedsRights checks that the right to create claims does not let an undelete delete a claim.
func TestReplacementNeedsRights(t *testing.T) {
	c := local(t)
	const rbac = ".rbac.authorization.k8s.io"
	c.must(c.create("clusterroles"+rbac, "", `{metadata: {name: volumes},
rules: [{apiGroups: [""], verbs: [create, update], resources: [persistentvolumes, persistentvolumeclaims]}]}`))
	c.must(c.create("clusterrolebindings"+rbac, "", `{metadata: {name: volumes},
roleRef: {kind: ClusterRole, name: volumes}, subjects: [{kind: User, name: jane}]}`))
	claim := c.read("persistentvolumeclaims", `{metadata: {namespace: demo, name: data},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`).(*corev1.PersistentVolumeClaim)
	request := claims.Transfer{Kind: claims.Undelete, Replaces: "uid", Claim: &corev1.PersistentVolumeClaimTemplate{}}
	v, err := claims.Begin(claims.LocalVolume("pv", claim, &storagev1.StorageClass{}, "n1"), "n1", request)
	wants(t, err, nil, "")
	_, err = c.api.As(jane).Create(t.Context(), v)
	if !errors.Is(err, apierr.ErrForbidden) || !strings.Contains(err.Error(), `delete resource "persistentvolumeclaims`) {
		t.Errorf("error %v, want a refusal that names the deletion of claims", err)
	}
}

// TestRestoredObjectKeepsItsManagers creates a claim as the transfer controller does, and as a StatefulSet
// does whose template has managedFields.
func TestRestoredObjectKeepsItsManagers(t *testing.T) {
	c := local(t)
	claim := func(name string) api.Object {
		return c.read("persistentvolumeclaims", `{metadata: {namespace: demo, name: `+name+`, labels: {a: b},
managedFields: [{manager: flux, operation: Apply, apiVersion: v1, fieldsType: FieldsV1,
  fieldsV1: {"f:metadata": {"f:labels": {"f:a": {}}}}}]},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`)
	}
	direct := c.api.As(admin)
	wants(t, direct.CheckRecreate(t.Context(), claim("data")), nil, "")
	wants(t, direct.Recreate(t.Context(), claim("data")), nil, "")
	wants(t, direct.CheckRecreate(t.Context(), claim("data")), nil, "")
	target := api.Target{Version: "v1", Resource: "persistentvolumeclaims", Namespace: "demo"}
	restored, err := direct.List(t.Context(), target, api.Selection{})
	if err != nil || len(restored) != 1 {
		t.Fatalf("the claims are %v, %v; want one", restored, err)
	}
	if got := restored[0].GetManagedFields(); len(got) != 1 || got[0].Manager != "flux" {
		t.Errorf("the managers of the restored claim are %+v, want only flux", got)
	}
	created, err := direct.Create(t.Context(), claim("new"))
	if err != nil {
		t.Fatal(err)
	}
	isCreator := func(e metav1.ManagedFieldsEntry) bool { return e.Manager == admin.Name }
	if got := created.GetManagedFields(); !slices.ContainsFunc(got, isCreator) {
		t.Errorf("the managers of the new claim are %+v, want its creator among them", got)
	}
}

func TestOnlyTheControlPlaneWritesTransfers(t *testing.T) {
	type volume = *corev1.PersistentVolume
	idle := func(v volume) volume { return v }
	begun := func(v volume) volume {
		next, _ := claims.Begin(v, "n1", claims.Transfer{Kind: claims.Restore}) // nothing stands in its way
		return next
	}
	ended := func(v volume) volume { return claims.Advance(begun(v)) }
	forgotten := func(v volume) volume {
		delete(v.Annotations, claims.TransferAnnotation)
		return v
	}
	labelled := func(v volume) volume {
		metav1.SetMetaDataLabel(&v.ObjectMeta, "a", "b")
		return v
	}
	c := local(t)
	claim := c.read("persistentvolumeclaims", `{metadata: {namespace: demo, name: data},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`).(*corev1.PersistentVolumeClaim)
	for _, tt := range []struct {
		name string
		// stored is nil for a new volume.
		stored, written func(volume) volume
		want            error
	}{
		{"create", nil, begun, apierr.ErrForbidden},
		{"begin", idle, begun, apierr.ErrForbidden},
		{"replace", begun, begun, apierr.ErrForbidden},
		{"end", begun, claims.Advance, apierr.ErrForbidden},
		{"remove", begun, forgotten, apierr.ErrForbidden},
		{"label", begun, labelled, nil},
		{"create-ended", nil, ended, nil},
		{"remove-ended", ended, forgotten, nil},
	} {
		v := claims.LocalVolume(tt.name, claim, &storagev1.StorageClass{}, "n1")
		target := api.Target{Version: "v1", Resource: "persistentvolumes"}
		var err error
		if tt.stored == nil {
			_, err = c.api.Create(t.Context(), admin, target, tt.written(v), api.WriteOptions{})
		} else {
			stored, failed := c.api.As(admin).Create(t.Context(), tt.stored(v))
			wants(t, failed, nil, "")
			target.Name = v.Name
			_, err = c.api.Update(t.Context(), admin, target, tt.written(stored.(volume).DeepCopy()), api.WriteOptions{})
		}
		if !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v, want %v", tt.name, err, tt.want)
		}
	}
}

func TestMoveCannotBeForgotten(t *testing.T) {
	c := local(t)
	claim := c.read("persistentvolumeclaims", `{metadata: {namespace: demo, name: data},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`).(*corev1.PersistentVolumeClaim)
	v, err := claims.Begin(claims.LocalVolume("v", claim, &storagev1.StorageClass{}, "n1"), "n2", claims.Transfer{Kind: claims.Move})
	wants(t, err, nil, "")
	created, err := c.api.As(admin).Create(t.Context(), v)
	wants(t, err, nil, "")
	v = created.(*corev1.PersistentVolume).DeepCopy()
	delete(v.Annotations, claims.TransferAnnotation)
	_, err = c.api.As(admin).Update(t.Context(), v)
	if !errors.Is(err, apierr.ErrInvalid) || !strings.Contains(err.Error(), "wherry volume move CLAIM n1") {
		t.Errorf("error %v, want Invalid with the command that cancels the move", err)
	}
}

func TestRestoreStoresNoMalformedManagers(t *testing.T) {
	c := local(t)
	for i, fields := range []string{"{", "{} x"} {
		obj := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: fmt.Sprint("c", i)}}
		obj.ManagedFields = []metav1.ManagedFieldsEntry{{
			Manager:    "flux",
			Operation:  metav1.ManagedFieldsOperationApply,
			APIVersion: "v1",
			FieldsType: "FieldsV1",
			FieldsV1:   metav1.NewFieldsV1(fields),
		}}
		created, err := c.api.As(admin).Create(t.Context(), obj)
		wants(t, err, nil, "")
		if _, err := json.Marshal(created); err != nil {
			t.Errorf("with the fields %q, the stored object has no JSON form: %v", fields, err)
		}
	}
}

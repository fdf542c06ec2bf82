package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/routing"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// backupObject is an object from a backup.
type backupObject struct {
	unstructured.Unstructured
	client dynamic.ResourceInterface
	// former is the object as it was in the backup.
	former *unstructured.Unstructured
	// created means that this command has created the object.
	created bool
	// omitted means that this command must not create the object.
	omitted bool
	// reassigned has the fields of a Service whose former values another Service has got.
	reassigned []string
	// retained is the released volume to which a claim returns, or nil.
	retained *corev1.PersistentVolume
}

func (s *backupObject) String() string { return strings.ToLower(s.GetKind()) + "/" + s.GetName() }

func decodeBackupObject(message *wherryv1.ReadNamespaceResponse, client dynamic.Interface) (*backupObject, error) {
	o := &backupObject{}
	if err := o.UnmarshalJSON([]byte(message.GetObjectJson())); err != nil {
		return nil, fmt.Errorf("read %s from the backup: %w", message.GetResource(), err)
	}
	resource := o.GroupVersionKind().GroupVersion().WithResource(message.GetResource())
	o.client = client.Resource(resource).Namespace(o.GetNamespace())
	o.former = o.DeepCopy()
	unbind(&o.Unstructured)
	return o, nil
}

// createdFirst has the kinds that pods and operators need, in order. An operator that came before them would
// generate new passwords.
var createdFirst = []string{
	"Namespace", "LimitRange", "NetworkPolicy", "ServiceAccount", "Secret", "ConfigMap", "PersistentVolumeClaim",
	"Role", "RoleBinding", "Service",
}

// rank returns the position of a kind in the order of creation. Quotas come last, so that they refuse
// nothing.
func rank(kind string) int {
	if i := slices.Index(createdFirst, kind); i >= 0 {
		return i
	}
	if kind == "ResourceQuota" {
		return len(createdFirst) + 1
	}
	return len(createdFirst)
}

// requestKinds has the custom resources that ask for one action. Restored without its status, each would order a certificate,
// make a backup or take a snapshot again.
var requestKinds = []string{
	"CertificateRequest.cert-manager.io", "Order.acme.cert-manager.io", "Challenge.acme.cert-manager.io", "Backup.postgresql.cnpg.io",
	claims.SnapshotKind + "." + claims.SnapshotGroup,
}

// solverLabel marks the objects by which cert-manager answers one challenge.
const solverLabel = "acme.cert-manager.io/http01-solver"

// derived reports whether an object is not to be restored, because it has ended or a controller creates it.
func derived(o *unstructured.Unstructured) bool {
	owner := metav1.GetControllerOf(o)
	phase, _, _ := unstructured.NestedString(o.Object, "status", "phase")
	active, _, _ := unstructured.NestedInt64(o.Object, "status", "active")
	suspended, _, _ := unstructured.NestedBool(o.Object, "spec", "suspend")
	kind := o.GroupVersionKind().GroupKind().String()
	isSolver := owner != nil && o.GetLabels()[solverLabel] != ""
	if slices.Contains(requestKinds, kind) || isSolver {
		return true
	}
	switch kind {
	case "Event", "Lease.coordination.k8s.io", "PodCertificateRequest.certificates.k8s.io":
		return true
	case "Endpoints":
		return o.GetLabels()["endpoints.kubernetes.io/managed-by"] != ""
	case "Pod", "ReplicaSet.apps", "ControllerRevision.apps", "EndpointSlice.discovery.k8s.io":
		return owner != nil || phase == "Succeeded" || phase == "Failed"
	case "Job.batch":
		ended := active == 0 && !suspended
		return owner != nil || ended
	case "PersistentVolumeClaim", "ResourceClaim.resource.k8s.io":
		return owner != nil && owner.Kind == "Pod"
	case "Service":
		// The cluster deletes a Gateway's Service that comes before its Gateway, and must choose the pod ports itself.
		madeByCluster := owner != nil || o.GetNamespace() == routing.Namespace
		if o.GetAnnotations()[routing.GatewayAnnotation] != "" && madeByCluster {
			return true
		}
	}
	return o.GetDeletionTimestamp() != nil
}

// unbind removes what ties an object to its former life.
func unbind(o *unstructured.Unstructured) {
	remove := func(path ...string) { unstructured.RemoveNestedField(o.Object, path...) }
	remove("status")
	for _, field := range []string{"uid", "resourceVersion", "ownerReferences", "deletionTimestamp"} {
		remove("metadata", field)
	}
	if owners := o.GetManagedFields(); len(owners) > 0 {
		ofStatus := func(e metav1.ManagedFieldsEntry) bool { return e.Subresource == "status" }
		o.SetManagedFields(slices.DeleteFunc(owners, ofStatus))
	}
	switch o.GroupVersionKind().GroupKind().String() {
	case "Pod":
		remove("spec", "nodeName")
		remove("spec", "priority")
		remove("spec", "ephemeralContainers")
	case "PersistentVolumeClaim":
		remove("spec", "volumeName")
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Annotations: o.GetAnnotations()}}
		o.SetAnnotations(claims.OwnAnnotations(claim))
	case "Secret":
		if o.Object["type"] == string(corev1.SecretTypeServiceAccountToken) {
			remove("data")
			remove("metadata", "annotations", corev1.ServiceAccountUIDKey)
		}
	case "Job.batch":
		if manual, _, _ := unstructured.NestedBool(o.Object, "spec", "manualSelector"); !manual {
			remove("spec", "selector")
			remove("spec", "template", "metadata", "labels", "controller-uid")
			remove("spec", "template", "metadata", "labels", batchv1.ControllerUidLabel)
		}
	}
}

// create creates the object unless it exists, and sets its UID.
func (s *backupObject) create(ctx context.Context) error {
	now, err := s.client.Get(ctx, s.GetName(), metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		now, err = s.post(ctx)
		s.created = err == nil
	}
	if apierrors.IsAlreadyExists(err) {
		now, err = s.client.Get(ctx, s.GetName(), metav1.GetOptions{})
	}
	if err != nil {
		return err
	}
	s.SetUID(now.GetUID())
	isDefaultAccount := s.GetKind() == "ServiceAccount" && s.GetName() == "default"
	if isDefaultAccount && !s.created && now.GetUID() != s.former.GetUID() {
		return s.complete(ctx, now)
	}
	return nil
}

// complete gives an object that a controller has created anew the fields that it lacks, with their owners.
func (s *backupObject) complete(ctx context.Context, now *unstructured.Unstructured) error {
	change := missingFields(s.Object, now.Object)
	if len(change) == 0 {
		return nil
	}
	owners := now.GetManagedFields()
	for _, former := range s.GetManagedFields() {
		if !slices.ContainsFunc(owners, func(e metav1.ManagedFieldsEntry) bool { return e.Manager == former.Manager }) {
			owners = append(owners, former)
		}
	}
	patch := &unstructured.Unstructured{Object: change}
	patch.SetManagedFields(owners)
	return s.patch(ctx, patch.Object)
}

// missingFields returns the fields of want that has lacks.
func missingFields(want, has map[string]any) map[string]any {
	missing := map[string]any{}
	for key, value := range want {
		wanted, isMap := value.(map[string]any)
		present, bothMaps := has[key].(map[string]any)
		switch {
		case has[key] == nil:
			missing[key] = value
		case isMap && bothMaps:
			if nested := missingFields(wanted, present); len(nested) > 0 {
				missing[key] = nested
			}
		}
	}
	return missing
}

// post creates the object. Its fields keep their former owners, so that the next apply of a manifest changes
// and removes them as before.
func (s *backupObject) post(ctx context.Context) (*unstructured.Unstructured, error) {
	for { // each round removes a field
		created, err := s.client.Create(ctx, &s.Unstructured, metav1.CreateOptions{FieldManager: claims.RestoreManager})
		refusal, refused := errors.AsType[*apierrors.StatusError](err)
		namesInvalidFields := refused && apierrors.IsInvalid(err) && refusal.ErrStatus.Details != nil
		if s.GetKind() != "Service" || !namesInvalidFields {
			return created, err
		}
		before := len(s.reassigned)
		for _, cause := range refusal.ErrStatus.Details.Causes {
			s.release(cause.Field)
		}
		if len(s.reassigned) == before {
			return nil, err
		}
	}
}

// release removes an address or a node port from a Service, so that the cluster assigns another.
func (s *backupObject) release(field string) {
	remove := func(from map[string]any, key, name string) {
		if from[key] != nil {
			delete(from, key)
			s.reassigned = append(s.reassigned, name)
		}
	}
	spec, _ := s.Object["spec"].(map[string]any)
	if strings.HasPrefix(field, "spec.clusterIP") && spec["clusterIP"] != corev1.ClusterIPNone {
		remove(spec, "clusterIP", "spec.clusterIP")
		delete(spec, "clusterIPs")
	}
	if field == "spec.healthCheckNodePort" {
		remove(spec, "healthCheckNodePort", field)
	}
	ports, _ := spec["ports"].([]any)
	for i, p := range ports {
		if port, ok := p.(map[string]any); ok && field == fmt.Sprintf("spec.ports[%d].nodePort", i) {
			remove(port, "nodePort", field)
		}
	}
}

// setOwners gives the object its former owners, as far as they exist. uids maps former UIDs to present UIDs.
func (s *backupObject) setOwners(ctx context.Context, uids map[types.UID]types.UID) error {
	var owners []metav1.OwnerReference
	for _, o := range s.former.GetOwnerReferences() {
		o.UID = uids[o.UID]
		if o.UID != "" {
			owners = append(owners, o)
		}
	}
	if len(owners) == 0 {
		return nil
	}
	err := s.patch(ctx, map[string]any{"metadata": map[string]any{"ownerReferences": owners}})
	if apierrors.IsNotFound(err) { // an operator replaces the objects that it finds without an owner
		return nil
	}
	return err
}

func (s *backupObject) patch(ctx context.Context, change map[string]any) error {
	text, err := json.Marshal(change)
	if err != nil {
		return err
	}
	_, err = s.client.Patch(ctx, s.GetName(), types.MergePatchType, text, metav1.PatchOptions{FieldManager: claims.RestoreManager})
	return err
}

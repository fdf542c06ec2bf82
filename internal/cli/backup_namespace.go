package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"google.golang.org/grpc"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"

	wherryv1 "github.com/wherry-project/wherry/gen/wherry/v1"
	"github.com/wherry-project/wherry/internal/api/claims"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// saved is an object from a backup.
type saved struct {
	unstructured.Unstructured
	client dynamic.ResourceInterface
	// former is the object as it was in the backup.
	former *unstructured.Unstructured
}

func (s *saved) String() string { return strings.ToLower(s.GetKind()) + "/" + s.GetName() }

// restoreNamespace checks all claims first. Then it creates the namespace, the claims, and the other objects.
func (b *backups) restoreNamespace(ctx context.Context, f restoreFlags) (failed error) {
	objects, err := b.readNamespace(ctx, f.at)
	if err != nil {
		return err
	}
	var restores []restoration
	successors := map[string]string{}
	for _, o := range objects {
		if o.GetKind() != "PersistentVolumeClaim" {
			continue
		}
		switch r, err := b.planRestore(ctx, o.GetName(), f, successors); {
		case err == nil:
			restores = append(restores, r)
		case r.from == nil && errors.Is(err, apierr.ErrNotFound):
			b.warn("claim " + o.GetName() + " has no backup; if it is missing, it gets an empty volume")
		default:
			return fmt.Errorf("%w; nothing was changed", err)
		}
	}
	uids := map[types.UID]types.UID{}
	var created []*saved
	for i, o := range objects {
		fresh, err := o.create(ctx)
		if fresh {
			fmt.Fprintln(b.Out, o, "created")
			created = append(created, o)
		}
		if i == 0 && err == nil {
			err = b.beginRestore(ctx, restores...)
		}
		if uids[o.former.GetUID()] = o.GetUID(); err != nil && (i == 0 || ctx.Err() != nil) {
			return err
		} else if err != nil {
			failed = errors.Join(failed, fmt.Errorf("%v: %w", o, err))
		}
	}
	for _, o := range created {
		failed = errors.Join(failed, o.setOwners(ctx, uids))
	}
	for _, r := range restores {
		failed = errors.Join(failed, b.awaitRestore(ctx, r))
	}
	return failed
}

// readNamespace returns the namespace and its objects, in the order of their creation.
func (b *backups) readNamespace(ctx context.Context, at string) (objects []*saved, err error) {
	config, err := b.flags.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	config.QPS = -1
	client, err := dynamic.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	stream, err := b.client.ReadNamespace(ctx, &wherryv1.ReadNamespaceRequest{Namespace: b.v.namespace, At: at},
		grpc.MaxCallRecvMsgSize(64<<20))
	for warned := ""; err == nil; {
		var r *wherryv1.ReadNamespaceResponse
		if r, err = stream.Recv(); err != nil {
			break
		}
		if len(objects) == 0 {
			fmt.Fprintln(b.Out, "objects as of", localTime(r.GetTime()))
		}
		if o := (&saved{}); len(r.GetObject()) > 0 {
			if err = o.UnmarshalJSON(r.GetObject()); err == nil && !derived(&o.Unstructured) {
				o.client = client.Resource(o.GroupVersionKind().GroupVersion().WithResource(r.GetResource())).Namespace(o.GetNamespace())
				o.former, objects = o.DeepCopy(), append(objects, o)
				unbind(&o.Unstructured)
			}
		} else if warned != r.GetResource() {
			warned = r.GetResource()
			b.warn(warned + " are left out: install their CustomResourceDefinition, and repeat the command")
		}
	}
	if !errors.Is(err, io.EOF) {
		return nil, err
	}
	// What pods and operators need comes before them, or an operator would generate new passwords. Quotas come last.
	order := strings.Fields("Namespace LimitRange NetworkPolicy ServiceAccount Secret ConfigMap PersistentVolumeClaim Role RoleBinding Service")
	rank := func(o *saved) int {
		return cmp.Or(slices.Index(order, o.GetKind())+1, map[string]int{"ResourceQuota": len(order) + 2}[o.GetKind()], len(order)+1)
	}
	slices.SortStableFunc(objects, func(a, b *saved) int { return rank(a) - rank(b) })
	return objects, nil
}

// derived reports whether an object is not to be restored, because it has ended or a controller creates it.
func derived(o *unstructured.Unstructured) bool {
	owner := metav1.GetControllerOf(o)
	phase, _, _ := unstructured.NestedString(o.Object, "status", "phase")
	active, _, _ := unstructured.NestedInt64(o.Object, "status", "active")
	suspended, _, _ := unstructured.NestedBool(o.Object, "spec", "suspend")
	switch o.GroupVersionKind().GroupKind().String() {
	case "Event", "Lease.coordination.k8s.io", "PodCertificateRequest.certificates.k8s.io":
		return true
	case "Endpoints":
		return o.GetLabels()["endpoints.kubernetes.io/managed-by"] != ""
	case "Pod", "ReplicaSet.apps", "ControllerRevision.apps", "EndpointSlice.discovery.k8s.io":
		return owner != nil || phase == "Succeeded" || phase == "Failed"
	case "Job.batch":
		return owner != nil || active == 0 && !suspended
	case "PersistentVolumeClaim":
		return owner != nil && owner.Kind == "Pod"
	}
	return o.GetDeletionTimestamp() != nil
}

// unbind removes what ties an object to its former life.
func unbind(o *unstructured.Unstructured) {
	fields := "status metadata>uid metadata>resourceVersion metadata>ownerReferences metadata>deletionTimestamp"
	switch o.GroupVersionKind().GroupKind().String() {
	case "Pod":
		fields += " spec>nodeName spec>priority spec>ephemeralContainers"
	case "PersistentVolumeClaim":
		fields += " spec>volumeName spec>dataSource spec>dataSourceRef"
		claim := &corev1.PersistentVolumeClaim{ObjectMeta: metav1.ObjectMeta{Annotations: o.GetAnnotations()}}
		o.SetAnnotations(claims.OwnAnnotations(claim))
	case "Secret":
		if o.Object["type"] == string(corev1.SecretTypeServiceAccountToken) {
			fields += " data metadata>annotations>" + corev1.ServiceAccountUIDKey
		}
	case "Job.batch":
		if manual, _, _ := unstructured.NestedBool(o.Object, "spec", "manualSelector"); !manual {
			fields += " spec>selector spec>template>metadata>labels>controller-uid spec>template>metadata>labels>" +
				batchv1.ControllerUidLabel
		}
	}
	for f := range strings.FieldsSeq(fields) {
		unstructured.RemoveNestedField(o.Object, strings.Split(f, ">")...)
	}
}

// create creates the object unless it exists, and sets its UID.
func (s *saved) create(ctx context.Context) (created bool, err error) {
	now, err := s.client.Get(ctx, s.GetName(), metav1.GetOptions{})
	if apierrors.IsNotFound(err) {
		now, err = s.client.Create(ctx, &s.Unstructured, metav1.CreateOptions{})
		if s.GetKind() == "Service" && apierrors.IsInvalid(err) { // another Service may have got its address
			unstructured.RemoveNestedField(s.Object, "spec", "clusterIP")
			unstructured.RemoveNestedField(s.Object, "spec", "clusterIPs")
			now, err = s.client.Create(ctx, &s.Unstructured, metav1.CreateOptions{})
		}
		created = err == nil
	}
	if apierrors.IsAlreadyExists(err) {
		now, err = s.client.Get(ctx, s.GetName(), metav1.GetOptions{})
	}
	if err != nil {
		return false, err
	}
	s.SetUID(now.GetUID())
	const pulls = "imagePullSecrets" // a controller creates the account "default" at once, without them
	if s.GetKind() == "ServiceAccount" && s.Object[pulls] != nil && now.Object[pulls] == nil {
		err = s.patch(ctx, map[string]any{pulls: s.Object[pulls]})
	}
	return created, err
}

// setOwners gives the object its former owners, as far as they exist. uids maps former UIDs to present UIDs.
func (s *saved) setOwners(ctx context.Context, uids map[types.UID]types.UID) error {
	var owners []metav1.OwnerReference
	for _, o := range s.former.GetOwnerReferences() {
		if o.UID = uids[o.UID]; o.UID != "" {
			owners = append(owners, o)
		}
	}
	if len(owners) == 0 {
		return nil
	}
	return s.patch(ctx, map[string]any{"metadata": map[string]any{"ownerReferences": owners}})
}

func (s *saved) patch(ctx context.Context, change map[string]any) error {
	text, err := json.Marshal(change)
	if err == nil {
		_, err = s.client.Patch(ctx, s.GetName(), types.MergePatchType, text, metav1.PatchOptions{})
	}
	return err
}

package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/cli-runtime/pkg/genericclioptions"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"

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
	// created means that this command has created the object.
	created bool
}

func (s *saved) String() string { return strings.ToLower(s.GetKind()) + "/" + s.GetName() }

// requestTimeout limits the requests for the restores of a namespace.
const requestTimeout = 5 * time.Minute

// dynamicClient returns a client for objects of any kind, without a rate limit.
func dynamicClient(flags *genericclioptions.ConfigFlags) (dynamic.Interface, error) {
	config, err := flags.ToRESTConfig()
	if err != nil {
		return nil, err
	}
	config = rest.CopyConfig(config)
	config.QPS = -1
	return dynamic.NewForConfig(config)
}

// restoreNamespace checks all claims first. Then it creates the namespace, requests the restores, and
// creates the other objects. No pod is created before its claims wait for their data, so the command may be
// killed and repeated.
func (r *restorer) restoreNamespace(ctx context.Context, client dynamic.Interface) error {
	objects, err := r.readNamespace(ctx, client)
	if err != nil {
		return err
	}
	if len(objects) == 0 || objects[0].GetKind() != "Namespace" {
		return fmt.Errorf("the backup does not have namespace %s", r.volumes.namespace)
	}
	restores, err := r.planAll(ctx, objects)
	if err != nil {
		return fmt.Errorf("%w; nothing was changed", err)
	}
	if err := r.create(ctx, objects[0]); err != nil {
		return err
	}
	if err := r.requestAll(ctx, restores); err != nil {
		if ctx.Err() != nil { // the restores continue without the command
			return err
		}
		return errors.Join(err, r.withdrawAll(ctx, restores))
	}
	var failed error
	for _, o := range objects[1:] {
		err := r.create(ctx, o)
		if err != nil && ctx.Err() != nil {
			return err
		}
		failed = errors.Join(failed, err)
	}
	failed = errors.Join(failed, restoreOwners(ctx, objects))
	for _, requested := range restores {
		failed = errors.Join(failed, r.await(ctx, requested))
	}
	return failed
}

// planAll checks the restores of all claims that have a backup.
func (r *restorer) planAll(ctx context.Context, objects []*saved) ([]*restoration, error) {
	var restores []*restoration
	for _, o := range objects {
		if o.GetKind() != "PersistentVolumeClaim" {
			continue
		}
		from, err := r.find(ctx, o.GetName())
		if errors.Is(err, apierr.ErrNotFound) {
			r.warn("claim " + o.GetName() + " has no backup; if it is missing, it gets an empty volume")
			continue
		}
		if err != nil {
			return nil, err
		}
		planned, err := r.plan(ctx, from)
		if err != nil {
			return nil, err
		}
		if err := r.checkEvictions(ctx, planned.users); err != nil {
			return nil, err
		}
		restores = append(restores, planned)
	}
	return restores, nil
}

// checkEvictions evicts pods in a dry run.
func (r *restorer) checkEvictions(ctx context.Context, pods []corev1.Pod) error {
	for _, pod := range pods {
		if pod.Spec.NodeName == "" || pod.DeletionTimestamp != nil {
			continue
		}
		err := r.volumes.kube.PolicyV1().Evictions(pod.Namespace).Evict(ctx, &policyv1.Eviction{
			ObjectMeta:    metav1.ObjectMeta{Namespace: pod.Namespace, Name: pod.Name},
			DeleteOptions: &metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}},
		})
		if err != nil && !apierrors.IsNotFound(err) {
			return fmt.Errorf("evict pod %s: %w", pod.Name, err)
		}
	}
	return nil
}

// requestAll requests the restores, and returns when all their claims exist and their pods have been
// evicted. A claim that was created with the other objects could get an empty volume instead.
func (r *restorer) requestAll(ctx context.Context, restores []*restoration) error {
	// The claims of an application belong together, so an interrupt does not stop the requests halfway.
	steady, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	for _, planned := range restores {
		if err := r.request(steady, planned); err != nil {
			return err
		}
	}
	begun := func(t claims.Transfer) bool { return t.State == claims.Restoring }
	for _, requested := range restores {
		err := r.volumes.follow(ctx, requested.receipt, begun)
		unused := requested.claim.UID != "" && len(requested.users) == 0
		if errors.Is(err, errGivenUp) && unused { // the claim is as it was, and await says why
			continue
		}
		if err != nil {
			return transferError(ctx, "the restore of claim "+requested.claim.Name, err)
		}
	}
	return nil
}

// withdrawAll gives up the restores that wait for pods to stop, so that the claims of a running application
// stay at the same moment. A dry run cannot foresee that a disruption budget allows only some of the
// evictions.
func (r *restorer) withdrawAll(ctx context.Context, restores []*restoration) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), requestTimeout)
	defer cancel()
	var failed error
	for _, requested := range restores {
		if requested.receipt.id != "" && len(requested.users) > 0 {
			failed = errors.Join(failed, r.withdraw(ctx, requested))
		}
	}
	return failed
}

// errEnded means that a transfer cannot be withdrawn any more.
var errEnded = errors.New("it has ended")

func (r *restorer) withdraw(ctx context.Context, requested *restoration) error {
	var last claims.Transfer
	giveUp := func(pv *corev1.PersistentVolume) (*corev1.PersistentVolume, error) {
		last = claims.TransferOf(pv)
		if last.ID != requested.receipt.id || !last.Active() {
			return nil, errEnded
		}
		return claims.GiveUp(pv, "another claim of the namespace cannot be restored"), nil
	}
	_, err := r.volumes.update(ctx, requested.receipt.volume, giveUp)
	switch {
	case err == nil:
		r.warn("the restore of claim " + requested.claim.Name + " was withdrawn")
		return nil
	case errors.Is(err, errEnded) && last.State == claims.Failed:
		return nil
	default:
		return fmt.Errorf("withdraw the restore of claim %s: %w", requested.claim.Name, err)
	}
}

func (r *restorer) create(ctx context.Context, o *saved) error {
	err := o.create(ctx)
	if o.created {
		fmt.Fprintln(r.volumes.out, o, "created")
	}
	if err != nil {
		return fmt.Errorf("%v: %w", o, err)
	}
	return nil
}

// restoreOwners gives the objects that were created their former owners.
func restoreOwners(ctx context.Context, objects []*saved) error {
	uids := map[types.UID]types.UID{}
	for _, o := range objects {
		uids[o.former.GetUID()] = o.GetUID()
	}
	var failed error
	for _, o := range objects {
		if o.created {
			failed = errors.Join(failed, o.setOwners(ctx, uids))
		}
	}
	return failed
}

// maxSavedObject limits one message with an object, in bytes.
const maxSavedObject = 64 << 20

// readNamespace returns the namespace and its objects, in the order of their creation.
func (r *restorer) readNamespace(ctx context.Context, client dynamic.Interface) ([]*saved, error) {
	request := &wherryv1.ReadNamespaceRequest{Namespace: r.volumes.namespace, At: r.flags.at}
	stream, err := r.backups.ReadNamespace(ctx, request, grpc.MaxCallRecvMsgSize(maxSavedObject))
	if err != nil {
		return nil, err
	}
	var objects []*saved
	var leftOut string
	for {
		message, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			slices.SortStableFunc(objects, func(a, b *saved) int { return rank(a.GetKind()) - rank(b.GetKind()) })
			return objects, nil
		}
		if err != nil {
			return nil, err
		}
		if len(objects) == 0 {
			fmt.Fprintln(r.volumes.out, "objects as of", localTime(message.GetTime()))
		}
		if len(message.GetObject()) == 0 {
			if leftOut != message.GetResource() {
				leftOut = message.GetResource()
				r.warn(leftOut + " are left out: install their CustomResourceDefinition, and repeat the command")
			}
			continue
		}
		o, err := decodeSaved(message, client)
		if err != nil {
			return nil, err
		}
		if !derived(o.former) {
			objects = append(objects, o)
		}
	}
}

func decodeSaved(message *wherryv1.ReadNamespaceResponse, client dynamic.Interface) (*saved, error) {
	o := &saved{}
	if err := o.UnmarshalJSON(message.GetObject()); err != nil {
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
	remove := func(path ...string) { unstructured.RemoveNestedField(o.Object, path...) }
	remove("status")
	for _, field := range []string{"uid", "resourceVersion", "ownerReferences", "deletionTimestamp"} {
		remove("metadata", field)
	}
	switch o.GroupVersionKind().GroupKind().String() {
	case "Pod":
		remove("spec", "nodeName")
		remove("spec", "priority")
		remove("spec", "ephemeralContainers")
	case "PersistentVolumeClaim":
		remove("spec", "volumeName")
		remove("spec", "dataSource")
		remove("spec", "dataSourceRef")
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
func (s *saved) create(ctx context.Context) error {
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
	const pulls = "imagePullSecrets" // a controller creates the account "default" at once, without them
	if s.GetKind() == "ServiceAccount" && s.Object[pulls] != nil && now.Object[pulls] == nil {
		return s.patch(ctx, map[string]any{pulls: s.Object[pulls]})
	}
	return nil
}

func (s *saved) post(ctx context.Context) (*unstructured.Unstructured, error) {
	created, err := s.client.Create(ctx, &s.Unstructured, metav1.CreateOptions{})
	if s.GetKind() != "Service" || !apierrors.IsInvalid(err) {
		return created, err
	}
	// Another Service may have got its address.
	unstructured.RemoveNestedField(s.Object, "spec", "clusterIP")
	unstructured.RemoveNestedField(s.Object, "spec", "clusterIPs")
	return s.client.Create(ctx, &s.Unstructured, metav1.CreateOptions{})
}

// setOwners gives the object its former owners, as far as they exist. uids maps former UIDs to present UIDs.
func (s *saved) setOwners(ctx context.Context, uids map[types.UID]types.UID) error {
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
	return s.patch(ctx, map[string]any{"metadata": map[string]any{"ownerReferences": owners}})
}

func (s *saved) patch(ctx context.Context, change map[string]any) error {
	text, err := json.Marshal(change)
	if err != nil {
		return err
	}
	_, err = s.client.Patch(ctx, s.GetName(), types.MergePatchType, text, metav1.PatchOptions{})
	return err
}

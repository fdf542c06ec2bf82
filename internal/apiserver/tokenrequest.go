package apiserver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	authenticationv1 "k8s.io/api/authentication/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds/authentication"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/apiserver/authn"
	"github.com/wherry-project/wherry/internal/apiserver/authz"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// tokenIssuer answers TokenRequests.
type tokenIssuer struct {
	reader *storeReader
	authz  *authz.Authorizer
	tokens *authn.Accounts // may be nil
	now    func() time.Time
}

// requestToken serves serviceaccounts/NAME/token.
func (i *tokenIssuer) requestToken(
	ctx context.Context, u api.User, k *api.Kind, t api.Target, obj runtime.Object, o api.WriteOptions,
) (api.Value, error) {
	r, ok := obj.(*authenticationv1.TokenRequest)
	if !ok {
		sub, _ := k.Subresource(t.Subresource)
		return api.Value{}, errBody(obj, k.Body(sub))
	}
	if i.tokens == nil {
		return api.Value{}, apierr.Unavailable("this server has no keys for service account tokens")
	}
	if r.Name != "" && r.Name != t.Name {
		return api.Value{}, errNames(r.Name, t.Name)
	}
	if r.Namespace != "" && r.Namespace != t.Namespace {
		return api.Value{}, apierr.BadRequest("the namespace of the provided object does not match the namespace sent on the request")
	}
	r.Name = t.Name
	r.Namespace = t.Namespace
	authentication.DefaultTokenRequest(r)
	if errs := authentication.ValidateTokenRequest(r); len(errs) > 0 {
		return api.Value{}, apierr.Invalid("TokenRequest.authentication.k8s.io", "", errs)
	}
	snap, err := i.reader.snapshot(ctx, store.At{Level: store.Linearizable})
	if err != nil {
		return api.Value{}, err
	}
	account, err := store.Get[*corev1.ServiceAccount](snap, k.Key(t.Namespace, t.Name))
	if err != nil {
		return api.Value{}, err
	}
	if err := i.ownPod(snap, u, t, r); err != nil {
		return api.Value{}, err
	}
	if node, isNode := authz.NodeName(u); isNode {
		if err := i.tokens.CheckRequester(snap, node, u); err != nil {
			return api.Value{}, err
		}
	}
	if err := i.tokens.Issue(snap, account, r); err != nil {
		return api.Value{}, err
	}
	if o.DryRun {
		r.Status.Token = ""
	}
	r.CreationTimestamp = timestamp(i.now())
	sub, _ := k.Subresource(t.Subresource)
	r.GetObjectKind().SetGroupVersionKind(k.Body(sub))
	return api.Value{Object: r}, nil
}

// ownPod restricts a node to tokens that are bound to its own pods and to the
// audiences that these pods use.
func (i *tokenIssuer) ownPod(snap *store.Snapshot, u api.User, t api.Target, r *authenticationv1.TokenRequest) error {
	node := nodeOf(u)
	if node == "" {
		return nil
	}
	refuse := func(format string, args ...any) error {
		return apierr.Forbidden("serviceaccounts", t.Name, errors.New(apierr.New(apierr.ErrForbidden, format, args...).Error()))
	}
	ref := r.Spec.BoundObjectRef
	switch {
	case ref == nil || ref.Kind != "Pod" || ref.Name == "":
		return refuse("node requested token not bound to a pod")
	case ref.UID == "":
		return refuse("node requested token with a pod binding without a uid")
	}
	bound, ok := snap.Get(api.Key{Resource: "pods", Namespace: t.Namespace, Name: ref.Name})
	switch {
	case !ok:
		return apierr.NotFound("pods", ref.Name)
	case bound.UID != string(ref.UID):
		return refuse("the UID in the bound object reference (%s) does not match the UID in record. "+
			"The object might have been deleted and then recreated", ref.UID)
	case bound.Index.Fields.Get("spec.nodeName") != node:
		return refuse("node requested token bound to a pod scheduled on a different node")
	}
	pod, err := store.Decode[*corev1.Pod](snap, bound)
	if err != nil {
		return err
	}
	if err := i.podAudience(snap, u, t, r, pod); err != nil {
		return apierr.Forbidden("serviceaccounts", t.Name, err)
	}
	return nil
}

// podAudience restricts a node to audiences for which a volume of the pod needs
// a token. With a token for any other audience, the node could impersonate the
// pod at services that the pod itself does not use. RBAC may grant nodes further
// audiences.
func (i *tokenIssuer) podAudience(snap *store.Snapshot, u api.User, t api.Target, r *authenticationv1.TokenRequest, pod *corev1.Pod) error {
	want := ""
	switch len(r.Spec.Audiences) {
	case 0:
	case 1:
		want = r.Spec.Audiences[0]
	default:
		return errors.New("node may only request 0 or 1 audiences")
	}
	for _, v := range pod.Spec.Volumes {
		ok, err := volumeIsFor(snap, pod, v, want)
		if err != nil {
			return fmt.Errorf("error validating audience %q: %w", want, err)
		}
		if ok {
			return nil
		}
	}
	ask := api.Target{Version: "v1", Resource: want, Namespace: t.Namespace, Name: t.Name}
	if ok, _ := i.authz.Decide(authz.Attributes{User: u, Verb: "request-serviceaccounts-token-audience", Target: ask}); ok {
		return nil
	}
	return fmt.Errorf("audience %q not found in pod spec volume, %s is not authorized to request tokens for this audience", want, u.Name)
}

// volumeIsFor reports whether a volume needs a token for an audience: either the
// volume projects one itself, or its CSI driver requests one.
func volumeIsFor(snap *store.Snapshot, pod *corev1.Pod, v corev1.Volume, audience string) (bool, error) {
	switch {
	case v.Projected != nil:
		return slices.ContainsFunc(v.Projected.Sources, func(p corev1.VolumeProjection) bool {
			return p.ServiceAccountToken != nil && p.ServiceAccountToken.Audience == audience
		}), nil
	case v.CSI != nil:
		return driverAsks(snap, v.CSI.Driver, audience)
	case v.Ephemeral != nil:
		return claimIsFor(snap, pod.Namespace, pod.Name+"-"+v.Name, audience)
	case v.PersistentVolumeClaim != nil:
		return claimIsFor(snap, pod.Namespace, v.PersistentVolumeClaim.ClaimName, audience)
	}
	return false, nil
}

// claimIsFor looks up the CSI driver of a claim's volume and reports whether it
// requests a token for the audience. If the claim or the volume does not exist,
// no token is needed.
func claimIsFor(snap *store.Snapshot, namespace, name, audience string) (bool, error) {
	claim, err := store.Get[*corev1.PersistentVolumeClaim](snap,
		api.Key{Resource: "persistentvolumeclaims", Namespace: namespace, Name: name})
	if err != nil {
		return false, apierr.IgnoreNotFound(err)
	}
	volume, err := admission.VolumeOf(snap, claim)
	if errors.Is(err, claims.ErrNoVolume) || errors.Is(err, claims.ErrForeignVolume) {
		return false, nil
	}
	if err != nil || volume.Spec.CSI == nil {
		return false, apierr.IgnoreNotFound(err)
	}
	return driverAsks(snap, volume.Spec.CSI.Driver, audience)
}

// driverAsks reports whether a CSI driver requests tokens for an audience.
func driverAsks(snap *store.Snapshot, driver, audience string) (bool, error) {
	d, err := store.Get[*storagev1.CSIDriver](snap, api.Key{Resource: "csidrivers.storage.k8s.io", Name: driver})
	if err != nil {
		return false, apierr.IgnoreNotFound(err)
	}
	return slices.ContainsFunc(d.Spec.TokenRequests, func(r storagev1.TokenRequest) bool { return r.Audience == audience }), nil
}

package apiserver_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	admissionv1 "k8s.io/api/admission/v1"
	corev1 "k8s.io/api/core/v1"
	storagev1 "k8s.io/api/storage/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/controllers/nodelife"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

var replicaCalls = api.User{Name: admission.ReplicaCalls, Groups: admin.Groups}

// replicatedVolume stores the volume v, whose primary n1 and secondary n2 are in sync.
func (c *cluster) replicatedVolume() *corev1.PersistentVolume {
	c.t.Helper()
	claim := c.read("persistentvolumeclaims", `{metadata: {namespace: demo, name: data},
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}`).(*corev1.PersistentVolumeClaim)
	r := claims.NewReplication("n1", "n2", 7)
	r.Secret = "S"
	r.InSync = true
	v := claims.WithReplication(claims.LocalVolume("v", claim, &storagev1.StorageClass{}, "n1"), r)
	if _, err := c.api.As(admin).Create(c.t.Context(), v.DeepCopy()); !errors.Is(err, apierr.ErrForbidden) {
		c.t.Fatalf("a user creates a volume with a record: %v", err)
	}
	created, err := c.api.As(replicaCalls).Create(c.t.Context(), v)
	wants(c.t, err, nil, "")
	return created.(*corev1.PersistentVolume)
}

func TestOnlyTheClusterWritesAReplication(t *testing.T) {
	type volume = corev1.PersistentVolume
	c := local(t)
	v := c.replicatedVolume()
	edited := func(change func(*claims.Replication)) *volume {
		r, _ := claims.ReplicationOf(v)
		change(&r)
		return claims.WithReplication(v, r)
	}
	forced, err := claims.Forced(v, "n2")
	wants(t, err, nil, "")
	moved := v.DeepCopy()
	moved.Spec.NodeAffinity = claims.OnHost("n2")
	wanted := edited(func(r *claims.Replication) { r.Epoch, r.Wanted = 8, true })
	for _, tt := range []struct {
		name   string
		user   api.User
		sub    string
		volume *volume
		want   error
	}{
		{"Want", admin, "", wanted, apierr.ErrForbidden},
		{"Want through the status", admin, "status", wanted, apierr.ErrForbidden},
		{"Declined", admin, "", edited(func(r *claims.Replication) { r.Declined = r.Epoch }), apierr.ErrForbidden},
		{"removal", admin, "", claims.WithoutReplication(v), apierr.ErrForbidden},
		{"affinity", admin, "", moved, apierr.ErrInvalid},
		{"Force by the primary", node("n1"), "", forced, apierr.ErrForbidden},
		{"Force by the secondary", node("n2"), "", forced, apierr.ErrForbidden},
		{"Force", admin, "", forced, nil},
	} {
		if _, err := c.api.As(tt.user).UpdateSubresource(t.Context(), tt.volume.DeepCopy(), tt.sub); !errors.Is(err, tt.want) {
			t.Errorf("%s: error %v, want %v", tt.name, err, tt.want)
		}
	}

	// An unconditional update brings back the earlier record, as `replace` of a saved manifest does.
	unconditional := v.DeepCopy()
	unconditional.ResourceVersion = ""
	_, err = c.api.As(admin).Update(t.Context(), unconditional.DeepCopy())
	if !errors.Is(err, apierr.ErrForbidden) {
		t.Errorf("a user rewinds the record: %v", err)
	}
	if _, err := c.api.As(replicaCalls).Update(t.Context(), unconditional); !errors.Is(err, apierr.ErrInvalid) {
		t.Errorf("the cluster rewinds the record: %v", err)
	}
}

func TestOnlyItsNodesReadAReplicatedVolume(t *testing.T) {
	c := local(t)
	used := c.replicatedVolume().DeepCopy()
	used.Annotations[claims.HasData] = "true"
	target := c.at("persistentvolumes", "", "v", "")
	wants(t, c.api.Authorize(node("n2"), target, "get"), nil, "")
	if err := c.api.Authorize(node("n3"), target, "get"); !errors.Is(err, apierr.ErrForbidden) {
		t.Errorf("a third node reads the volume: %v", err)
	}
	if _, err := c.api.As(node("n2")).Update(t.Context(), used.DeepCopy()); !errors.Is(err, apierr.ErrForbidden) {
		t.Errorf("the secondary writes the volume: %v", err)
	}
	_, err := c.api.As(node("n1")).Update(t.Context(), used)
	wants(t, err, nil, "")
}

func TestLostWebhookBlocksNoFailover(t *testing.T) {
	h := withHooks(t)
	forced, err := claims.Forced(h.replicatedVolume(), "n2")
	wants(t, err, nil, "")
	node := h.must(h.create("nodes", "", "{metadata: {name: lost}}")).(*corev1.Node).DeepCopy()
	h.must(h.create(validating, "", fmt.Sprintf(`{metadata: {name: a}, webhooks: [{name: a.example.org, sideEffects: None,
		admissionReviewVersions: [v1], clientConfig: {service: {namespace: hooks, name: none}}, rules: [%s]}]}`, everything)))
	if _, err := h.api.As(admin).Update(t.Context(), forced.DeepCopy()); !errors.Is(err, apierr.ErrInternal) {
		t.Errorf("a user's write: %v, want the webhook's failure", err)
	}
	_, err = h.api.As(replicaCalls).Update(t.Context(), forced)
	wants(t, err, nil, "")

	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown}}
	if _, err := h.api.As(admin).UpdateStatus(t.Context(), node.DeepCopy()); !errors.Is(err, apierr.ErrInternal) {
		t.Errorf("a user's write of the Node: %v, want the webhook's failure", err)
	}
	lost, err := h.api.As(api.User{Name: nodelife.Identity.User.Name, Groups: admin.Groups}).UpdateStatus(t.Context(), node)
	wants(t, err, nil, "")
	node = lost.(*corev1.Node).DeepCopy()
	node.Spec.Taints = []corev1.Taint{{Key: corev1.TaintNodeOutOfService, Effect: corev1.TaintEffectNoExecute}}
	_, err = h.api.As(api.User{Name: "system:apiserver", Groups: admin.Groups}).Update(t.Context(), node)
	wants(t, err, nil, "")

	noded := h.api.As(api.User{Name: "system:node:lost", Groups: []string{"system:nodes"}})
	node.Status.Conditions[0].Status = corev1.ConditionTrue
	wants(t, noded.ReportNode(t.Context(), node), nil, "")
	node.Status.Conditions[0].Reason = "Changed"
	if err := noded.ReportNode(t.Context(), node); !errors.Is(err, apierr.ErrInternal) {
		t.Errorf("the report of a ready node: %v, want the webhook's failure", err)
	}
}

func TestHangingWebhookLetsANodeReturn(t *testing.T) {
	h := withHooks(t)
	node := h.must(h.create("nodes", "", "{metadata: {name: lost}}")).(*corev1.Node).DeepCopy()
	node.Status.Conditions = []corev1.NodeCondition{{Type: corev1.NodeReady, Status: corev1.ConditionUnknown}}
	h.must(h.update("nodes", node.DeepCopy(), "status"))
	h.answers["hangs"] = func(*admissionv1.AdmissionRequest) *admissionv1.AdmissionResponse {
		<-t.Context().Done()
		return &admissionv1.AdmissionResponse{}
	}
	h.install(validating, "hangs", everything, "timeoutSeconds: 30")

	ctx, cancel := context.WithTimeout(t.Context(), 29*time.Second) // as a session's limit, it ends before the webhook's
	defer cancel()
	node.Status.Conditions[0].Status = corev1.ConditionTrue
	err := h.api.As(api.User{Name: "system:node:lost", Groups: []string{"system:nodes"}}).ReportNode(ctx, node)
	wants(t, err, nil, "")
}

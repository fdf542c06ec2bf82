// Package quota keeps the status of ResourceQuotas up to date.
package quota

import (
	"context"
	"errors"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/types"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user and rights.
var Identity = reconcile.NewIdentity("resourcequota").Allow("update", "", "resourcequotas/status")

// Recount is the interval at which a quota's usage is recounted.
const Recount = 5 * time.Minute

// New returns the controller. It copies the usage that admission counts to the quota's status. It also
// triggers a recount at startup and periodically, because an object that was admitted while the quota
// was being created may be missing.
func New(w reconcile.Writer) reconcile.Controller {
	c := &controller{writer: w, counted: map[types.UID]time.Time{}}
	return reconcile.Controller{
		Name:      Identity.Name,
		Inputs:    []reconcile.Input{{Resource: "resourcequotas"}, {Resource: admission.QuotaUsage}},
		Reconcile: c.reconcile,
	}
}

type controller struct {
	writer reconcile.Writer

	mu      sync.Mutex
	counted map[types.UID]time.Time // when each quota was last counted
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	q, err := store.Get[*corev1.ResourceQuota](s, api.Key{Resource: "resourcequotas", Namespace: key.Namespace, Name: key.Name})
	if errors.Is(err, apierr.ErrNotFound) {
		return 0, nil
	}
	if err != nil {
		return Recount, err
	}
	next := q.DeepCopy()
	next.ResourceVersion = ""
	used, ok := admission.Used(s, q)
	wait := c.due(q.UID)
	if !ok || wait <= 0 {
		used = nil // the API server recounts resources that the status omits
	}
	next.Status = corev1.ResourceQuotaStatus{Hard: q.Spec.Hard, Used: used}
	if equality.Semantic.DeepEqual(q.Status, next.Status) {
		return wait, nil
	}
	if _, err := c.writer.UpdateStatus(ctx, next); err != nil && !errors.Is(err, apierr.ErrNotFound) {
		return 0, err
	}
	if used == nil {
		wait = Recount
		c.done(q.UID)
	}
	return wait, nil
}

// due returns the time until a quota must be recounted.
func (c *controller) due(uid types.UID) time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	return time.Until(c.counted[uid].Add(Recount))
}

func (c *controller) done(uid types.UID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for other, at := range c.counted { // forget deleted quotas
		if time.Since(at) > 2*Recount {
			delete(c.counted, other)
		}
	}
	c.counted[uid] = time.Now()
}

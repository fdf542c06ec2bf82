// Package hpa is the controller of HorizontalPodAutoscalers. It scales their targets so that their metrics, such
// as the pods' average resource usage, stay near the configured level.
package hpa

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/reconcile"
	"github.com/wherry-project/wherry/internal/reconcile/workload"
	"github.com/wherry-project/wherry/internal/store"
)

// Identity declares the controller's name, user, Event source and rights.
var Identity = reconcile.NewIdentity("horizontal-pod-autoscaler").Account("horizontal-pod-autoscaler").
	Allow("update", "autoscaling", "horizontalpodautoscalers/status").
	Allow("update", "*", "*/scale").
	Allow("list", "metrics.k8s.io", "pods").
	Allow("get", "custom.metrics.k8s.io", "*").
	Allow("list", "external.metrics.k8s.io", "*").
	Events("horizontal-pod-autoscaler")

const (
	resource = "horizontalpodautoscalers.autoscaling"
	workers  = 5
	// interval is the time between two decisions about an autoscaler.
	interval = 15 * time.Second
)

// API is the part of the API that the controller uses. apiserver.Direct implements it.
type API interface {
	reconcile.Writer
	// Rescale changes the replicas through the scale subresource. It fails with a conflict if the
	// object was scaled after it was read.
	Rescale(ctx context.Context, obj api.Object, replicas int32) error
	// List returns objects that are not stored: the pods' resource usage.
	List(ctx context.Context, t api.Target, sel api.Selection) ([]api.Object, error)
}

type controller struct {
	api     API
	metrics Metrics
	events  reconcile.Recorder

	mu     sync.Mutex
	memory map[reconcile.Key]*memory
}

// memory is the in-memory state of an autoscaler, which a leader change resets. Only the worker that
// holds the autoscaler's key accesses it.
type memory struct {
	next time.Time
	history
}

// New returns the controller.
func New(a API, m Metrics, events reconcile.Recorder) reconcile.Controller {
	c := &controller{api: a, metrics: m, events: events, memory: map[reconcile.Key]*memory{}}
	return reconcile.Controller{Name: Identity.Name, Workers: workers, Reconcile: c.reconcile,
		Inputs: []reconcile.Input{{Resource: resource}}}
}

func (c *controller) remember(key reconcile.Key) *memory {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.memory[key] == nil {
		c.memory[key] = &memory{next: time.Now().Add(interval)}
	}
	return c.memory[key]
}

func (c *controller) forget(key reconcile.Key) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.memory, key)
}

func (c *controller) reconcile(ctx context.Context, s *store.Snapshot, key reconcile.Key) (time.Duration, error) {
	h, err := store.Get[*autoscalingv2.HorizontalPodAutoscaler](s, api.Key{Resource: resource, Namespace: key.Namespace, Name: key.Name})
	if errors.Is(err, apierr.ErrNotFound) {
		c.forget(key)
		return 0, nil
	} else if err != nil {
		return 0, err
	}
	m := c.remember(key)
	if left := time.Until(m.next); left > 0 {
		return left, nil // a change, such as a status write, does not advance the next decision
	}
	if err := c.decide(ctx, s, h, &m.history); err != nil {
		return interval, err
	}
	m.next = time.Now().Add(interval)
	return interval, nil
}

// decide scales the target if necessary, and reports the result.
func (c *controller) decide(ctx context.Context, s *store.Snapshot, h *autoscalingv2.HorizontalPodAutoscaler, past *history) error {
	next := h.DeepCopy()
	t, err := targetOf(ctx, s, h)
	if err != nil {
		c.events.Event(h, corev1.EventTypeWarning, "FailedGetScale", err.Error())
		setCondition(&next.Status, time.Now(), autoscalingv2.AbleToScale, corev1.ConditionFalse, "FailedGetScale",
			"the HPA controller was unable to get the target's current scale: "+err.Error())
		return workload.Report(ctx, c.api, h, next)
	}
	now := time.Now()
	past.start(now, t.spec.Replicas)
	st := state{hpa: h, target: t, history: past, now: now}
	if st.pods, st.others, err = podsOf(ctx, s, h, t); err != nil {
		return err
	}
	reading, cancel := context.WithTimeout(ctx, interval)
	defer cancel()
	st.usage, st.usageErr = c.usage(reading, h, t)
	st.readings = c.readings(reading, s, h, t)
	do := plan(st)
	if do.replicas == 0 && t.spec.Replicas > 0 && !scaledToZero(h) {
		// The condition is stored first. Otherwise a crash between the two writes would leave the target at zero for ever.
		next.Status = *do.status.DeepCopy()
		stored, err := c.api.UpdateStatus(ctx, next)
		if err != nil {
			return err
		}
		h = stored.(*autoscalingv2.HorizontalPodAutoscaler)
		next = h.DeepCopy()
	}
	if do.replicas != t.spec.Replicas {
		err := c.api.Rescale(ctx, t.object, do.replicas)
		if errors.Is(err, apierr.ErrConflict) {
			return err // decide again
		}
		do.rescaled(h, now, err)
		if err == nil {
			past.changed(now, do.replicas-t.spec.Replicas)
		}
	}
	if do.measured {
		past.propose(now, do.proposal)
	}
	for _, e := range do.events {
		c.events.Event(h, e.kind, e.reason, e.message)
	}
	next.Status = do.status
	return workload.Report(ctx, c.api, h, next)
}

// rescaled adds the result of scaling to the status and the events.
func (d *decision) rescaled(h *autoscalingv2.HorizontalPodAutoscaler, now time.Time, err error) {
	if err != nil {
		d.event(corev1.EventTypeWarning, "FailedRescale", fmt.Sprintf("New size: %d; reason: %s; error: %v", d.replicas, d.reason, err))
		setCondition(&d.status, now, autoscalingv2.AbleToScale, corev1.ConditionFalse, "FailedUpdateScale",
			fmt.Sprintf("the HPA controller was unable to update the target scale: %v", err))
		d.status.DesiredReplicas = h.Status.DesiredReplicas
		return
	}
	d.event(corev1.EventTypeNormal, "SuccessfulRescale", fmt.Sprintf("New size: %d; reason: %s", d.replicas, d.reason))
	setCondition(&d.status, now, autoscalingv2.AbleToScale, corev1.ConditionTrue, "SucceededRescale",
		fmt.Sprintf("the HPA controller was able to update the target scale to %d", d.replicas))
	d.status.LastScaleTime = timeOf(now)
	if d.replicas > 0 && scaledToZero(h) {
		d.unmarkZero(now)
	}
}

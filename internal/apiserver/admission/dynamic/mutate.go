package dynamic

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/internal/api"
	own "github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/apiserver/patch"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// rounds tracks reinvocation (reinvocationPolicy: IfNeeded) of webhooks or of policies. As in
// Kubernetes, there is at most one extra round.
type rounds struct {
	number int
	// output is the object after the last round.
	output runtime.Object
	// seen holds the ids of the IfNeeded webhooks or policies that were called since the last
	// change. reinvoke holds the ids to call in the extra round.
	seen, reinvoke map[string]bool
}

// begin starts a round. If other plug-ins modified obj since the last round, that
// counts as a change.
func (s *rounds) begin(number int, obj runtime.Object) {
	s.number = number
	if number == 0 {
		s.seen = map[string]bool{}
		s.reinvoke = map[string]bool{}
	} else if !equality.Semantic.DeepEqual(s.output, obj) {
		s.changed()
	}
}

// changed marks every id in seen for reinvocation.
func (s *rounds) changed() {
	for id := range s.seen {
		s.reinvoke[id] = true
	}
	clear(s.seen)
}

// skips reports whether the current round skips a webhook or policy.
func (s *rounds) skips(id string) bool { return s.number > 0 && !s.reinvoke[id] }

// mutate runs the mutating policies and then the mutating webhooks, with reinvocation.
func (p *Plugins) mutate(ctx context.Context, r *own.Request) error {
	asked := reviewed(r)
	var policies, hooks rounds
	for round := range 2 {
		changed := false
		for _, step := range []struct {
			rounds *rounds
			run    func(ctx context.Context, r *request, s *rounds) (changed bool, err error)
		}{{&policies, p.mutatePolicies}, {&hooks, p.mutateHooks}} {
			step.rounds.begin(round, asked.subject())
			did, err := step.run(ctx, asked, step.rounds)
			if err != nil {
				return err
			}
			changed = changed || did
			if obj := asked.subject(); obj != nil {
				step.rounds.output = obj.DeepCopyObject()
			}
		}
		if !changed {
			return nil
		}
		if r.Object == nil {
			continue // the built-in plug-ins do not mutate bodies
		}
		builtIn := own.BuiltIn()
		if round > 0 {
			builtIn = builtIn.Checks()
		}
		if err := builtIn.Repeat(r); err != nil {
			return err
		}
	}
	return nil
}

func (p *Plugins) mutateHooks(ctx context.Context, r *request, s *rounds) (changed bool, err error) {
	for i, h := range p.hooks(r.Snapshot, mutatingHooks) {
		v, ok, err := p.wants(ctx, h, r)
		if err != nil {
			return changed, err
		}
		if !ok || s.skips(h.id) {
			continue
		}
		did, err := p.mutateHook(ctx, h, r, v)
		if f := (*failure)(nil); errors.As(err, &f) {
			if err = p.failed(ctx, h, r, f); err == nil {
				r.Annotate(fmt.Sprintf("failed-open.mutation.webhook.admission.k8s.io/round_%d_index_%d", s.number, i), h.name)
			}
		}
		if err != nil {
			return changed, err
		}
		r.Annotate(fmt.Sprintf("mutation.webhook.admission.k8s.io/round_%d_index_%d", s.number, i), mutation(h, did))
		if did {
			s.changed()
			changed = true
		}
		if h.reinvoke {
			s.seen[h.id] = true
		}
	}
	return changed, nil
}

// mutation returns the audit annotation for a webhook call.
func mutation(h *hook, changed bool) string {
	b, err := json.Marshal(struct {
		Configuration string `json:"configuration"`
		Webhook       string `json:"webhook"`
		Mutated       bool   `json:"mutated"`
	}{h.configuration, h.name, changed})
	if err != nil { // impossible for strings and a bool
		return err.Error()
	}
	return string(b)
}

// failed applies the failurePolicy to a failed call. It returns nil if the request may continue.
func (p *Plugins) failed(ctx context.Context, h *hook, r *request, f *failure) error {
	if ctx.Err() != nil { // the request timed out or was canceled
		return apierr.Timeout("request did not complete within requested timeout", 0)
	}
	if !h.ignore && !own.NodeReturns(r.Request) {
		return apierr.Internal(f)
	}
	p.log.Warn("call webhook failed; the request continues", "webhook", h.name, "err", f.cause)
	return nil
}

func (p *Plugins) mutateHook(ctx context.Context, h *hook, r *request, v view) (changed bool, err error) {
	answer, err := p.ask(ctx, h, r, v, true)
	r.note(h, answer)
	if err != nil || len(answer.Patch) == 0 {
		return false, err
	}
	var operations []json.RawMessage
	if err := json.Unmarshal(answer.Patch, &operations); err != nil {
		return false, &failure{h.name, fmt.Errorf("received undecodable patch in webhook response: %w", err)}
	}
	if len(operations) == 0 {
		return false, nil
	}
	if r.subject() == nil {
		return false, apierr.Internal(
			fmt.Errorf("admission webhook %q attempted to modify the object, which is not supported for this operation", h.name))
	}
	return r.change(ctx, v, func(current, next runtime.Object) error {
		if err := patch.Operations(next, current, answer.Patch); err != nil {
			return apierr.Internal(err)
		}
		return nil
	})
}

// subject returns the target of mutations: the body, such as an Eviction, or else the object. It is nil for a
// deletion.
func (r *request) subject() runtime.Object {
	if r.Body != nil || r.Object == nil {
		return r.Body
	}
	return r.Object
}

// change mutates the object or body in version v, and reports whether it changed. do must write the
// mutated form of current to next.
func (r *request) change(ctx context.Context, v view, do func(current, next runtime.Object) error) (changed bool, err error) {
	if r.Body != nil {
		next := reflect.New(reflect.TypeOf(r.Body).Elem()).Interface().(runtime.Object)
		if err := do(r.Body, next); err != nil {
			return false, err
		}
		next.GetObjectKind().SetGroupVersionKind(v.kind)
		changed = !equality.Semantic.DeepEqual(r.Body, next)
		reflect.ValueOf(r.Body).Elem().Set(reflect.ValueOf(next).Elem())
		return changed, nil
	}
	before := r.Object.DeepCopyObject().(api.Object)
	if r.Scale {
		shown, err := r.Requested.FromStored(ctx, before)
		if err != nil {
			return false, err
		}
		current := r.Requested.ScaleOf(shown)
		next := &autoscalingv1.Scale{}
		if err := do(current, next); err != nil || next.Spec.Replicas == current.Spec.Replicas {
			return false, err
		}
		r.Requested.Scale.Set(shown, next.Spec.Replicas)
		stored, err := r.Requested.ToStored(ctx, shown)
		if err == nil {
			reflect.ValueOf(r.Object).Elem().Set(reflect.ValueOf(stored).Elem())
		}
		return err == nil, err
	}
	r.Object.GetObjectKind().SetGroupVersionKind(r.Kind.GVK())
	next := v.as.New()
	current, err := v.as.FromStored(ctx, r.Object)
	if err != nil {
		return false, err
	}
	if err := do(current, next); err != nil {
		return false, err
	}
	next.GetObjectKind().SetGroupVersionKind(v.kind)
	stored, err := v.as.ToStored(ctx, next)
	if err != nil {
		return false, err
	}
	keep(stored, before)
	reflect.ValueOf(r.Object).Elem().Set(reflect.ValueOf(stored).Elem())
	if r.Settle != nil {
		r.Settle(r.Object)
	}
	return !equality.Semantic.DeepEqual(before, r.Object), nil
}

// keep restores the metadata that only the server sets, and the namespace for which the request was authorized.
func keep(obj, before api.Object) {
	obj.SetNamespace(before.GetNamespace())
	obj.SetUID(before.GetUID())
	obj.SetResourceVersion(before.GetResourceVersion())
	obj.SetGeneration(before.GetGeneration())
	obj.SetCreationTimestamp(before.GetCreationTimestamp())
	obj.SetDeletionTimestamp(before.GetDeletionTimestamp())
	obj.SetDeletionGracePeriodSeconds(before.GetDeletionGracePeriodSeconds())
	obj.SetManagedFields(before.GetManagedFields())
}

package dynamic

import (
	"context"
	"errors"
	"fmt"
	"sync"

	admission "k8s.io/api/admission/v1"

	own "github.com/wherry-project/wherry/internal/apiserver/admission"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/guard"
)

// validate runs the validating policies and then the validating webhooks.
func (p *Plugins) validate(ctx context.Context, r *own.Request) error {
	asked := reviewed(r)
	if err := p.validatePolicies(ctx, asked); err != nil {
		return err
	}
	return p.validateHooks(ctx, asked)
}

// validateHooks calls the validating webhooks concurrently. If several deny the request, the client
// gets the error of the first webhook in configuration order.
func (p *Plugins) validateHooks(ctx context.Context, r *request) error {
	type call struct {
		hook   *hook
		view   view
		answer *admission.AdmissionResponse
		err    error
	}
	var calls []*call
	for _, h := range p.hooks(r.Snapshot, validatingHooks) {
		v, ok, err := p.wants(ctx, h, r)
		if err != nil {
			return err
		}
		if ok {
			calls = append(calls, &call{hook: h, view: v})
		}
	}
	if len(calls) > 0 && ctx.Err() != nil {
		return apierr.Timeout("request did not complete within requested timeout", 0)
	}
	var all sync.WaitGroup
	for _, c := range calls {
		all.Go(func() {
			c.err = guard.Call(p.log, func() (err error) {
				c.answer, err = p.ask(ctx, c.hook, r, c.view, false)
				return err
			})
		})
	}
	all.Wait()
	var first error
	for i, c := range calls {
		r.note(c.hook, c.answer)
		if f := (*failure)(nil); errors.As(c.err, &f) {
			if c.err = p.failed(ctx, c.hook, r, f); c.err == nil {
				r.Annotate(fmt.Sprintf("failed-open.validating.webhook.admission.k8s.io/round_0_index_%d", i), c.hook.name)
			}
		}
		if first == nil {
			first = c.err
		}
	}
	return first
}

// note records the warnings and annotations of a webhook.
func (r *request) note(h *hook, answer *admission.AdmissionResponse) {
	if answer == nil {
		return
	}
	r.Warnings = append(r.Warnings, answer.Warnings...)
	for key, value := range answer.AuditAnnotations {
		r.Annotate(h.name+"/"+key, value)
	}
}

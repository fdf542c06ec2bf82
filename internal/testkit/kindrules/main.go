// Command kindrules applies the defaults, validation and warnings of Wherry's kinds to objects, for the comparison with
// Kubernetes in tools/conformance/rules. It is a program because that module pins other versions of shared dependencies.
//
// It prints the stored kinds as a line of JSON. Then it answers each request on standard input with a verdict.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime/debug"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/api/support"
)

type request struct {
	Kind        schema.GroupVersionKind
	Subresource string
	// Old is missing in a create.
	Object, Old json.RawMessage
}

type problem struct{ Field, Text string }

type verdict struct {
	Object   api.Object `json:",omitempty"`
	Errors   []problem
	Warnings []string
	// Unsupported means that docs/reference/fields.md refuses a field of the object.
	Unsupported bool
}

func main() {
	if err := run(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func run(ctx context.Context) error {
	table := kinds.Table()
	in := json.NewDecoder(os.Stdin)
	out := json.NewEncoder(os.Stdout)
	var served []schema.GroupVersionKind
	checkers := map[*api.Kind]*support.Checker{}
	for _, k := range table.All() {
		if !k.Computed {
			served = append(served, k.GVK())
			checkers[k] = support.NewChecker(k.Stored().New())
		}
	}
	if err := out.Encode(served); err != nil {
		return err
	}
	for {
		var r request
		if err := in.Decode(&r); errors.Is(err, io.EOF) {
			return nil
		} else if err != nil {
			return err
		}
		k, ok := table.ByGVK(r.Kind)
		if !ok {
			return fmt.Errorf("unknown kind %s", r.Kind)
		}
		v, err := check(ctx, k, checkers[k], r)
		if err != nil {
			v = verdict{Errors: []problem{{"internal error", err.Error()}}}
		}
		if err := out.Encode(v); err != nil {
			return err
		}
	}
}

// check takes the API server's steps for a write, without the admission plug-ins that read other objects.
func check(ctx context.Context, requested *api.Kind, c *support.Checker, r request) (v verdict, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("panic: %v\n%s", p, debug.Stack())
		}
	}()
	obj, old, errs, err := decode(ctx, requested, r)
	if err != nil {
		return v, err
	}
	k := requested.Stored()
	prepare(k, obj, old, r.Subresource)
	for _, f := range c.Check(obj) {
		v.Unsupported = v.Unsupported || f.Verdict == support.Refused
		if f.Verdict == support.Dropped {
			f.Drop()
		}
	}
	for _, e := range append(errs, k.ValidateWrite(obj, old, r.Subresource)...) {
		if e.Type == api.ErrorTypeWarning {
			v.Warnings = append(v.Warnings, e.Detail)
		} else {
			v.Errors = append(v.Errors, problem{e.Field, e.ErrorBody()})
		}
	}
	if len(v.Errors) > 0 {
		return v, nil
	}
	if old != nil && k.SpecOf != nil && !equality.Semantic.DeepEqual(k.SpecOf(obj), k.SpecOf(old)) {
		obj.SetGeneration(old.GetGeneration() + 1)
	}
	if r.Subresource == "" && k.Warn != nil {
		v.Warnings = append(v.Warnings, k.Warn(obj, old)...)
	}
	v.Object, err = requested.FromStored(ctx, obj)
	return v, err
}

// decode returns the objects of a request in the storage version, and the errors that only the request version has.
func decode(ctx context.Context, k *api.Kind, r request) (obj, old api.Object, errs field.ErrorList, err error) {
	obj = k.New()
	if err := json.Unmarshal(r.Object, obj); err != nil {
		return nil, nil, nil, err
	}
	if r.Old != nil {
		old = k.New()
		if err := json.Unmarshal(r.Old, old); err != nil {
			return nil, nil, nil, err
		}
		if k.As != nil && k.ValidateUpdate != nil {
			errs = k.ValidateUpdate(obj, old)
		}
		if old, err = k.ToStored(ctx, old); err != nil {
			return nil, nil, nil, err
		}
		if s := k.Stored(); s.Default != nil {
			s.Default(old)
		}
	} else if k.As != nil && k.Validate != nil {
		errs = k.Validate(obj)
	}
	obj, err = k.ToStored(ctx, obj)
	return obj, old, errs, err
}

// prepare sets the defaults and the fields that the server owns.
func prepare(k *api.Kind, obj, old api.Object, sub string) {
	if old != nil {
		k.Restore(obj, old, sub)
	} else if k.SpecOf != nil {
		obj.SetGeneration(1)
	}
	if k.Default != nil {
		k.Default(obj)
	}
	if old == nil && k.OnCreate != nil {
		k.OnCreate(obj)
		if k.Default != nil {
			k.Default(obj)
		}
	}
	if pod, ok := obj.(*corev1.Pod); ok && (old == nil || sub == "resize") { // as in admission.PodDefaults
		podspec.DefaultPodResources(&pod.Spec)
		if old == nil {
			pod.Status.QOSClass = podspec.QOS(&pod.Spec)
		}
	}
}

package apiserver

import (
	"context"
	"math"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/patch"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// scaler writes the subresource scale.
type scaler struct {
	writer *storeWriter
	codec  *api.Codec
	merge  *patch.Fields
}

func (s *scaler) updateScale(
	ctx context.Context, u api.User, k *api.Kind, t api.Target, obj runtime.Object, o api.WriteOptions,
) (api.Value, error) {
	scale, ok := obj.(*autoscalingv1.Scale)
	if !ok {
		return api.Value{}, errBody(obj, autoscalingv1.SchemeGroupVersion.WithKind("Scale"))
	}
	if scale.Name != "" && scale.Name != t.Name {
		return api.Value{}, errNames(scale.Name, t.Name)
	}
	if scale.Namespace != "" && scale.Namespace != t.Namespace {
		return api.Value{}, apierr.BadRequest("the namespace of the provided object does not match the namespace sent on the request")
	}
	return s.rescale(ctx, u, k, t, o, func(*autoscalingv1.Scale) (*autoscalingv1.Scale, []string, error) { return scale, nil, nil })
}

func (s *scaler) patchScale(
	ctx context.Context, u api.User, k *api.Kind, t api.Target, pt types.PatchType, body []byte, o api.WriteOptions,
) (api.Value, error) {
	if pt == types.ApplyPatchType {
		return s.applyScale(ctx, u, k, t, body, o)
	}
	return s.rescale(ctx, u, k, t, o, func(old *autoscalingv1.Scale) (*autoscalingv1.Scale, []string, error) {
		return s.merge.PatchScale(old, pt, body, o.FieldValidation)
	})
}

// applyScale handles server-side apply of a Scale.
func (s *scaler) applyScale(
	ctx context.Context, u api.User, k *api.Kind, t api.Target, body []byte, o api.WriteOptions,
) (api.Value, error) {
	parent := t
	parent.Subresource = ""
	v, err := s.writer.modify(ctx, u, k,
		write{target: parent, options: o, scale: true, applied: true, change: func(old api.Object) (api.Object, []string, error) {
			obj, err := s.merge.ApplyScale(k, old, body, o.FieldManager, o.Force)
			if err == nil {
				obj, err = k.FromStored(ctx, obj)
			}
			if err == nil {
				err = checkReplicas(k, obj, t)
			}
			if err == nil {
				obj, err = stored(ctx, k, obj, old)
			}
			return obj, nil, err
		}})
	return s.scaleValue(ctx, k, v, err)
}

func checkReplicas(k *api.Kind, obj api.Object, t api.Target) error {
	if spec, _ := k.Scale.Get(obj); spec.Replicas < 0 {
		return apierr.Invalid("Scale.autoscaling", t.Name, field.ErrorList{
			field.Invalid(field.NewPath("spec", "replicas"), spec.Replicas, "must be greater than or equal to 0")})
	}
	return nil
}

// scaleValue returns the Scale of the written object.
func (s *scaler) scaleValue(ctx context.Context, k *api.Kind, v api.Value, err error) (api.Value, error) {
	if err != nil {
		return v, err
	}
	obj, ok := v.Object.(api.Object)
	if !ok {
		if obj, err = s.codec.DecodeAs(k.Stored(), v.Record); err != nil {
			return v, err
		}
	}
	if obj, err = k.FromStored(ctx, obj); err != nil {
		return v, err
	}
	return api.Value{Object: k.ScaleOf(obj), Warnings: v.Warnings}, nil
}

// rescale updates the desired number of replicas through a Scale. If the object has no replicas field, a patch must set the number.
func (s *scaler) rescale(ctx context.Context, u api.User, k *api.Kind, t api.Target, o api.WriteOptions,
	change func(*autoscalingv1.Scale) (*autoscalingv1.Scale, []string, error),
) (api.Value, error) {
	parent := t
	parent.Subresource = ""
	v, err := s.writer.modify(ctx, u, k,
		write{target: parent, options: o, scale: true, manages: "scale", change: func(old api.Object) (api.Object, []string, error) {
			const unset = math.MinInt32
			obj, err := k.FromStored(ctx, old)
			if err != nil {
				return nil, nil, err
			}
			was := k.ScaleOf(obj)
			lacks := k.CheckReplicas(obj)
			if lacks != nil {
				was.Spec.Replicas = unset
			}
			scale, warnings, err := change(was)
			if err != nil {
				return nil, nil, err
			}
			if lacks != nil && scale.Spec.Replicas == unset {
				return nil, nil, apierr.BadRequest("spec.replicas must be set: %w", lacks)
			}
			obj = obj.DeepCopyObject().(api.Object)
			k.Scale.Set(obj, scale.Spec.Replicas)
			if err := checkReplicas(k, obj, t); err != nil {
				return nil, nil, err
			}
			if obj, err = stored(ctx, k, obj, old); err != nil {
				return nil, nil, err
			}
			obj.SetResourceVersion(scale.ResourceVersion)
			if scale.UID != "" {
				obj.SetUID(scale.UID)
			}
			return obj, warnings, nil
		}})
	return s.scaleValue(ctx, k, v, err)
}

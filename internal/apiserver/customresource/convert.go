package customresource

import (
	"context"
	"errors"
	"fmt"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver/webhook"
)

// conversionTimeout is how long a conversion may take. Kubernetes uses the same limit.
const conversionTimeout = 30 * time.Second

// converter converts the objects of one definition between its versions.
type converter struct {
	hooks *webhook.Client
	// by is the definition's webhook; nil means that the versions differ only in their schemas.
	by *apiextensionsv1.WebhookConversion
}

// convert returns objects in the version to, without the fields that this version does not have.
func (c *converter) convert(ctx context.Context, objects []api.Object, to *version) ([]api.Object, error) {
	s, err := to.schema()
	if err != nil {
		return nil, err
	}
	out := make([]api.Object, len(objects))
	for i, obj := range objects {
		d := obj.DeepCopyObject().(*api.Dynamic)
		out[i] = d
	}
	if c.by != nil {
		if err := c.call(ctx, out, to); err != nil {
			return nil, fmt.Errorf("conversion webhook for %s failed: %w", to.kind.KeyResource(), err)
		}
	}
	for _, obj := range out {
		d := obj.(*api.Dynamic)
		d.SetGroupVersionKind(to.kind.GVK())
		if _, err := s.prune(d.Content, true); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// call replaces the labels, the annotations and the content of objects with the webhook's results.
func (c *converter) call(ctx context.Context, objects []api.Object, to *version) error {
	review := &apiextensionsv1.ConversionReview{Request: &apiextensionsv1.ConversionRequest{
		UID: uuid.NewUUID(), DesiredAPIVersion: to.kind.APIVersion(),
	}}
	review.APIVersion = apiextensionsv1.GroupName + "/" + c.reviewVersion()
	review.Kind = "ConversionReview"
	for _, obj := range objects {
		review.Request.Objects = append(review.Request.Objects, runtime.RawExtension{Object: obj})
	}
	answer := &apiextensionsv1.ConversionReview{}
	if err := c.hooks.Call(ctx, c.server(), conversionTimeout, review, answer); err != nil {
		return err
	}
	r := answer.Response
	switch {
	case r == nil:
		return errors.New("no response provided")
	case r.UID != review.Request.UID && c.reviewVersion() == "v1":
		return fmt.Errorf("expected response.uid=%q, got %q", review.Request.UID, r.UID)
	case r.Result.Status != metav1.StatusSuccess && r.Result.Message != "":
		return errors.New(r.Result.Message)
	case r.Result.Status != metav1.StatusSuccess:
		return fmt.Errorf("response.result.status was '%s', not 'Success'", r.Result.Status)
	case len(r.ConvertedObjects) != len(objects):
		return fmt.Errorf("returned %d objects, expected %d", len(r.ConvertedObjects), len(objects))
	}
	for i, raw := range r.ConvertedObjects {
		if err := replace(objects[i].(*api.Dynamic), raw.Raw, to.kind); err != nil {
			return fmt.Errorf("invalid converted object at index %d: %w", i, err)
		}
	}
	return nil
}

// replace copies the fields that a webhook may change from converted to obj.
func replace(obj *api.Dynamic, converted []byte, k *api.Kind) error {
	next := &api.Dynamic{}
	if _, err := api.DecodeJSON(converted, k.GVK(), next, api.ValidateIgnore); err != nil {
		return err
	}
	if next.Name != obj.Name || next.Namespace != obj.Namespace || next.UID != obj.UID {
		return errors.New("must have the same name, namespace and UID")
	}
	obj.Labels = next.Labels
	obj.Annotations = next.Annotations
	obj.Content = next.Content
	return nil
}

// reviewVersion returns the first supported version of ConversionReview.
func (c *converter) reviewVersion() string {
	for _, v := range c.by.ConversionReviewVersions {
		if v == "v1" || v == "v1beta1" {
			return v
		}
	}
	return "v1"
}

func (c *converter) server() webhook.Server {
	from := c.by.ClientConfig
	s := webhook.Server{CABundle: from.CABundle}
	if from.URL != nil {
		s.URL = *from.URL
	}
	if at := from.Service; at != nil {
		s.Service = &webhook.Service{Namespace: at.Namespace, Name: at.Name, Port: *at.Port}
		if at.Path != nil {
			s.Service.Path = *at.Path
		}
	}
	return s
}

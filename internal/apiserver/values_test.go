package apiserver_test

import (
	"context"
	"math"
	"strings"
	"sync/atomic"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/kinds"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/guard"
	"github.com/wherry-project/wherry/internal/store"
)

// Protobuf can carry these values, but JSON cannot. A client that also cleared the managed fields got such a value stored.
func TestValuesWithoutJSONAreRefused(t *testing.T) {
	c := local(t)
	far := metav1.Unix(1<<40, 0)
	deployment := func(change func(*appsv1.Deployment)) api.Object {
		d := c.read("deployments.apps", aDeployment).(*appsv1.Deployment)
		change(d)
		return d
	}
	probe := func(d *appsv1.Deployment) {
		d.Spec.Template.Spec.Containers[0].ReadinessProbe = &corev1.Probe{
			ProbeHandler: corev1.ProbeHandler{TCPSocket: &corev1.TCPSocketAction{Port: intstr.IntOrString{Type: 7, IntVal: 80}}},
		}
	}
	revision := func(data string) api.Object {
		return &appsv1.ControllerRevision{Data: runtime.RawExtension{Raw: []byte(data)}}
	}
	definition := func(p apiextensionsv1.JSONSchemaProps) api.Object {
		root := &apiextensionsv1.JSONSchemaProps{Properties: map[string]apiextensionsv1.JSONSchemaProps{"n": p}}
		d := &apiextensionsv1.CustomResourceDefinition{}
		d.Spec.Versions = []apiextensionsv1.CustomResourceDefinitionVersion{
			{Schema: &apiextensionsv1.CustomResourceValidation{OpenAPIV3Schema: root}},
		}
		return d
	}
	const port = "spec.template.spec.containers[0].readinessProbe.tcpSocket.port: Invalid value: type must be 0"
	for _, tt := range []struct {
		name string
		obj  api.Object
		want string
	}{
		{"port of a probe", deployment(probe), port},
		{"port of a probe, with managed fields",
			deployment(func(d *appsv1.Deployment) { probe(d); d.ManagedFields = []metav1.ManagedFieldsEntry{{}} }), port},
		{"managed fields that are not JSON", deployment(func(d *appsv1.Deployment) {
			d.Spec.Template.ManagedFields = []metav1.ManagedFieldsEntry{{FieldsV1: metav1.NewFieldsV1("{")}}
		}), "spec.template.metadata.managedFields[0].fieldsV1: Invalid value: must be valid JSON"},
		{"time of managed fields",
			deployment(func(d *appsv1.Deployment) { d.ManagedFields = []metav1.ManagedFieldsEntry{{Time: &far}} }),
			"metadata.managedFields[0].time: Invalid value: must be in the years"},
		{"JSON with trailing text", revision(`{} x`), "data: Invalid value: must be valid JSON,"},
		{"JSON with a leading blank", revision(` {}`), "data: Invalid value: must be valid JSON,"},
		{"JSON with a huge number", revision(`{"a":1e999}`), "data: Invalid value: must be valid JSON,"},
		{"time of an event",
			&corev1.Event{EventTime: metav1.MicroTime(far)}, "eventTime: Invalid value: must be in the years"},
		{"maximum that is not a number",
			definition(apiextensionsv1.JSONSchemaProps{Maximum: new(math.NaN())}),
			"properties[n].maximum: Invalid value: must be a finite"},
		{"default that is not JSON",
			definition(apiextensionsv1.JSONSchemaProps{Default: &apiextensionsv1.JSON{Raw: []byte("{")}}),
			"properties[n].default: Invalid"},
	} {
		tt.obj.SetName("a")
		if k, _ := c.codec.Kinds().Of(tt.obj); k.Namespaced {
			tt.obj.SetNamespace("demo")
		}
		_, err := c.api.As(admin).Create(t.Context(), tt.obj)
		if apierr.KindOf(err) != apierr.ErrInvalid || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%s: got %v, want %s", tt.name, err, tt.want)
		}
	}

	d := c.must(c.create("deployments.apps", "demo", aDeployment)).DeepCopyObject().(*appsv1.Deployment)
	probe(d)
	_, err := c.update("deployments.apps", d, "")
	wants(t, err, apierr.ErrInvalid, `Deployment.apps "web" is invalid: `+port)

	e := &corev1.Event{ObjectMeta: metav1.ObjectMeta{Namespace: "demo", Name: "e"}, LastTimestamp: far}
	e.InvolvedObject.Namespace = "demo"
	wants(t, c.api.As(admin).PutEvents(t.Context(), []*corev1.Event{e}), apierr.ErrInvalid,
		`1 of 1 events dropped, the first: Event "e" is invalid: lastTimestamp`)
}

func TestNamesAndUIDsOfANodesEventsAreLimited(t *testing.T) {
	c := local(t)
	for _, meta := range []metav1.ObjectMeta{
		{Name: "a\xff", UID: "u"},
		{Name: "b", UID: "\xff"},
		{Name: "c", UID: types.UID(strings.Repeat("u", 65))},
	} {
		meta.Namespace = "demo"
		e := &corev1.Event{ObjectMeta: meta, InvolvedObject: corev1.ObjectReference{Kind: "Pod", Namespace: "demo", Name: "p"}}
		wants(t, c.api.As(node("n1")).PutEvents(t.Context(), []*corev1.Event{e}), apierr.ErrInvalid, "1 of 1 events dropped")
	}
}

// panicking is a store whose commits panic on demand.
type panicking struct {
	store.Store
	on atomic.Bool
}

func (p *panicking) Commit(ctx context.Context, c store.Command) (uint64, error) {
	if p.on.Load() {
		panic("a bug")
	}
	return p.Store.Commit(ctx, c)
}

// The deletions of a collection run in goroutines of their own, like the writes of controllers.
func TestPanicFailsOnlyItsWrite(t *testing.T) {
	codec := api.NewCodec(kinds.Table(), 0)
	s := &panicking{Store: store.NewLocal(codec)}
	c := open(t, codec, s, apiserver.Config{})
	c.must(c.create("configmaps", "demo", `metadata: {name: a}`))
	for _, want := range []error{guard.ErrPanic, nil} {
		s.on.Store(want != nil)
		_, err := c.api.DeleteCollection(t.Context(), admin, c.at("configmaps", "demo", "", ""), api.ListOptions{}, metav1.DeleteOptions{})
		wants(t, err, want, "")
	}
}

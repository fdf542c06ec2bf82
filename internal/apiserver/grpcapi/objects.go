package grpcapi

import (
	"encoding/json"
	"fmt"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/client/wherryv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/apiserver"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

const (
	// pageBytes limits a page to less than gRPC's default message limit of 4 MiB.
	pageBytes = 3 << 20
	// jsonGrowth is by how much JSON can be longer than the stored object: the byte < becomes \u003c.
	jsonGrowth = 6
)

// encoder puts objects into responses, in one format.
type encoder struct {
	codec *api.Codec
	json  bool
}

func newEncoder(codec *api.Codec, format wherryv1.Format) (encoder, error) {
	if _, known := wherryv1.Format_name[int32(format)]; !known {
		return encoder{}, apierr.BadField("format", "unknown format %d; use FORMAT_PROTOBUF or FORMAT_JSON", format)
	}
	return encoder{codec: codec, json: format == wherryv1.Format_FORMAT_JSON}, nil
}

// formatOf returns the format of an object in a request.
func formatOf(o *wherryv1.Object) wherryv1.Format {
	if _, isJSON := o.GetContent().(*wherryv1.Object_Json); isJSON {
		return wherryv1.Format_FORMAT_JSON
	}
	return wherryv1.Format_FORMAT_PROTOBUF
}

// pageLimit returns the stored bytes that fit into one response.
func (e encoder) pageLimit() int {
	if e.json {
		return pageBytes / jsonGrowth
	}
	return pageBytes
}

func (e encoder) value(v api.Value) (*wherryv1.Object, error) {
	if !e.json {
		a, err := e.codec.Kinds().ValueAny(v)
		return api.ProtobufObject(a), err
	}
	obj, err := objectOf(e.codec, v)
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(obj)
	if err != nil {
		return nil, fmt.Errorf("encode %T: %w", obj, err)
	}
	return &wherryv1.Object{Content: &wherryv1.Object_Json{Json: string(text)}}, nil
}

func (e encoder) record(k *api.Kind, r *api.Record) (*wherryv1.Object, error) {
	if e.json {
		return e.value(api.Value{Record: r})
	}
	a, err := k.Any(r)
	return api.ProtobufObject(a), err
}

func (e encoder) page(p *api.Page) (_ []*wherryv1.Object, err error) {
	objects := make([]*wherryv1.Object, len(p.Records))
	for i, r := range p.Records {
		if objects[i], err = e.record(p.Kind, r); err != nil {
			return nil, err
		}
	}
	return objects, nil
}

// objectOf returns the decoded object of a value, which may be shared.
func objectOf(codec *api.Codec, v api.Value) (runtime.Object, error) {
	if v.Record == nil {
		return v.Object, nil
	}
	return codec.Decode(v.Record)
}

// decode returns the object in a request, and warnings about its unknown fields.
func decode(kinds *api.Kinds, t api.Target, o *wherryv1.Object, validation string) (obj runtime.Object, warnings []string, err error) {
	switch content := o.GetContent().(type) {
	case nil:
		return nil, nil, apierr.BadField("object", "set json or protobuf")
	case *wherryv1.Object_Json:
		k, ok := kinds.Resource(t.Group, t.Version, t.Resource)
		if !ok {
			return nil, nil, apiserver.NoResource()
		}
		obj, warnings, err = decodeJSON(k, t.Subresource, content.Json, validation)
	default:
		if api.IsCustom(o.GetProtobuf()) {
			obj, warnings, err = kinds.CustomOf(o.GetProtobuf(), validation)
		} else {
			obj, err = kinds.ObjectOf(o.GetProtobuf())
		}
	}
	if err != nil {
		return nil, nil, apierr.BadField("object", "%v", err)
	}
	return obj, warnings, nil
}

func decodeJSON(k *api.Kind, subresource, text, validation string) (runtime.Object, []string, error) {
	want := k.GVK()
	obj := runtime.Object(k.New())
	if sub, ok := k.Subresource(subresource); ok {
		want = k.Body(sub)
		if sub.New != nil {
			obj = sub.New()
		}
	}
	warnings, err := api.DecodeJSON([]byte(text), want, obj, validation)
	return obj, warnings, err
}

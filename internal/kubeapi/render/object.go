package render

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"sync"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
)

// Renderer encodes stored objects. It is safe for concurrent use.
type Renderer struct {
	codec  *api.Codec
	now    func() time.Time
	frames api.Frames[frameID]
	byKind sync.Map // from *api.Kind to *layout

	mu      sync.Mutex
	layouts layouts
}

// New returns a Renderer. now is the clock for ages in tables.
func New(codec *api.Codec, now func() time.Time) *Renderer {
	return &Renderer{codec: codec, now: now, layouts: layouts{}}
}

// Object writes any object that is not of a stored kind, such as a Status.
func Object(w io.Writer, f Form, obj runtime.Object) error {
	var b []byte
	var err error
	switch f.Media {
	case api.MediaProtobuf:
		b, err = api.EncodeProtobuf(obj)
	case api.MediaYAML:
		b, err = api.EncodeJSON(obj)
		if err == nil && mayIndent(b) {
			b, err = toYAML(b)
		}
	default:
		b, err = api.EncodeJSON(obj)
		if err == nil && f.Pretty && mayIndent(b) {
			b, err = indent(b)
		}
	}
	if err != nil {
		return err
	}
	_, err = w.Write(b)
	return err
}

// Value writes one object of a kind, given as a record or decoded.
func (r *Renderer) Value(w io.Writer, f Form, k *api.Kind, v api.Value) error {
	switch f.As {
	case Table:
		t, err := r.valueTable(f, k, v)
		if err != nil {
			return err
		}
		return Object(w, f, t)
	case Partial:
		p, err := r.valuePartial(f, v)
		if err != nil {
			return err
		}
		return Object(w, f, p)
	case PartialList:
		return apierr.NotAcceptable("you requested PartialObjectMetadataList, but the requested object is not a list")
	}
	if f.Media == api.MediaProtobuf && v.Record != nil {
		_, err := w.Write(api.WrapProtobuf(k.GVK(), v.Record.Message()))
		return err
	}
	compactJSON := f.Media == api.MediaJSON && !f.Pretty
	undecoded := v.Object == nil && v.Record != nil
	if compactJSON && undecoded {
		size := v.Record.Len() + 64
		t := transcoder{message: make([]byte, 0, size), fields: make([][]byte, 0, 32)}
		b, err := r.appendJSON(&t, make([]byte, 0, size*3/2+128), v.Record, false)
		if err == nil {
			_, err = w.Write(append(b, '\n'))
		}
		return err
	}
	obj, err := r.objectOf(v)
	if err != nil {
		return err
	}
	return Object(w, f, obj)
}

// objectOf returns the decoded object of a value.
func (r *Renderer) objectOf(v api.Value) (runtime.Object, error) {
	if v.Object != nil {
		return v.Object, nil
	}
	return r.decode(v.Record)
}

func (r *Renderer) decode(rec *api.Record) (api.Object, error) {
	if rec == nil {
		return nil, fmt.Errorf("render: the response contains no object")
	}
	return r.codec.Decode(rec)
}

// valuePartial returns the metadata of a value.
func (r *Renderer) valuePartial(f Form, v api.Value) (*metav1.PartialObjectMetadata, error) {
	if v.Record != nil {
		return partial(f, v.Record)
	}
	m, ok := v.Object.(metav1.ObjectMetaAccessor)
	if !ok {
		return nil, apierr.NotAcceptable("you requested PartialObjectMetadata, but the requested object is a %T", v.Object)
	}
	o, ok := m.GetObjectMeta().(*metav1.ObjectMeta)
	if !ok {
		return nil, fmt.Errorf("render: the metadata of %T is a %T", v.Object, m.GetObjectMeta())
	}
	return &metav1.PartialObjectMetadata{TypeMeta: f.meta(Partial), ObjectMeta: *o}, nil
}

// meta returns the TypeMeta of a converted object.
func (f Form) meta(as As) metav1.TypeMeta {
	version := f.Version
	version = cmp.Or(version, "v1")
	return metav1.TypeMeta{APIVersion: "meta.k8s.io/" + version, Kind: string(as)}
}

func indent(b []byte) ([]byte, error) {
	var out bytes.Buffer
	if err := json.Indent(&out, b, "", "  "); err != nil {
		return nil, err
	}
	return out.Bytes(), nil
}

// The conversion to YAML takes about 650 bytes for each key and value.
const (
	maxYAMLNodes = 100_000
	fewYAMLNodes = 1000
)

// converting admits one conversion of more than fewYAMLNodes at a time.
var converting sync.Mutex

// toYAML converts JSON to YAML. It returns a document of more than maxYAMLNodes unchanged, because JSON is valid YAML.
func toYAML(b []byte) ([]byte, error) {
	nodes := 0 // an upper bound
	for _, c := range b {
		if c == ',' || c == ':' || c == '[' || c == '{' {
			nodes++
		}
	}
	if nodes > maxYAMLNodes {
		return b, nil
	}
	if nodes > fewYAMLNodes {
		converting.Lock()
		defer converting.Unlock()
	}
	return yaml.JSONToYAML(b)
}

package assignment

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"

	"google.golang.org/protobuf/types/known/anypb"

	"github.com/wherry-project/wherry/internal/api"
)

// ErrUnknownKind is the error for a kind that this version's table does not list as sent.
var ErrUnknownKind = errors.New("this node does not support objects of this kind")

// index finds the rows of the table.
type index struct {
	kinds      []*Kind
	byResource map[string]*Kind
	byTypeURL  map[string]*Kind
	byType     map[reflect.Type]*Kind
}

func newIndex(rows ...Kind) index {
	x := index{byResource: map[string]*Kind{}, byTypeURL: map[string]*Kind{}, byType: map[reflect.Type]*Kind{}}
	for i := range rows {
		k := &rows[i]
		x.kinds = append(x.kinds, k)
		x.byResource[k.Resource] = k
		if !k.Sent() {
			continue
		}
		t := reflect.TypeOf(k.New())
		k.typeURL = "type.googleapis.com/" + api.MessageName(k.New())
		k.all = everything(t.Elem())
		k.some = k.all
		if k.Fields != nil {
			k.some = pick(t.Elem(), k.Fields)
		}
		x.byTypeURL[k.typeURL] = k
		x.byType[t] = k
	}
	return x
}

// Encoder encodes records for nodes. It filters the fields of a record once for all nodes. The zero
// value is ready to use, and safe for concurrent use.
type Encoder struct{ parts api.Frames[version] }

// version identifies a version of an object.
type version struct {
	api.Key
	revision uint64
}

// fields returns the fields of a record that a node gets, encoded. The result must not be modified.
func (e *Encoder) fields(r *api.Record, node string) []byte {
	k := KindOf(r.Resource)
	isOwnNode := k.Resource == "nodes" && r.Name == node
	if k.Fields == nil || isOwnNode {
		return k.all.of(r)
	}
	v := version{r.Key, r.Revision}
	if part := e.parts.Get(v); part != nil {
		return part
	}
	return e.parts.Put(v, k.some.of(r))
}

// Encode returns the fields of a record that a node receives.
func (e *Encoder) Encode(r *api.Record, node string) *anypb.Any {
	sent := api.Record{Bytes: e.fields(r, node), Revision: r.Revision}
	return &anypb.Any{TypeUrl: KindOf(r.Resource).typeURL, Value: sent.Message()}
}

// Same reports whether two versions of an object differ only in fields that the node does not get.
func (e *Encoder) Same(a, b *api.Record, node string) bool {
	return KindOf(a.Resource).Fields != nil && a.UID == b.UID && bytes.Equal(e.fields(a, node), e.fields(b, node))
}

// Decode returns the object in a message of Encode. The error is ErrUnknownKind if a newer control
// plane sends a kind that this version does not know.
func Decode(a *anypb.Any) (api.Object, error) {
	k := table().byTypeURL[a.GetTypeUrl()]
	if k == nil {
		return nil, fmt.Errorf("%q: %w", a.GetTypeUrl(), ErrUnknownKind)
	}
	obj := k.New()
	// Without the checks of api.FromAny: the API has admitted the object, and refusing it would end the node's session.
	if err := obj.Unmarshal(a.GetValue()); err != nil {
		return nil, fmt.Errorf("decode %s: %w", a.GetTypeUrl(), err)
	}
	return obj, nil
}

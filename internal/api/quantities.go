package api

import (
	"encoding/json"
	"reflect"

	kjson "sigs.k8s.io/json"

	"github.com/wherry-project/wherry/internal/base/quantities"
	"github.com/wherry-project/wherry/internal/base/safejson"
)

// CheckContent returns an error if converting the unstructured content to the type of into would take too much time or memory.
func CheckContent(content map[string]any, into any) error {
	text, err := json.Marshal(content)
	if err != nil {
		return err
	}
	return checkJSON(text, into)
}

func checkJSON(text []byte, into any) error {
	if _, dynamic := into.(*Dynamic); dynamic {
		return nil // has no quantities, and its items are not structs
	}
	if err := safejson.CheckItems(text); err != nil {
		return err
	}
	return quantities.CheckJSON(text, func(spoiled []byte) error {
		return kjson.UnmarshalCaseSensitivePreserveInts(spoiled, emptyLike(into))
	})
}

// protoUnmarshaler is implemented by all Kubernetes types.
type protoUnmarshaler interface{ Unmarshal([]byte) error }

// unmarshalMessage decodes a protobuf message of a client. Its lists may have maxItems items together.
func unmarshalMessage(encoded []byte, into protoUnmarshaler, maxItems int) error {
	badText, err := shapeOf(reflect.TypeOf(into)).check(encoded, maxItems)
	if err != nil {
		return err
	}
	err = quantities.CheckProtobuf(encoded, func(spoiled []byte) error {
		return emptyLike(into).(protoUnmarshaler).Unmarshal(spoiled)
	})
	if err != nil {
		return err
	}
	if err := into.Unmarshal(encoded); err != nil {
		return err
	}
	if badText {
		repairText(into)
	}
	return nil
}

// emptyLike returns a pointer to a new value of the type to which pointer points.
func emptyLike(pointer any) any { return reflect.New(reflect.TypeOf(pointer).Elem()).Interface() }

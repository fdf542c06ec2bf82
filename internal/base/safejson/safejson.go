// Package safejson decodes JSON that the API has not checked, such as a request body or the text of an annotation, at a bounded cost.
package safejson

import (
	"encoding/json"
	"reflect"

	"github.com/wherry-project/wherry/internal/base/quantities"
)

// Unmarshal is json.Unmarshal, but refuses quantities that are costly to parse. into must be a pointer.
func Unmarshal(text []byte, into any) error {
	// The check needs the same decoder: unlike the API's decoder, package json ignores the case of keys.
	err := quantities.CheckJSON(text, func(spoiled []byte) error {
		return json.Unmarshal(spoiled, reflect.New(reflect.TypeOf(into).Elem()).Interface())
	})
	if err != nil {
		return err
	}
	return json.Unmarshal(text, into)
}

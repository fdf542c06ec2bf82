package patch

import (
	"encoding/json"
	"reflect"

	"github.com/wherry-project/wherry/internal/api"
)

const (
	// maxWidth is the maximum number of entries in a map or list of a tracked
	// object: the library's running time is quadratic in that number.
	maxWidth = 10_000
	// wideFrom is the minimum encoded size of an object that can have more entries
	// than maxWidth.
	wideFrom = 2 * maxWidth
)

// tooWide reports whether an object has a map or list with too many entries for
// tracking at a bounded cost.
func tooWide(obj api.Object) bool {
	return obj.Size() > wideFrom && wide(reflect.ValueOf(obj))
}

// wide checks a value recursively; objects have no cycles.
func wide(v reflect.Value) bool {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		return !v.IsNil() && wide(v.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() && wide(v.Field(i)) {
				return true
			}
		}
	case reflect.Map:
		if v.Len() > maxWidth {
			return true
		}
		for it := v.MapRange(); it.Next(); {
			if wide(it.Value()) {
				return true
			}
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return false
		}
		if v.Len() > maxWidth {
			return true
		}
		for i := range v.Len() {
			if wide(v.Index(i)) {
				return true
			}
		}
	}
	return false
}

// costlySet reports whether a field set, which need not be valid JSON, has a map with more than maxWidth entries besides ".",
// or a costly key. The library takes quadratic time to parse unsorted keys.
func costlySet(text []byte) bool {
	if len(text) > wideFrom && !json.Valid(text) {
		return true // the library reads on after an error, and may then find keys in quoted text
	}
	var outer []int // the commas of the enclosing maps
	commas := 0
	quoted := false
	lastQuote := 0
	for i := 0; i < len(text) && commas <= maxWidth; i++ {
		switch c := text[i]; {
		case c == '"':
			if quoted && costlyKey(text[lastQuote:i+1]) {
				return true
			}
			quoted = !quoted
			lastQuote = i
		case quoted && c == '\\':
			i++
		case quoted:
		case c == ',':
			commas++
		case c == '{':
			outer = append(outer, commas)
			commas = 0
		case c == '}' && len(outer) > 0:
			commas = outer[len(outer)-1]
			outer = outer[:len(outer)-1]
		}
	}
	return commas > maxWidth
}

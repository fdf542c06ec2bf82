package openapi

import "google.golang.org/protobuf/encoding/protowire"

// encodeV3 encodes a v3 document as an openapi.v3.Document.
func encodeV3(n node) []byte {
	var w wire
	w.text(1, n["openapi"])
	w.sub(2, n["info"], func(n node) []byte {
		var w wire
		w.text(1, n["title"])
		w.text(6, n["version"])
		return w
	})
	w.sub(4, n["paths"], map1(pathItem3))
	w.sub(5, n["components"], func(n node) []byte {
		var w wire
		w.sub(1, n["schemas"], map1(schemaOrRef3))
		return w
	})
	return w
}

func pathItem3(n node) []byte {
	var w wire
	w.sub(4, n["get"], operation3)
	w.sub(5, n["put"], operation3)
	w.sub(6, n["post"], operation3)
	w.sub(7, n["delete"], operation3)
	w.sub(10, n["patch"], operation3)
	w.each(13, n["parameters"], wrapped(parameter3))
	w.extensions(14, n)
	return w
}

func operation3(n node) []byte {
	var w wire
	w.text(3, n["description"])
	w.text(5, n["operationId"])
	w.each(6, n["parameters"], wrapped(parameter3))
	w.sub(7, n["requestBody"], wrapped(func(n node) []byte {
		var w wire
		w.sub(2, n["content"], content3)
		w.flag(3, n["required"])
		return w
	}))
	w.sub(8, n["responses"], func(n node) []byte {
		var w wire
		w.entries(2, n, wrapped(func(n node) []byte {
			var w wire
			w.text(1, n["description"])
			w.sub(3, n["content"], content3)
			return w
		}))
		return w
	})
	w.extensions(13, n)
	return w
}

func parameter3(n node) []byte {
	var w wire
	w.text(1, n["name"])
	w.text(2, n["in"])
	w.text(3, n["description"])
	w.flag(4, n["required"])
	w.sub(10, n["schema"], schemaOrRef3)
	return w
}

func content3(n node) []byte {
	return map1(func(n node) []byte {
		var w wire
		w.sub(1, n["schema"], schemaOrRef3)
		return w
	})(n)
}

func schemaOrRef3(n node) []byte {
	var w wire
	if ref, ok := n["$ref"]; ok {
		var r wire
		r.text(1, ref)
		w.message(2, r)
		return w
	}
	w.message(1, schema3(n))
	return w
}

func schema3(n node) []byte {
	var w wire
	w.flag(1, n["nullable"])
	w.text(9, n["title"])
	w.limits(10, n)
	w.texts(23, n["required"])
	values, _ := n["enum"].([]any)
	for _, v := range values {
		w.value(24, v)
	}
	w.text(25, n["type"])
	w.each(26, n["allOf"], schemaOrRef3)
	w.each(27, n["oneOf"], schemaOrRef3)
	w.each(28, n["anyOf"], schemaOrRef3)
	w.sub(29, n["not"], schema3)
	w.sub(30, n["items"], wrapped(schemaOrRef3))
	w.sub(31, n["properties"], map1(schemaOrRef3))
	w.sub(32, n["additionalProperties"], wrapped(schemaOrRef3))
	w.fallback(33, n["default"])
	w.text(34, n["description"])
	w.text(35, n["format"])
	w.extensions(36, n)
	return w
}

// fallback writes a default value. The format cannot express defaults for lists and objects.
func (w *wire) fallback(num protowire.Number, v any) {
	var m wire
	switch v.(type) {
	case float64:
		m.decimal(1, v)
	case bool:
		m.flag(2, v)
	case string:
		m.text(3, v)
	default:
		return
	}
	w.message(num, m)
}

package api

import (
	"reflect"
	"strings"
	"unicode/utf8"

	corev1 "k8s.io/api/core/v1"
)

// repairText replaces invalid UTF-8 in the strings of a decoded message with U+FFFD. Unlike JSON decoders, Kubernetes'
// protobuf decoders accept any bytes. gRPC refuses to send them, so one such string would break a message that all
// namespaces share.
func repairText(message any) {
	// Programs put binary data into these values, which only ever travel as bytes. Hide them during the repair.
	switch m := message.(type) {
	case *corev1.Secret:
		data := m.StringData
		m.StringData = nil
		defer func() { m.StringData = data }()
	case *corev1.ConfigMap:
		data := m.Data
		m.Data = nil
		defer func() { m.Data = data }()
	}
	repairValue(reflect.ValueOf(message))
}

// repairValue implements repairText for a pointer or an addressable value.
func repairValue(v reflect.Value) {
	switch v.Kind() {
	case reflect.String:
		v.SetString(strings.ToValidUTF8(v.String(), string(utf8.RuneError)))
	case reflect.Pointer:
		repairValue(v.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Field(i).CanSet() {
				repairValue(v.Field(i))
			}
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() == reflect.Uint8 {
			return
		}
		for i := range v.Len() {
			repairValue(v.Index(i))
		}
	case reflect.Map:
		for _, key := range v.MapKeys() {
			value := v.MapIndex(key)
			v.SetMapIndex(key, reflect.Value{})
			v.SetMapIndex(repaired(key), repaired(value))
		}
	}
}

// repaired returns a repaired copy of a map's key or value, which cannot be changed in place.
func repaired(v reflect.Value) reflect.Value {
	out := reflect.New(v.Type()).Elem()
	out.Set(v)
	repairValue(out)
	return out
}

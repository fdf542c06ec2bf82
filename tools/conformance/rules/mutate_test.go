package rules

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"math/rand/v2"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
)

var (
	words = append(strings.Fields(`a b web a.b a.b. A a_b 1a -a * *.a.b / /a /a/../b a/b .. ..a a/.. example.com/a Example.com/a a:b
		50% 101% 0 1 true 10.1.2.3 10.1.2.4 010.1.2.3 ::ffff:10.1.2.3 fd00::1 FD00::1 127.0.0.1 10.1.0.0/16 10.1.2.3/16 10.1.2.0/24
		fd00::/64 https://a.example/b metadata.name limits.cpu v1 apps/v1 None`),
		"", "", " a", "a b", strings.Repeat("a", 64), strings.Repeat("a.", 127)+"a", strings.Repeat("a", 1100))
	numbers    = []int64{-1, 0, 0, 1, 1, 2, 3, 10, 80, 101, 512, 600, 3601, 30080, 65536, 100001, 1<<31 - 1, 1 << 33}
	quantities = strings.Fields("-1 0 1 2 100m 1500m 100u 2Mi 3Mi 1Gi 2Gi")
	resources  = strings.Fields(`cpu cpu memory memory storage ephemeral-storage hugepages-2Mi example.com/a kubernetes.io/a pods a
		requests.cpu limits.cpu count/pods`)
	// annotations adds well-known keys that k8s.io/api lacks, or has only as a prefix.
	annotations = strings.Fields(`container.apparmor.security.beta.kubernetes.io/a container.seccomp.security.alpha.kubernetes.io/a
		kubernetes.io/ingress.class kubernetes.io/enforce-mountable-secrets`)
)

// dictionary holds the values that mutations insert. It is read-only once it is filled.
type dictionary struct {
	// constants holds the string constants of k8s.io/api by package and type. Untyped constants have the key "".
	constants map[string][]string
	// seen holds values from the test data as JSON, by Go type for structs and by the name of the field otherwise.
	seen map[string][]string
}

// readConstants reads the constants of the given packages below the directory of k8s.io/api.
func (d *dictionary) readConstants(dir string) error {
	files, err := filepath.Glob(filepath.Join(dir, "*", "v[12]", "*.go"))
	if err != nil {
		return err
	}
	for _, name := range files {
		if base := filepath.Base(name); strings.Contains(base, "generated") || strings.HasSuffix(base, "_test.go") {
			continue
		}
		f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for n := range ast.Preorder(f) {
			spec, ok := n.(*ast.ValueSpec)
			if !ok || len(spec.Values) != 1 {
				continue
			}
			literal, ok := spec.Values[0].(*ast.BasicLit)
			if !ok || literal.Kind != token.STRING {
				continue
			}
			value, err := strconv.Unquote(literal.Value)
			if err != nil {
				return err
			}
			key := ""
			if t, ok := spec.Type.(*ast.Ident); ok && t.Name != "string" {
				key = "k8s.io/api" + strings.TrimPrefix(filepath.Dir(name), dir) + "." + t.Name
			}
			d.constants[key] = append(d.constants[key], value)
		}
	}
	return nil
}

func seenKey(t reflect.Type, field string) string {
	if t.Kind() == reflect.Struct {
		return t.PkgPath() + "." + t.Name()
	}
	return field + " " + t.String()
}

// learn records a value and all values below it.
func (d *dictionary) learn(v reflect.Value, field string) {
	v = reflect.Indirect(v)
	if !v.IsValid() || v.IsZero() {
		return
	}
	if text, key := string(encode(v.Interface())), seenKey(v.Type(), field); !slices.Contains(d.seen[key], text) {
		d.seen[key] = append(d.seen[key], text)
	}
	switch {
	case atomic(v.Type()):
	case v.Kind() == reflect.Slice:
		for i := range v.Len() {
			d.learn(v.Index(i), field)
		}
	case v.Kind() == reflect.Struct:
		for f, value := range v.Fields() {
			d.learn(value, jsonName(f))
		}
	}
}

// atomic reports whether a type is encoded as a whole.
func atomic(t reflect.Type) bool {
	return t == reflect.TypeFor[[]byte]() || reflect.PointerTo(t).Implements(reflect.TypeFor[json.Unmarshaler]())
}

func jsonName(f reflect.StructField) string {
	name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
	return name
}

// mutator changes objects at random.
type mutator struct {
	*dictionary
	*rand.Rand
}

func pick[T any](m mutator, from []T) T { return from[m.IntN(len(from))] }

// place is a value in an object that can be set.
type place struct {
	value       reflect.Value
	path, field string
}

// places lists the fields of the structs that an object has, and the elements of its lists.
func places(p place, out []place) []place {
	v := reflect.Indirect(p.value)
	switch {
	case !v.IsValid() || atomic(v.Type()):
	case v.Kind() == reflect.Slice:
		for i := range v.Len() {
			element := place{v.Index(i), fmt.Sprintf("%s[%d]", p.path, i), p.field}
			out = places(element, append(out, element))
		}
	case v.Kind() == reflect.Struct:
		for f, value := range v.Fields() {
			switch child := (place{value, p.path + "." + jsonName(f), jsonName(f)}); {
			case f.Type == reflect.TypeFor[metav1.TypeMeta]() || serverOwned(v.Type(), f):
			case child.field == "":
				out = places(place{value, p.path, p.field}, out)
			case f.Type == reflect.TypeFor[metav1.ObjectMeta]():
				out = places(child, out)
			default:
				out = places(child, append(out, child))
			}
		}
	}
	return out
}

// serverOwned reports whether a field is metadata that the server checks or sets before the kind's rules apply.
func serverOwned(t reflect.Type, f reflect.StructField) bool {
	return t == reflect.TypeFor[metav1.ObjectMeta]() && !slices.Contains([]string{"Name", "Labels", "Annotations", "Finalizers"}, f.Name)
}

// mutate changes one place of obj for which wanted is true, and describes the change.
func (m mutator) mutate(obj object, wanted func(path string) bool) string {
	all := slices.DeleteFunc(places(place{value: reflect.ValueOf(obj)}, nil), func(p place) bool { return !wanted(p.path) })
	p := pick(m, all)
	if p.value.IsZero() && m.IntN(2) == 0 { // most fields are unset, but the fields that are set have more rules
		p = pick(m, all)
	}
	if !p.value.IsZero() && m.IntN(5) == 0 {
		p.value.SetZero()
	} else {
		m.fill(p.value, p.field)
	}
	return fmt.Sprintf("%s = %s", p.path, encode(p.value.Interface()))
}

// fill gives v another value. Lists and maps get one more entry.
func (m mutator) fill(v reflect.Value, field string) {
	t := v.Type()
	if seen := m.seen[seenKey(t, field)]; len(seen) > 0 && m.IntN(5) < 2 {
		v.SetZero()
		if err := json.Unmarshal([]byte(pick(m, seen)), v.Addr().Interface()); err != nil {
			panic(err)
		}
		return
	}
	if value := m.atom(t); value != nil {
		v.Set(reflect.ValueOf(value))
		return
	}
	switch t.Kind() {
	case reflect.Pointer:
		v.Set(reflect.New(t.Elem()))
		m.fill(v.Elem(), field)
	case reflect.Bool:
		v.SetBool(m.IntN(3) > 0)
	case reflect.Int32, reflect.Int64:
		v.SetInt(pick(m, numbers))
	case reflect.String:
		v.SetString(m.text(t))
	case reflect.Slice:
		element := reflect.New(t.Elem()).Elem()
		if v.Len() > 0 && m.IntN(3) == 0 {
			element.Set(v.Index(m.IntN(v.Len())))
		} else {
			m.fill(element, field)
		}
		v.Set(reflect.Append(v, element))
	case reflect.Map:
		m.addEntry(v, field)
	case reflect.Struct:
		m.fillStruct(v)
	}
}

// fillStruct sets the fields that are required, and a few others.
func (m mutator) fillStruct(v reflect.Value) {
	v.SetZero()
	for f, value := range v.Fields() {
		optional := strings.Contains(f.Tag.Get("json"), ",omit")
		switch {
		case f.Type == reflect.TypeFor[metav1.TypeMeta]() || serverOwned(v.Type(), f):
		case optional && m.IntN(v.NumField()+1) > 0:
		case f.Type == reflect.TypeFor[string]() && len(m.seen[seenKey(f.Type, jsonName(f))]) == 0 && m.IntN(4) > 0:
			value.SetString("a")
		default:
			m.fill(value, jsonName(f))
		}
	}
}

func (m mutator) addEntry(v reflect.Value, field string) {
	t := v.Type()
	if v.IsNil() {
		v.Set(reflect.MakeMap(t))
	}
	key, value := m.text(t.Key()), reflect.New(t.Elem()).Elem()
	switch n := m.IntN(4); {
	case n == 0 && v.Len() > 0:
		var keys []string
		for _, k := range v.MapKeys() {
			keys = append(keys, k.String())
		}
		key = pick(m, slices.Sorted(slices.Values(keys)))
	case n == 1 && field == "annotations":
		key = pick(m, annotations)
	case n == 2 && t.Key() == reflect.TypeFor[string]():
		key = pick(m, m.constants[""])
	}
	m.fill(value, "")
	v.SetMapIndex(reflect.ValueOf(key).Convert(t.Key()), value)
}

func (m mutator) text(t reflect.Type) string {
	switch constants := m.constants[t.PkgPath()+"."+t.Name()]; {
	case m.IntN(5) == 0:
	case t.Name() == "ResourceName":
		return pick(m, resources)
	case len(constants) > 0:
		return pick(m, constants)
	case m.IntN(8) == 0:
		return pick(m, m.constants[""])
	}
	return pick(m, words)
}

// atom returns a value of an atomic type, or nil for other types.
func (m mutator) atom(t reflect.Type) any {
	at := time.Date(2020, 1, 1+m.IntN(3), 0, 0, 0, 0, time.UTC)
	switch reflect.Zero(t).Interface().(type) {
	case resource.Quantity:
		return resource.MustParse(pick(m, quantities))
	case intstr.IntOrString:
		return pick(m, []intstr.IntOrString{intstr.FromInt32(int32(pick(m, numbers))), intstr.FromString(pick(m, words))})
	case metav1.Time:
		return metav1.NewTime(at)
	case metav1.MicroTime:
		return metav1.NewMicroTime(at)
	case metav1.Duration:
		return metav1.Duration{Duration: time.Duration(pick(m, numbers)) * time.Second}
	case runtime.RawExtension:
		return runtime.RawExtension{Raw: []byte(pick(m, []string{`{}`, `{"a":1}`, `[]`, `"a"`}))}
	case []byte:
		return []byte(pick(m, words))
	}
	return nil
}

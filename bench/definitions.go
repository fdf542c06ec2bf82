package main

import (
	"fmt"
	"maps"
	"reflect"
	"strings"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/util/intstr"
)

// object is a JSON object.
type object = map[string]any

// customKind is the number of a generated CustomResourceDefinition. Like those of real operators, the definitions get their size
// from Kubernetes' own types, which they embed with all descriptions.
type customKind int

// operator returns the number of the operator that owns the kind.
func (k customKind) operator() int { return int(k) % operators }

func (k customKind) name() string { return fmt.Sprint("Widget", int(k)) }

func (k customKind) resource() schema.GroupVersionResource {
	return schema.GroupVersionResource{Group: operatorGroup(k.operator()), Version: "v1", Resource: strings.ToLower(k.name()) + "s"}
}

// path returns the path of the kind's objects in the namespace default.
func (k customKind) path() string {
	r := k.resource()
	return fmt.Sprintf("/apis/%s/namespaces/default/%s", r.GroupVersion(), r.Resource)
}

// embedded returns the fields of the kind's spec that have Kubernetes' types.
func (k customKind) embedded() object {
	switch {
	case k%17 == 0: // like Prometheus
		return object{"pod": schemaFor[corev1.PodSpec](), "storage": schemaFor[corev1.PersistentVolumeClaimSpec]()}
	case k%5 == 0: // like an Issuer of cert-manager
		return object{
			"affinity": schemaFor[corev1.Affinity](), "securityContext": schemaFor[corev1.PodSecurityContext](),
			"ingress": schemaFor[networkingv1.IngressSpec](), "service": schemaFor[corev1.ServiceSpec](),
		}
	default: // like a Certificate, or a ServiceMonitor
		return object{
			"selector": schemaFor[metav1.LabelSelector](), "resources": schemaFor[corev1.ResourceRequirements](),
			"credentials": schemaFor[corev1.EnvVarSource](), "tolerations": schemaFor[[]corev1.Toleration](),
		}
	}
}

func (k customKind) definition() object {
	rules := func(texts ...string) (all []object) {
		for _, text := range texts {
			all = append(all, object{"rule": text})
		}
		return all
	}
	const validations = "x-kubernetes-validations"
	host := object{
		"type": "string", "maxLength": 253, "pattern": `^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$`,
		validations: rules("!self.contains('..')"),
	}
	fields := k.embedded()
	maps.Copy(fields, object{
		"interval": object{"type": "string", "default": "10m", "maxLength": 32, validations: rules("duration(self) >= duration('1s')")},
		"timeout":  object{"type": "string", "maxLength": 32},
		"class":    object{"type": "string", "maxLength": 63, validations: rules("self == oldSelf")},
		"hosts":    object{"type": "array", "maxItems": 16, "items": host, validations: rules("self.all(a, self.exists_one(b, a == b))")},
	})
	root := object{"type": "object", "properties": object{
		"spec": object{"type": "object", "properties": fields, validations: rules(
			"has(self.class) || has(self.hosts)", "!has(self.timeout) || duration(self.timeout) <= duration(self.interval)")},
		"status": object{"type": "object", "properties": object{"conditions": schemaFor[[]metav1.Condition]()}},
	}}
	r := k.resource()
	return object{
		"apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
		"metadata": object{"name": r.GroupResource().String()},
		"spec": object{
			"group": r.Group, "scope": "Namespaced", "names": object{"kind": k.name(), "plural": r.Resource},
			"versions": []object{{
				"name": r.Version, "served": true, "storage": true,
				"schema": object{"openAPIV3Schema": root}, "subresources": object{"status": object{}},
			}},
		},
	}
}

// example returns an object of the kind.
func (k customKind) example(name string) object {
	return object{
		"apiVersion": k.resource().GroupVersion().String(), "kind": k.name(), "metadata": object{"name": name},
		"spec": object{"class": "default", "timeout": "1m", "hosts": []string{name + ".example.com", "www.example.com"}},
	}
}

func schemaFor[T any]() object { return schemaOf(reflect.TypeFor[T]()) }

// schemaOf returns the structural schema of one of Kubernetes' types.
func schemaOf(t reflect.Type) object {
	switch t {
	case reflect.TypeFor[resource.Quantity](), reflect.TypeFor[intstr.IntOrString]():
		return object{"x-kubernetes-int-or-string": true, "anyOf": []object{{"type": "integer"}, {"type": "string"}}}
	case reflect.TypeFor[metav1.Time]():
		return object{"type": "string", "format": "date-time"}
	case reflect.TypeFor[metav1.ObjectMeta]():
		return object{"type": "object"}
	}
	switch t.Kind() {
	case reflect.Pointer:
		return schemaOf(t.Elem())
	case reflect.Struct:
		return object{"type": "object", "properties": fieldsOf(t)}
	case reflect.Slice:
		return object{"type": "array", "items": schemaOf(t.Elem())}
	case reflect.Map:
		return object{"type": "object", "additionalProperties": schemaOf(t.Elem())}
	case reflect.Bool:
		return object{"type": "boolean"}
	case reflect.Int32, reflect.Int64:
		return object{"type": "integer", "format": t.Kind().String()}
	default:
		return object{"type": "string"}
	}
}

// fieldsOf returns the schemas of a struct's fields.
func fieldsOf(t reflect.Type) object {
	var descriptions map[string]string
	if documented, ok := reflect.Zero(t).Interface().(interface{ SwaggerDoc() map[string]string }); ok {
		descriptions = documented.SwaggerDoc()
	}
	fields := object{}
	for field := range t.Fields() {
		name, _, _ := strings.Cut(field.Tag.Get("json"), ",")
		if name == "" {
			maps.Copy(fields, fieldsOf(field.Type))
			continue
		}
		described := schemaOf(field.Type)
		described["description"] = descriptions[name]
		fields[name] = described
	}
	return fields
}

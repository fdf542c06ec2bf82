package assignment

import (
	"reflect"

	"github.com/wherry-project/wherry/internal/api"
)

// Objects holds the objects of a node's assignment.
type Objects map[api.Key]api.Object

// KeyOf returns the key of an object of a kind that is sent.
func KeyOf(obj api.Object) api.Key {
	return api.Key{Resource: table().byType[reflect.TypeOf(obj)].Resource, Namespace: obj.GetNamespace(), Name: obj.GetName()}
}

// Get returns an object by its Go type and name; false if the node does not have it.
func Get[T api.Object](o Objects, namespace, name string) (T, bool) {
	k := table().byType[reflect.TypeFor[T]()]
	obj, ok := o[api.Key{Resource: k.Resource, Namespace: namespace, Name: name}].(T)
	return obj, ok
}

// Package unserved finds the Gateways and routes for which no controller is responsible. No status and no Event tells of
// them, so `wherry status` and `wherry ingress list` do.
package unserved

import (
	"fmt"
	"slices"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/routecompiler/gateways"
	"github.com/wherry-project/wherry/internal/routing"
)

// RouteResources returns the resources of all kinds of routes.
func RouteResources() []string {
	return slices.DeleteFunc(gateways.Resources(), func(resource string) bool { return gateways.RouteKind(resource) == "" })
}

// Cause is why an object is not served.
type Cause int

// The causes.
const (
	// NoController means that a Gateway's class is missing, or that no controller has accepted the class.
	NoController Cause = iota
	// IngressOff means that a Gateway has one of Wherry's classes, and that the setting ingress is false.
	IngressOff
	// ParentMissing means that the Gateway of a ListenerSet does not exist. For routes, the compiler reports that.
	ParentMissing
	// ParentUnserved means that the Parent of a route or a ListenerSet is itself not served.
	ParentUnserved
)

// Object is a Gateway that is not served, or a route or a ListenerSet with one parent through which it is not served.
type Object struct {
	*api.Dynamic
	Key    api.Key
	Parent api.Key
	Cause  Cause
	// Message describes the cause, and Remedy what to do about it.
	Message, Remedy string
}

// Find returns parents before their children. custom lists the objects of a resource, and enabled is the setting ingress.
func Find(custom func(resource string) []*api.Dynamic, enabled bool) []Object {
	f := finder{served: map[api.Key]bool{}}
	if list := custom(gateways.Gateways); len(list) > 0 {
		f.checkGateways(list, custom(gateways.Classes), enabled)
	}
	for _, resource := range append([]string{gateways.ListenerSets}, RouteResources()...) {
		for _, obj := range custom(resource) {
			f.checkParents(api.Key{Resource: resource, Namespace: obj.Namespace, Name: obj.Name}, obj)
		}
	}
	return f.found
}

type finder struct {
	// served has an entry for each object that was checked.
	served map[api.Key]bool
	found  []Object
}

func (f *finder) checkGateways(list, classes []*api.Dynamic, enabled bool) {
	byName := map[string]*gatewayv1.GatewayClass{}
	for _, obj := range classes {
		if class := new(gatewayv1.GatewayClass); decode(obj, class) {
			byName[obj.Name] = class
		}
	}
	for _, obj := range list {
		spec, _ := obj.Content["spec"].(map[string]any)
		name, _ := spec["gatewayClassName"].(string)
		class := byName[name]
		ours := name == routing.GatewayClass // Wherry's own class may not exist yet
		if class != nil {
			ours = class.Spec.ControllerName == routing.GatewayController
		}
		o := Object{
			Dynamic: obj,
			Key:     api.Key{Resource: gateways.Gateways, Namespace: obj.Namespace, Name: obj.Name},
			Remedy:  "set spec.gatewayClassName to " + routing.GatewayClass,
		}
		switch {
		case ours && !enabled:
			o.Cause = IngressOff
			o.Message = "no traffic is routed: the ingress is off"
			o.Remedy = `remove the setting ingress: "false"`
		case class == nil:
			o.Message = fmt.Sprintf("no traffic is routed: its GatewayClass %s does not exist", name)
		case !ours && !meta.IsStatusConditionTrue(class.Status.Conditions, string(gatewayv1.GatewayClassConditionStatusAccepted)):
			o.Message = fmt.Sprintf("no traffic is routed: the controller %s has not accepted its GatewayClass %s",
				class.Spec.ControllerName, name)
		}
		f.served[o.Key] = o.Message == ""
		if o.Message != "" {
			f.found = append(f.found, o)
		}
	}
}

func (f *finder) checkParents(key api.Key, obj *api.Dynamic) {
	f.served[key] = true
	for _, parent := range Parents(obj) {
		served, exists := f.served[parent]
		if served {
			continue
		}
		if !exists && key.Resource != gateways.ListenerSets { // the compiler reports a route's missing parent
			continue
		}
		name := "Gateway " + parent.Namespace + "/" + parent.Name
		if parent.Resource == gateways.ListenerSets {
			name = "ListenerSet " + parent.Namespace + "/" + parent.Name
		}
		o := Object{Dynamic: obj, Key: key, Parent: parent, Cause: ParentUnserved, Message: "its " + name + " is not served"}
		if !exists {
			o.Cause = ParentMissing
			o.Message = "its " + name + " does not exist"
			o.Remedy = "create it, or correct spec.parentRef"
		}
		f.served[key] = false
		f.found = append(f.found, o)
	}
}

// Parents returns the Gateways and ListenerSets that a route or a ListenerSet names, each once.
func Parents(obj *api.Dynamic) (keys []api.Key) {
	var typed struct {
		Spec struct {
			ParentRefs []gatewayv1.ParentReference `json:"parentRefs"`
			ParentRef  *gatewayv1.ParentReference  `json:"parentRef"`
		} `json:"spec"`
	}
	if !decode(obj, &typed) {
		return nil
	}
	refs := typed.Spec.ParentRefs
	if typed.Spec.ParentRef != nil {
		refs = append(refs, *typed.Spec.ParentRef)
	}
	for _, ref := range refs {
		if key, ok := gateways.ParentKey(ref, obj.Namespace); ok && !slices.Contains(keys, key) {
			keys = append(keys, key)
		}
	}
	return keys
}

// decode reports whether an object fits a type. It does under all published definitions.
func decode(obj *api.Dynamic, into any) bool {
	return runtime.DefaultUnstructuredConverter.FromUnstructured(obj.Content, into) == nil
}

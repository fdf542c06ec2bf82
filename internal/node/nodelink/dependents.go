package nodelink

import (
	"reflect"

	"github.com/wherry-project/wherry/gen/internalv1"
	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/nodeapi/assignment"
)

// dependents holds the objects that a node gets only because of its pods or volumes, such as Secrets and NetworkPolicies.
//
// A difference leaves such an object out if it has gone and returned within the difference, as when a pod is replaced. Another member
// may have sent the removal alone. So the node tracks these objects for each session, and compares them with those that it has applied.
type dependents map[api.Key]api.Object

func audienceOf(key api.Key) assignment.Audience {
	if k := assignment.KindOf(key.Resource); k != nil {
		return k.To
	}
	return assignment.Everyone
}

// update applies u. It shares an object with applied if both are equal, so that the sessions hold no copies.
func (d dependents) update(u Update, applied dependents) {
	if u.Full {
		clear(d)
	}
	for key, obj := range u.Changes() {
		switch to := audienceOf(key); {
		case to != assignment.Users && to != assignment.Selected:
		case obj == nil:
			delete(d, key)
		case reflect.DeepEqual(obj, applied[key]):
			d[key] = applied[key]
		default:
			d[key] = obj
		}
	}
}

// complete applies u, and returns it with the further changes that lead to the dependents of its session.
func (d dependents) complete(u Update, session dependents) Update {
	d.update(u, session)
	var missing []api.Object
	for key, want := range session {
		has, present := d[key]
		// A policy has the addresses of its peers, which also go and return. Every change of another object is in a difference.
		outdated := audienceOf(key) == assignment.Selected && !reflect.DeepEqual(has, want)
		if !present || outdated {
			missing = append(missing, want)
			d[key] = want
		}
	}
	for key := range d {
		if session[key] == nil {
			u.Remove = append(u.Remove, &internalv1.ObjectName{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name})
			delete(d, key)
		}
	}
	u.Put = append(missing, u.Put...) // a pod comes after the objects that it names
	return u
}

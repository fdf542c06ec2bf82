// Package rights answers what a user may read, for the services that compute their answers from the whole state and then
// filter them.
package rights

import (
	"strings"

	"github.com/wherry-project/wherry/internal/api"
)

// Target returns the list that has the object of a key.
func Target(key api.Key) api.Target {
	resource, group, _ := strings.Cut(key.Resource, ".")
	return api.Target{Group: group, Resource: resource, Namespace: key.Namespace}
}

// MayRead returns a function that reports whether a user may list an object, or get it. A key without a name stands for
// the list. The function is for one goroutine and one call, since it keeps the answers.
func MayRead(user api.User, authorize func(u api.User, t api.Target, verb string) error) func(api.Key) bool {
	mayList := map[api.Target]bool{}
	return func(key api.Key) bool {
		target := Target(key)
		if _, cached := mayList[target]; !cached {
			mayList[target] = authorize(user, target, "list") == nil
		}
		if mayList[target] {
			return true
		}
		target.Name = key.Name
		return key.Name != "" && authorize(user, target, "get") == nil
	}
}

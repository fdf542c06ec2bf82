package routing

import (
	"reflect"
	"slices"
)

// HasProtectionsOf reports whether the route has each list and each authentication of another route. It may have more.
func (r *Route) HasProtectionsOf(other *Route) bool {
	hasAllow := len(other.Allow) == 0 || slices.Equal(r.Allow, other.Allow)
	hasDeny := len(other.Deny) == 0 || slices.Equal(r.Deny, other.Deny)
	hasPassword := other.BasicAuth == nil || reflect.DeepEqual(r.BasicAuth, other.BasicAuth)
	hasServer := other.ExternalAuth == nil || reflect.DeepEqual(r.ExternalAuth, other.ExternalAuth)
	return hasAllow && hasDeny && hasPassword && hasServer
}

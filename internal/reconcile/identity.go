package reconcile

import (
	"slices"
	"strings"

	rbacv1 "k8s.io/api/rbac/v1"

	"github.com/wherry-project/wherry/internal/api"
)

// Identity declares a controller to the rest of the cluster. Its methods return modified copies.
type Identity struct {
	Name string
	// User is the user as whom the controller writes.
	User api.User
	// EventSource is the component in the controller's Events, or empty if the controller records no Events.
	EventSource string
	// Rules is the built-in role of User. It needs no read access, because controllers read store snapshots.
	Rules []rbacv1.PolicyRule
}

// NewIdentity returns an Identity without rights. Its user is the service account NAME-controller.
func NewIdentity(name string) Identity { return Identity{Name: name}.Account(name + "-controller") }

// Account sets the user to a service account of kube-system.
func (i Identity) Account(name string) Identity {
	i.User = api.User{Name: "system:serviceaccount:kube-system:" + name}
	return i
}

// Allow grants verbs on resources, optionally only on the named objects. Both lists are separated by spaces.
func (i Identity) Allow(verbs, group, resources string, names ...string) Identity {
	i.Rules = append(slices.Clip(i.Rules), rbacv1.PolicyRule{
		Verbs: strings.Fields(verbs), APIGroups: []string{group}, Resources: strings.Fields(resources), ResourceNames: names,
	})
	return i
}

// Events sets the source of the controller's Events and grants the right to record them.
func (i Identity) Events(source string) Identity {
	i.EventSource = source
	return i.Allow("create update patch", "", "events")
}

// Roles returns the rules of the identities by user name, as authz.Roles. It omits identities without rules.
func Roles(all ...Identity) map[string][]rbacv1.PolicyRule {
	roles := map[string][]rbacv1.PolicyRule{}
	for _, i := range all {
		if len(i.Rules) > 0 {
			roles[i.User.Name] = append(roles[i.User.Name], i.Rules...)
		}
	}
	return roles
}

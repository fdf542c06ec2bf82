package api

import (
	"slices"
	"strings"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// Object is a stored Kubernetes object: a pointer to a k8s.io/api type. Objects returned by a store, a watch or the
// codec's cache are shared and must not be modified; use DeepCopyObject to get a modifiable copy.
type Object interface {
	runtime.Object
	metav1.Object
	Marshal() ([]byte, error)
	Unmarshal([]byte) error
	Size() int
}

// Key identifies an object in the store.
type Key struct {
	// Resource is the plural name with its group, such as "pods" or
	// "deployments.apps" (schema.GroupResource.String).
	Resource string
	// Namespace is empty for cluster-scoped kinds.
	Namespace string
	Name      string
}

// String returns resource/namespace/name, without the namespace for cluster-scoped kinds.
func (k Key) String() string {
	if k.Namespace == "" {
		return k.Resource + "/" + k.Name
	}
	return k.Resource + "/" + k.Namespace + "/" + k.Name
}

// User is the authenticated user of a request.
type User struct {
	Name   string
	UID    string
	Groups []string
	Extra  map[string][]string
	// By is the impersonating user; nil without impersonation.
	By *User
	// Constraint is the verb, such as impersonate:user-info, that limits the impersonation to one request; "" for no limit.
	Constraint string
	// Expires is the expiry of an OpenID provider's token, and zero for other credentials.
	Expires time.Time
	// InProcess means that a part of controld makes the request, on behalf of the user. No credentials can set it.
	InProcess bool `json:"-"`
}

// Has reports whether the user is in a group.
func (u User) Has(group string) bool {
	return slices.Contains(u.Groups, group)
}

// QuotaName returns the name under which the user's share of a resource is counted. All service accounts of a namespace count as one
// user, because a user who can create one account can create many.
func (u User) QuotaName() string {
	if rest, ok := strings.CutPrefix(u.Name, "system:serviceaccount:"); ok {
		namespace, _, _ := strings.Cut(rest, ":")
		return "system:serviceaccount:" + namespace
	}
	return u.Name
}

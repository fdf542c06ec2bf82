// Package resourceclaim manages the life of ResourceClaims. It creates the claims of pods from their templates, and frees a
// claim's devices when its last pod has ended. The scheduler allocates the devices.
package resourceclaim

import (
	"github.com/wherry-project/wherry/internal/reconcile"
)

// Identity declares the controllers' name, user and rights.
var Identity = reconcile.NewIdentity("resource-claim").
	Allow("create update delete", "resource.k8s.io", "resourceclaims").
	Allow("update", "resource.k8s.io", "resourceclaims/status resourceclaims/binding").
	Allow("update", "", "pods/status").
	Events("resource-claim-controller")

// New returns the controller for pods and the controller for claims.
func New(w reconcile.Writer, events reconcile.Recorder) []reconcile.Controller {
	return []reconcile.Controller{provider{w, events}.controller(), releaser{w}.controller()}
}

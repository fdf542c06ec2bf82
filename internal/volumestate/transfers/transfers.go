// Package transfers checks requests for the data of local volumes, stores them, and follows them. It finds a claim's volume,
// chooses a node for the claims of a pod, and lists the data that no claim names. Package volumetransfer carries the requests out.
package transfers

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podstate"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
)

// NodeTimeout is how long a node has to answer a question.
const NodeTimeout = 15 * time.Second

// Objects reads and writes objects with the rights of one user. apiserver.Direct provides it.
type Objects interface {
	Get(ctx context.Context, t api.Target) (api.Object, error)
	List(ctx context.Context, t api.Target, sel api.Selection) ([]api.Object, error)
	Create(ctx context.Context, obj api.Object) (api.Object, error)
	Update(ctx context.Context, obj api.Object) (api.Object, error)
	// CheckCreate and CheckUpdate are dry runs.
	CheckCreate(ctx context.Context, obj api.Object) error
	CheckUpdate(ctx context.Context, obj api.Object) error
}

// Nodes asks the nodes about their data, with the rights of the same user.
type Nodes interface {
	// Look returns an error of kind NotFound if a node lacks a volume's data, and of kind Conflict if they are in use.
	Look(ctx context.Context, node, volume string) error
	// Deleted returns the data in a node's trash, the oldest first, and then the data that belong to no volume of the node.
	Deleted(ctx context.Context, node string) ([]corev1.PersistentVolume, error)
}

// Reporter tells the user what happens. The texts may quote nodes.
type Reporter interface {
	Warn(warning string)
	// Retry reports a problem that delays the work.
	Retry(problem string)
	// Show says how far the work has come.
	Show(detail string)
}

// Client acts for one user, on the claims of one namespace.
type Client struct {
	Objects   Objects
	Nodes     Nodes
	Namespace string
	// Planned has the sizes of the claims that the caller is about to give volumes. A pod's first claim leaves room for them.
	Planned map[string]int64
	// Report may be nil.
	Report Reporter
	// ValidateOnly makes every write a dry run.
	ValidateOnly bool
}

// Warn reports a warning.
func (c *Client) Warn(format string, args ...any) {
	if c.Report != nil {
		c.Report.Warn(fmt.Sprintf(format, args...))
	}
}

// get returns a private copy of an object.
func get[T api.Object](ctx context.Context, c *Client, t api.Target) (T, error) {
	obj, err := c.Objects.Get(ctx, t)
	if err != nil {
		var none T
		return none, err
	}
	return obj.DeepCopyObject().(T), nil
}

// list returns objects that the caller must not change.
func list[T api.Object](ctx context.Context, c *Client, t api.Target) ([]T, error) {
	objects, err := c.Objects.List(ctx, t, api.Selection{})
	all := make([]T, len(objects))
	for i, obj := range objects {
		all[i] = obj.(T)
	}
	return all, err
}

func core(resource, namespace, name string) api.Target {
	return api.Target{Version: "v1", Resource: resource, Namespace: namespace, Name: name}
}

// Claim returns a claim of the namespace.
func (c *Client) Claim(ctx context.Context, name string) (*corev1.PersistentVolumeClaim, error) {
	return get[*corev1.PersistentVolumeClaim](ctx, c, core("persistentvolumeclaims", c.Namespace, name))
}

// Claims returns the claims of the namespace. The caller must not change them.
func (c *Client) Claims(ctx context.Context) ([]*corev1.PersistentVolumeClaim, error) {
	return list[*corev1.PersistentVolumeClaim](ctx, c, core("persistentvolumeclaims", c.Namespace, ""))
}

// Volume returns a PersistentVolume.
func (c *Client) Volume(ctx context.Context, name string) (*corev1.PersistentVolume, error) {
	return get[*corev1.PersistentVolume](ctx, c, core("persistentvolumes", "", name))
}

// Volumes returns all PersistentVolumes. The caller must not change them.
func (c *Client) Volumes(ctx context.Context) ([]*corev1.PersistentVolume, error) {
	return list[*corev1.PersistentVolume](ctx, c, core("persistentvolumes", "", ""))
}

// Node returns a node.
func (c *Client) Node(ctx context.Context, name string) (*corev1.Node, error) {
	return get[*corev1.Node](ctx, c, core("nodes", "", name))
}

// Pods returns the pods of the namespace. The caller must not change them.
func (c *Client) Pods(ctx context.Context) ([]*corev1.Pod, error) {
	return list[*corev1.Pod](ctx, c, core("pods", c.Namespace, ""))
}

// Local returns a claim and its volume, which must be of the built-in driver. If only the volume is the
// reason for an error, it returns the claim too.
func (c *Client) Local(
	ctx context.Context, name string,
) (*corev1.PersistentVolumeClaim, *corev1.PersistentVolume, error) {
	claim, err := c.Claim(ctx, name)
	if err != nil {
		return nil, nil, err
	}
	pv, err := claims.VolumeOf(claim, func(name string) (*corev1.PersistentVolume, error) {
		return c.Volume(ctx, name)
	})
	switch {
	case errors.Is(err, claims.ErrNoVolume):
		return claim, nil, Refuse(NoVolume, "claim %s: %w: it gets one when a pod uses it", name, err)
	case errors.Is(err, claims.ErrForeignVolume):
		return claim, nil, Refuse(NoVolume, "claim %s: %w", name, err)
	case err != nil:
		return claim, nil, fmt.Errorf("claim %s: %w", name, err)
	case claims.Handle(pv) != pv.Name:
		return claim, nil, Refuse(OtherStorage,
			"claim %s is not on the disk of a node, but on other storage (class %q): use the tools of that storage",
			name, claims.ClassOf(claim))
	}
	return claim, pv, nil
}

// Lost reports whether a node no longer belongs to the cluster.
func (c *Client) Lost(ctx context.Context, node string) (bool, error) {
	_, err := c.Node(ctx, node)
	if apierrors.IsNotFound(err) {
		return true, nil
	}
	return false, err
}

// Uses reports whether a pod that has not ended names a claim of its namespace.
func Uses(p *corev1.Pod, claim string) bool {
	named := func(u claims.Use) bool { return u.Claim == claim }
	return !podstate.Done(p) && slices.ContainsFunc(claims.OfPod(p), named)
}

// Look is Nodes.Look with a time limit.
func (c *Client) Look(ctx context.Context, node, volume string) error {
	ctx, cancel := context.WithTimeout(ctx, NodeTimeout)
	defer cancel()
	return c.Nodes.Look(ctx, node, volume)
}

// Users returns the pods that use a claim.
func (c *Client) Users(ctx context.Context, claim string) ([]*corev1.Pod, error) {
	pods, err := c.Pods(ctx)
	return slices.DeleteFunc(pods, func(p *corev1.Pod) bool { return !Uses(p, claim) }), err
}

// Package admission contains the admission chain and the built-in plug-ins. Plug-ins run in order. They
// modify or reject a write before it is stored, and can return further changes, which are committed
// in the same command as the object.
package admission

import (
	"context"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/store"
)

// Operations of a Request.
const (
	Create = "CREATE"
	Update = "UPDATE"
	Delete = "DELETE"
	// Connect opens a stream to a pod, or to a server behind a proxy subresource.
	Connect = "CONNECT"
)

// Request is a write that has not been stored yet. The server uses one Request for all its attempts to
// store the write, and sets Object, Old and Snapshot for each attempt.
type Request struct {
	User api.User
	// Node is the node's name if User is a node.
	Node string
	// Kind is the object's kind in the storage version, and Requested in the request version.
	Kind, Requested *api.Kind
	Operation       string
	Subresource     string
	DryRun          bool
	// Options holds the request's options, such as CreateOptions.
	Options runtime.Object
	// Patch means that the client sends an update as a patch.
	Patch bool
	// Scale means that the client writes the object as a Scale.
	Scale bool
	// Body is a request body that is not stored, such as a Binding or the options of a connection.
	// Namespace and Name then identify the target object.
	Body            runtime.Object
	Namespace, Name string
	// Object may be modified. It is nil for a delete.
	Object api.Object
	// Old is the current object, or nil for a create. It is shared and must not be modified.
	Old api.Object
	// Settle sets defaults and restores the fields that the request must not change. Plug-ins that replace
	// Object call it unless it is nil.
	Settle func(obj api.Object)
	// Snapshot is the state on which the write is based.
	Snapshot *store.Snapshot
	// Authorize checks whether User may also perform verb on t. If it is nil, everything is allowed.
	Authorize func(t api.Target, verb string) error
	// Warnings are returned to the client if the write succeeds.
	Warnings []string
	// Annotations are added to the request's entry in the audit log, even if the write is refused.
	Annotations map[string]string

	calls map[string]call // the last call of each plug-in that has Call, by name
}

// Plugin is one step of the chain. It has either Admit or Call.
type Plugin struct {
	Name string
	// Admit checks or modifies the object. It returns the changes to commit in the same command. It is
	// called again for each attempt to store the write, so it must be fast and depend only on the
	// request.
	Admit func(r *Request) ([]store.Change, error)
	// Release returns the changes that free the resources that Admit reserved for r.Old. It is called
	// when that object is removed from the store, which may be long after its deletion was requested.
	Release func(r *Request) ([]store.Change, error)
	// Call is for plug-ins that ask other servers. It may block until ctx ends. Further attempts reuse
	// its result as long as the request is the same; see Request.call.
	Call func(ctx context.Context, r *Request) error
	// Wanted reports whether Call is needed for a request. It must be fast. nil means always.
	Wanted func(r *Request) bool
	// Once means that the plug-in judges what the client sent, so Repeat skips it.
	Once bool
	// Defaults means that the plug-in adds what the last round of mutation may remove again, so Checks omits it.
	Defaults bool
}

// Chain runs plug-ins in order and stops at the first error.
type Chain []Plugin

// BuiltIn returns the plug-ins that every cluster uses before objects are validated.
func BuiltIn() Chain {
	return Chain{
		{Name: "NamespaceLifecycle", Admit: Only(namespaceLifecycle)},
		{Name: "ControllerState", Admit: Only(preserveState), Once: true},
		{Name: "DefaultResources", Admit: Only(defaultResources), Defaults: true},
		{Name: "NodeRestriction", Admit: Only(RestrictNode), Once: true},
		{Name: "IngressdRestriction", Admit: Only(restrictIngressd), Once: true},
		{Name: "DefaultTolerationSeconds", Admit: Only(defaultTolerations), Defaults: true},
		{Name: "ServiceAccount", Admit: Only(serviceAccount), Defaults: true},
		{Name: "Priority", Admit: Only(priority)},
		{Name: "RuntimeClass", Admit: Only(runtimeClass)},
		{Name: "PodTopologyLabels", Admit: Only(topologyLabels), Defaults: true},
		{Name: "TaintNodesByCondition", Admit: Only(taintNewNode), Defaults: true},
		{Name: "DefaultStorageClass", Admit: Only(defaultStorageClass), Defaults: true},
		{Name: "StorageObjectInUseProtection", Admit: Only(protectVolumes)},
		{Name: "PersistentVolumeClaimResize", Admit: Only(growClaim)},
		{Name: "VolumeTransfer", Admit: Only(authorizeTransfer)},
		{Name: "VolumeSnapshotCharge", Admit: Only(chargeSnapshot)},
		{Name: "DeviceProtection", Admit: Only(protectDevices)},
		{Name: "ResourceClaimCharge", Admit: Only(chargeClaim)},
		{Name: "DefaultIngressClass", Admit: Only(defaultIngressClass), Defaults: true},
		{Name: "ClusterSettings", Admit: Only(clusterSettings)},
		{Name: "CertificateRequester", Admit: Only(requester)},
		{Name: "CertificateApproval", Admit: Only(approver)},
		{Name: "CertificateSigning", Admit: Only(signer)},
		{Name: "CertificateSubjectRestriction", Admit: Only(subject)},
		{Name: "ClusterTrustBundleAttest", Admit: Only(attester)},
		{Name: "PodCertificateSigning", Admit: Only(podSigner)},
	}
}

// Only converts a function without further changes to a Plugin.Admit.
func Only(admit func(r *Request) error) func(r *Request) ([]store.Change, error) {
	return func(r *Request) ([]store.Change, error) { return nil, admit(r) }
}

// Admit runs the chain. It returns the changes that must be committed in the same command as the
// object.
func (c Chain) Admit(ctx context.Context, r *Request) ([]store.Change, error) {
	// Discard the results of the previous attempt.
	r.Warnings = nil
	r.Annotations = nil
	var all []store.Change
	for _, p := range c {
		if p.Call != nil {
			if err := r.call(ctx, p); err != nil {
				return nil, apierr.Foreign(err) // a webhook or policy may answer with any code
			}
			continue
		}
		changes, err := p.Admit(r)
		if err != nil {
			return nil, err
		}
		all = append(all, changes...)
	}
	return all, nil
}

// Repeat runs the plug-ins again after a webhook or policy has mutated the object. The plug-ins must not
// return changes to commit.
func (c Chain) Repeat(r *Request) error {
	for _, p := range c {
		if p.Once {
			continue
		}
		if _, err := p.Admit(r); err != nil {
			return err
		}
	}
	return nil
}

// Checks returns the plug-ins whose rules no webhook or policy may override.
func (c Chain) Checks() Chain {
	return filter.Slice(c, func(p Plugin) bool { return !p.Defaults })
}

// Annotate adds an annotation to the request's entry in the audit log.
func (r *Request) Annotate(key, value string) {
	if r.Annotations == nil {
		r.Annotations = map[string]string{}
	}
	r.Annotations[key] = value
}

// verb returns the verb for which the write was authorized.
func (r *Request) verb() string {
	if r.Patch && r.Operation == Update {
		return "patch"
	}
	return strings.ToLower(r.Operation)
}

// may returns an error unless the user may also perform a verb on a target.
func (r *Request) may(t api.Target, verb string) error {
	if r.Authorize == nil {
		return nil
	}
	return r.Authorize(t, verb)
}

// Release returns the changes that must be committed when r.Old is removed from the store.
func (c Chain) Release(r *Request) ([]store.Change, error) {
	var all []store.Change
	for _, p := range c {
		if p.Release == nil {
			continue
		}
		changes, err := p.Release(r)
		if err != nil {
			return nil, err
		}
		all = append(all, changes...)
	}
	return all, nil
}

// createsObject reports whether the request creates the object itself, and not one of its subresources.
func (r *Request) createsObject() bool { return r.Operation == Create && r.Subresource == "" }

// deletesWithFinalizer reports whether the request is a delete whose options add a finalizer, which waits for the object's dependents.
func (r *Request) deletesWithFinalizer() bool {
	o, ok := r.Options.(*metav1.DeleteOptions)
	if !ok {
		return false
	}
	if o.PropagationPolicy != nil {
		return *o.PropagationPolicy != metav1.DeletePropagationBackground
	}
	return o.OrphanDependents != nil && *o.OrphanDependents //nolint:staticcheck // old clients send it
}

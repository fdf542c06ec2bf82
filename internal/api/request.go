package api

import (
	"context"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
)

// Target identifies a resource and, if the verb requires it, one of its objects.
type Target struct {
	Group, Version, Resource string
	// Namespace is empty for cluster-scoped kinds and for requests across all namespaces.
	Namespace   string
	Name        string
	Subresource string
}

// GetOptions are the options of a get request.
type GetOptions struct {
	// ResourceVersion: empty means the most recent state, "0" any, and N at least revision N.
	ResourceVersion string
}

// Selection filters lists and watches; nil selectors match everything.
type Selection struct {
	Labels labels.Selector
	Fields fields.Selector
}

// ListOptions are the options of a list request.
type ListOptions struct {
	Selection
	Limit                int64
	Continue             string
	ResourceVersion      string
	ResourceVersionMatch metav1.ResourceVersionMatch
}

// WatchOptions are the options of a watch request.
type WatchOptions struct {
	Selection
	ResourceVersion      string
	ResourceVersionMatch metav1.ResourceVersionMatch
	Bookmarks            bool
	SendInitialEvents    *bool
}

// WriteOptions are the options of create, update and patch requests.
type WriteOptions struct {
	DryRun       bool
	FieldManager string
	// Force takes ownership of conflicting fields. It is valid only for apply.
	Force bool
	// FieldValidation determines what happens if a patch results in unknown or duplicate fields:
	// Strict rejects it, Warn returns warnings, and Ignore drops the fields silently.
	FieldValidation string
	// AdoptClientSide makes an apply first take over the fields of kubectl's client-side apply, as `kubectl apply --server-side`
	// does. Otherwise these fields would stay when they leave the manifest.
	AdoptClientSide bool
	// Assumed has records without a revision that a dry run treats as stored. Other writes ignore it.
	Assumed []*Record
}

// Value is an object in a response: a record or, for subresources and dry runs, a decoded object.
type Value struct {
	Record *Record
	// Object is shared if Record is set. It may be nil if the object was not decoded.
	Object runtime.Object
	// Created reports whether an update or apply created the object.
	Created bool
	// Unchanged reports whether an update or patch has left the object as it was, apart from its first managed fields.
	Unchanged bool
	Warnings  []string
}

// Page is one page of a list.
type Page struct {
	Kind     *Kind
	Records  []*Record
	Revision uint64
	Continue string
	// Remaining is the number of remaining objects; nil if selectors were used or nothing remains.
	Remaining *int64
	// Warnings are sent to the client that requested the page or deleted its objects.
	Warnings []string
}

// EventType is the type of a change from the perspective of a watcher with a selector.
type EventType string

// The types of watch events.
const (
	Added    EventType = "ADDED"
	Modified EventType = "MODIFIED"
	Deleted  EventType = "DELETED"
	Bookmark EventType = "BOOKMARK"
)

// WatchEvent is one event of a watch. For a deletion, Record is the object's last state with the
// revision of the deletion. A bookmark has only Revision, and InitialEnd if it marks the end of the
// initial events.
type WatchEvent struct {
	Type       EventType
	Record     *Record
	Revision   uint64
	InitialEnd bool
}

// Stream is a running watch.
type Stream interface {
	// Next waits for the next events. If the watch has expired, the error is of kind apierr
	// Expired; if ctx has ended, it is ctx.Err().
	Next(ctx context.Context) ([]WatchEvent, error)
	// Stop ends the watch and releases its resources.
	Stop()
}

// Deletion is the result of a delete request.
type Deletion struct {
	Value
	// Gone reports whether the object no longer exists.
	Gone bool
	Kind *Kind
	UID  types.UID
}

// Resources is the API that the frontends use: both the HTTP server and the gRPC server translate
// requests to it. Every method authorizes the user, so that there is a single entry point.
type Resources interface {
	Kinds() *Kinds
	Codec() *Codec
	Get(ctx context.Context, u User, t Target, o GetOptions) (Value, error)
	List(ctx context.Context, u User, t Target, o ListOptions) (*Page, error)
	Watch(ctx context.Context, u User, t Target, o WatchOptions) (Stream, error)
	Create(ctx context.Context, u User, t Target, obj runtime.Object, o WriteOptions) (Value, error)
	Update(ctx context.Context, u User, t Target, obj runtime.Object, o WriteOptions) (Value, error)
	Patch(ctx context.Context, u User, t Target, pt types.PatchType, patch []byte, o WriteOptions) (Value, error)
	Delete(ctx context.Context, u User, t Target, o metav1.DeleteOptions) (Deletion, error)
	// DeleteCollection deletes the objects of a list and returns them as they were before.
	DeleteCollection(ctx context.Context, u User, t Target, l ListOptions, o metav1.DeleteOptions) (*Page, error)
}

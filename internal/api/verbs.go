package api

// AllVerbs returns the verbs of a stored kind that supports all of them.
func AllVerbs() []string {
	return []string{"create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"}
}

// StatusOnly returns the subresources of a kind that has only /status.
func StatusOnly() []Subresource {
	return []Subresource{{Name: "status", Verbs: []string{"get", "patch", "update"}}}
}

// SetDefault sets *to to a pointer to value, unless it is already set.
func SetDefault[T any](to **T, value T) {
	if *to == nil {
		*to = &value
	}
}

// copies is a pointer to a part of an object that supports deep copies.
type copies[P any] interface {
	*P
	DeepCopyInto(*P)
}

// WithSpec makes metadata.generation track the part of the object that spec returns.
func WithSpec[T Object](k *Kind, spec func(T) any) *Kind {
	k.SpecOf = Of(spec)
	return k
}

// WithStatus adds /status to a kind; spec and status return the two parts of an object. An update
// of the object keeps the status, an update of /status keeps the spec, a new object has an empty
// status, and metadata.generation tracks the spec.
func WithStatus[T Object, S, U any, PS copies[S], PU copies[U]](k *Kind, spec func(T) PS, status func(T) PU) *Kind {
	k.Subresources = append(k.Subresources, StatusOnly()...)
	k.OnCreate = On(func(obj T) {
		var none U
		*status(obj) = none
	})
	k.OnUpdate = OnPair(func(obj, old T) {
		var was U
		status(old).DeepCopyInto(&was)
		*status(obj) = was
	})
	k.OnStatus = OnPair(func(obj, old T) {
		var was S
		spec(old).DeepCopyInto(&was)
		*spec(obj) = was
	})
	k.SpecOf = Of(func(obj T) any { return spec(obj) })
	return k
}

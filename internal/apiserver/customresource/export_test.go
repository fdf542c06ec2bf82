package customresource

import "github.com/wherry-project/wherry/internal/api"

// CachedSchema returns the compiled schema that the cache has for a kind, or nil. The look-up counts as a use.
func CachedSchema(k *api.Kind) any {
	v := k.New().(*api.Dynamic).Schema.(*version)
	if s, ok := v.schemas.Get(v); ok {
		return s
	}
	return nil
}

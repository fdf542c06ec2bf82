package configrollout

import (
	"cmp"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/base/apierr"
	"github.com/wherry-project/wherry/internal/store"
)

// distinct sorts a list, and removes its repetitions. A source that is both
// optional and required is required.
func distinct(out []podspec.ConfigSource) []podspec.ConfigSource {
	slices.SortFunc(out, func(a, b podspec.ConfigSource) int {
		required := 0
		if a.Optional != b.Optional {
			required = 1
			if b.Optional {
				required = -1
			}
		}
		return cmp.Or(cmp.Compare(a.Resource, b.Resource), cmp.Compare(a.Name, b.Name), required)
	})
	return slices.CompactFunc(out, func(a, b podspec.ConfigSource) bool { return a.Resource == b.Resource && a.Name == b.Name })
}

// config identifies the configuration of a template: which objects it names, and their contents.
type config struct {
	names, contents string
	missing         bool // a required object does not exist
}

// String returns the value of the annotation.
func (c config) String() string { return c.names + "-" + c.contents }

// changedSince reports whether the contents have changed since the annotation was written. It is false
// if the template now names different objects, because that template change restarts the pods anyway.
func (c config) changedSince(value string) bool {
	names, contents, _ := strings.Cut(value, "-")
	return names == c.names && contents != c.contents
}

// hashKey derives the key of a namespace's hashes from the cluster's key. Users who may not read Secrets can read the annotation, and
// could test guesses against a hash that has no key, or against a hash that they can have computed in a namespace of their own.
func hashKey(clusterKey []byte, namespace string) []byte {
	mac := hmac.New(sha256.New, clusterKey)
	fmt.Fprintf(mac, "%s %s", podspec.ConfigHash, namespace)
	return mac.Sum(nil)
}

func configOf(s *store.Snapshot, clusterKey []byte, namespace string, list []podspec.ConfigSource) (config, error) {
	key := hashKey(clusterKey, namespace)
	names := hmac.New(sha256.New, key) // with the key too, so that the annotation of another cluster restarts no pods
	contents := hmac.New(sha256.New, key)
	for _, r := range list {
		fmt.Fprintf(names, "%s/%s\n", r.Resource, r.Name)
		o, err := store.Get[api.Object](s, api.Key{Resource: r.Resource, Namespace: namespace, Name: r.Name})
		switch {
		case errors.Is(err, apierr.ErrNotFound) && r.Optional:
			fmt.Fprintf(contents, "%s/%s is missing\n", r.Resource, r.Name)
		case errors.Is(err, apierr.ErrNotFound):
			return config{missing: true}, nil
		case err != nil:
			return config{}, err
		}
		switch o := o.(type) {
		case *corev1.ConfigMap:
			write(contents, o.Data)
			write(contents, o.BinaryData)
		case *corev1.Secret:
			write(contents, o.Data)
		}
	}
	return config{names: short(names), contents: short(contents)}, nil
}

// write hashes the entries in key order.
func write[T string | []byte](h hash.Hash, data map[string]T) {
	fmt.Fprintf(h, "%d\n", len(data))
	for _, k := range slices.Sorted(maps.Keys(data)) {
		fmt.Fprintf(h, "%q %q\n", k, data[k])
	}
}

func short(h hash.Hash) string { return hex.EncodeToString(h.Sum(nil)[:8]) }

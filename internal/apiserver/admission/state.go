package admission

import (
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/wherry-project/wherry/internal/api/podspec"
	"github.com/wherry-project/wherry/internal/volumestate/claims"
	"github.com/wherry-project/wherry/internal/volumestate/hostdirs"
	"github.com/wherry-project/wherry/internal/volumestate/rollback"
)

// statePrefixes has the beginnings of the annotations and finalizers in which Wherry keeps state on objects that users write.
// docs/reference/migration.md describes them.
var statePrefixes = []string{
	claims.LocalDriver + "/",
	"internal.wherry/",
	"wherry.dev/manifest-hash",
	"wherry.dev/manifest-member",
	"wherry.dev/mac-addresses",
	"wherry.dev/ports-in-use",
	"wherry.dev/restored-by",
	"wherry.dev/service-",
	hostdirs.FenceAnnotation,
	podspec.ConfigHash,
	podspec.RolledBack,
	rollback.Expires,
	rollback.Finalizer,
	rollback.RecordAnnotation,
	rollback.RequestAnnotation,
	rollback.SnapshotOf,
}

func isState(key string) bool {
	return slices.ContainsFunc(statePrefixes, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
}

func hasState(obj metav1.Object) bool {
	for key := range obj.GetAnnotations() {
		if isState(key) {
			return true
		}
	}
	return false
}

// preserveState keeps Wherry's state on an object that is replaced by its manifest, as by `kubectl replace`, `helm upgrade --force`
// or Argo CD's Replace=true. A patch names what it removes, and so does a client that has read the object and sends some of the state.
func preserveState(r *Request) error {
	replaces := r.Operation == Update && r.Old != nil && !r.Patch && r.Subresource == ""
	if !replaces || r.User.InProcess || !hasState(r.Old) || hasState(r.Object) {
		return nil
	}
	copyState(r.Object, r.Old)
	if to, from := podspec.TemplateOf(r.Object), podspec.TemplateOf(r.Old); to != nil && from != nil { // or the pods would restart
		copyState(to, from)
	}
	return nil
}

func copyState(to, from metav1.Object) {
	for key, value := range from.GetAnnotations() {
		if isState(key) {
			to.SetAnnotations(labels.Merge(to.GetAnnotations(), labels.Set{key: value}))
		}
	}
	for _, name := range from.GetFinalizers() {
		if isState(name) && !slices.Contains(to.GetFinalizers(), name) {
			to.SetFinalizers(append(to.GetFinalizers(), name))
		}
	}
}

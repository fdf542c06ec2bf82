package node

import (
	"fmt"

	nodev1 "k8s.io/api/node/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"

	"github.com/wherry-project/wherry/internal/api/podspec"
)

// Handler is the only runtime handler of the nodes.
const Handler = "runc"

func warnClass(c, old *nodev1.RuntimeClass) []string {
	var out []string
	if c.Scheduling != nil {
		out = podspec.LabelKeyWarnings(c.Scheduling.NodeSelector, func(string) *field.Path {
			return field.NewPath("scheduling", "nodeSelector")
		})
	}
	if old == nil && c.Handler != Handler {
		out = append(out, fmt.Sprintf("handler: nodes have no handler but %q: pods of this class will not start", Handler))
	}
	return out
}

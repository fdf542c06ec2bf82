// Package inventory reads the objects of manifests or of a cluster, and records what it could not read. It never returns
// anything of a Secret.
package inventory

import (
	"fmt"

	"github.com/wherry-project/wherry/internal/api"
)

// Inventory is what was read. The zero value is empty.
type Inventory struct {
	Objects []*api.Dynamic
	Gaps    []Gap
	// Live means that the objects are from a cluster, which also has the output of charts and operators.
	Live bool
}

// Gap is a file, a document or a resource that was not read.
type Gap struct {
	Subject string
	// Message has the reason and the remedy.
	Message string
}

func (v *Inventory) addGap(subject, format string, args ...any) {
	v.Gaps = append(v.Gaps, Gap{subject, fmt.Sprintf(format, args...)})
}

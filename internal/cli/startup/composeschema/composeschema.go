// Package composeschema compiles the schema of Compose files on another processor, while kubectl's libraries are initialized.
// It is no part of package startup, which its import would delay.
package composeschema

import (
	"os"

	"github.com/compose-spec/compose-go/v2/schema"
)

func init() {
	if len(os.Args) > 1 && os.Args[1] == "compose" {
		go schema.Validate(map[string]any{}) //nolint:errcheck // the loader waits for the schema, and gets the same error
	}
}

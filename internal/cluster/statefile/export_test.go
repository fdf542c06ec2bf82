package statefile

import (
	"io"

	"github.com/wherry-project/wherry/internal/base/seal"
)

var cheap = seal.Cost{Passes: 1, Memory: 64}

// WriteCheaply is WriteFile with a minimal key derivation cost.
func WriteCheaply(path string, passphrase []byte, m Manifest, contents func(io.Writer) error) error {
	return writeFile(path, passphrase, cheap, m, contents)
}

package statefile

import (
	"io"
)

// WriteCheaply is WriteFile with the least work factor.
func WriteCheaply(path string, passphrase []byte, m Manifest, contents func(io.Writer) error) error {
	return writeFile(path, passphrase, 1, m, contents)
}

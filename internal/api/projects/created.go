package projects

import (
	"crypto/sha256"
	"encoding/hex"
)

// CreatedLabel marks an object that `wherry compose up` has written. Its value depends on the object's kind and name, so a copy of
// the labels, as by `wherry expose`, does not count.
const CreatedLabel = "compose.wherry.dev/created"

// CreatedValue returns the value of CreatedLabel for an object.
func CreatedValue(kind, name string) string {
	sum := sha256.Sum256([]byte(kind + "/" + name))
	return hex.EncodeToString(sum[:8])
}

// Created reports whether `wherry compose up` has written an object.
func Created(kind, name string, labels map[string]string) bool {
	return labels[CreatedLabel] == CreatedValue(kind, name)
}

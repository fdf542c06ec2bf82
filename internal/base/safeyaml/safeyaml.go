// Package safeyaml reads YAML from clients as sigs.k8s.io/yaml does, but refuses YAML bombs. That library limits only the
// number of aliases, so a megabyte that repeats one long string by its alias would expand to many gigabytes.
package safeyaml

import (
	"bytes"
	"encoding/json"
	"errors"

	nodes "go.yaml.in/yaml/v3"
	"sigs.k8s.io/yaml"
)

// Aliases may add maxFactor times the length of a document and slack bytes more, up to maxGrowth bytes. Each node counts as
// nodeCost bytes and its text.
const (
	maxFactor = 10
	slack     = 256 << 10
	maxGrowth = 3 << 20
	nodeCost  = 4
)

// ErrAliases is the error for a YAML bomb.
var ErrAliases = errors.New("yaml: the aliases make the document too large; write the values out")

// ToJSON converts the first document of text.
func ToJSON(text []byte) ([]byte, error) {
	if err := Check(text); err != nil {
		return nil, err
	}
	return yaml.YAMLToJSON(text)
}

// UnmarshalStrict decodes the first document of text by the JSON names of the fields of into, and refuses unknown fields.
func UnmarshalStrict(text []byte, into any) error {
	if err := Check(text); err != nil {
		return err
	}
	return yaml.UnmarshalStrict(text, into)
}

// Check returns ErrAliases for a YAML bomb. It may also return a syntax error, or the error of CheckDirectives.
func Check(text []byte) error {
	if err := CheckDirectives(text); err != nil {
		return err
	}
	if !MayHaveAliases(text) {
		return nil
	}
	var root nodes.Node // a tree in which aliases are pointers
	if err := nodes.Unmarshal(text, &root); err != nil {
		return err
	}
	m := &meter{limit: min(maxFactor*len(text)+slack, maxGrowth), anchors: map[*nodes.Node]int{}}
	m.size(&root)
	if m.growth > m.limit {
		return ErrAliases
	}
	return nil
}

// MayHaveAliases reports whether text has the characters of an anchor and an alias, and is not JSON.
func MayHaveAliases(text []byte) bool {
	return bytes.ContainsRune(text, '&') && bytes.ContainsRune(text, '*') && !json.Valid(text)
}

// meter measures a tree as if its aliases were expanded.
type meter struct {
	limit   int
	growth  int // what the aliases add
	anchors map[*nodes.Node]int
}

// size returns the expanded size of a node, unless the growth exceeds the limit. An anchor precedes its aliases, so each node is
// visited once. An alias within its own anchor counts as 0, and the decoder refuses it later.
func (m *meter) size(n *nodes.Node) int {
	if n.Kind == nodes.AliasNode {
		m.growth += m.anchors[n.Alias]
		return m.anchors[n.Alias]
	}
	total := nodeCost + len(n.Value)
	for _, child := range n.Content {
		total += m.size(child)
		if m.growth > m.limit {
			break
		}
	}
	if n.Anchor != "" {
		m.anchors[n] = total
	}
	return total
}

package project

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/schema"
	"github.com/compose-spec/compose-go/v2/tree"
	"go.yaml.in/yaml/v4"
)

// maxMisspelt limits the unknown keys that are reported for one file.
const maxMisspelt = 10

// speller finds the keys of a file that the specification lacks. The loader reports only one, and not its line.
type speller struct {
	file string
	// known has the keys below each path of the specification, such as "services.*.healthcheck.".
	known map[string][]string
	// visited keeps aliases from multiplying the work.
	visited map[visit]bool
	found   []error
}

type visit struct {
	node *yaml.Node
	path string
}

// misspelt returns the unknown keys of Compose files that the loader has refused, or nil.
func misspelt(files []string) error {
	var found []error
	for _, file := range files {
		text, err := readRegular(file)
		if err != nil {
			continue // the loader has emptied a pipe, and says why a file cannot be read
		}
		found = append(found, unknownKeys(file, text)...)
	}
	return errors.Join(found...)
}

// unknownKeys returns an error for each unknown key in the text of a Compose file, up to a mistake in its syntax.
func unknownKeys(file string, text []byte) []error {
	s := &speller{file: file, known: map[string][]string{}, visited: map[visit]bool{}}
	for _, path := range schema.AttributePaths() {
		key := strings.LastIndexByte(string(path), '.') + 1
		s.known[string(path[:key])] = append(s.known[string(path[:key])], string(path[key:]))
	}
	for decoder := yaml.NewDecoder(bytes.NewReader(text)); ; {
		var document yaml.Node
		if decoder.Decode(&document) != nil {
			return s.found
		}
		for _, root := range document.Content {
			s.walk(root, "", "")
		}
	}
}

// walk checks a value at a path of the specification. place is that path with the file's own names.
func (s *speller) walk(n *yaml.Node, path, place string) {
	if s.visited[visit{n, path}] {
		return
	}
	s.visited[visit{n, path}] = true
	switch n.Kind {
	case yaml.AliasNode:
		s.walk(n.Alias, path, place)
	case yaml.SequenceNode:
		if items := path + tree.PathMatchList + "."; s.known[items] != nil {
			for _, item := range n.Content {
				s.walk(item, items, place)
			}
		}
	case yaml.MappingNode:
		for entry := range slices.Chunk(n.Content, 2) {
			s.check(entry[0], entry[1], path, place)
		}
	}
}

func (s *speller) check(key, value *yaml.Node, path, place string) {
	known := s.known[path]
	switch name := key.Value; {
	case known == nil, key.Kind != yaml.ScalarNode, len(s.found) == maxMisspelt:
	case path+name == "include": // the loader tolerates unknown keys there, so they do not explain its error
	case name == "<<" && value.Kind == yaml.SequenceNode:
		for _, merged := range value.Content {
			s.walk(merged, path, place)
		}
	case name == "<<":
		s.walk(value, path, place)
	case slices.Contains(known, name):
		s.walk(value, path+name+".", place+name+".")
	case slices.Contains(known, tree.PathMatchAll):
		s.walk(value, path+tree.PathMatchAll+".", place+name+".")
	case !strings.HasPrefix(name, "x-"):
		s.found = append(s.found, fmt.Errorf("%s:%d: unknown key %.200q: %s", s.file, key.Line, place+name, suggestion(name, known)))
	}
}

func suggestion(name string, known []string) string {
	name = strings.ToLower(fmt.Sprintf("%.100s", name))
	closest := slices.MinFunc(known, func(a, b string) int { return editDistance(name, a) - editDistance(name, b) })
	if editDistance(name, closest) > max(len(name)/3, 1) {
		return "check its indentation, or remove it"
	}
	return fmt.Sprintf("did you mean %q?", closest)
}

// editDistance counts the insertions, deletions, replacements and swaps of neighbors that turn a into b.
func editDistance(a, b string) int {
	d := make([][]int, len(a)+1)
	for i := range d {
		d[i] = make([]int, len(b)+1)
		for j := range d[i] {
			switch {
			case i == 0 || j == 0:
				d[i][j] = i + j
			case a[i-1] == b[j-1]:
				d[i][j] = d[i-1][j-1]
			case i > 1 && j > 1 && a[i-1] == b[j-2] && a[i-2] == b[j-1]:
				d[i][j] = 1 + min(d[i-2][j-2], d[i-1][j], d[i][j-1])
			default:
				d[i][j] = 1 + min(d[i-1][j-1], d[i-1][j], d[i][j-1])
			}
		}
	}
	return d[len(a)][len(b)]
}

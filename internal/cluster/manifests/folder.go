package manifests

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/wherry-project/wherry/internal/api/documents"
)

const (
	maxFileSize = 32 << 20
	// maxDepth limits the levels of directories, and so ends loops of symbolic links.
	maxDepth = 5
)

// object is one object of a file.
type object struct {
	file            string
	gvk             schema.GroupVersionKind
	namespace, name string
	body            []byte // JSON
	hash            string // of body
}

// folder reads the folder. It parses only the files that have changed.
type folder struct {
	missing bool
	files   map[string]parsed
}

// parsed is the result of parsing a file.
type parsed struct {
	sum     [sha256.Size]byte
	objects []object
	err     error
}

// read returns the objects of all files in the order of their paths, and an error for each file that cannot be read.
func (f *folder) read(root string, watch func(dir string)) (objects []object, problems []error) {
	before := f.files
	f.files = map[string]parsed{}
	if _, err := os.Stat(root); errors.Is(err, fs.ErrNotExist) {
		f.missing = true
		return nil, nil
	}
	f.missing = false
	var walk func(dir string, depth int)
	walk = func(dir string, depth int) {
		watch(dir)
		entries, err := os.ReadDir(dir)
		if err != nil {
			problems = append(problems, err)
		}
		for _, e := range entries {
			if strings.HasPrefix(e.Name(), ".") {
				continue
			}
			path := filepath.Join(dir, e.Name())
			switch info, err := os.Stat(path); {
			case err != nil:
				problems = append(problems, err)
			case info.IsDir() && depth == maxDepth:
				problems = append(problems, fmt.Errorf("%s: more than %d levels of directories", path, maxDepth))
			case info.IsDir():
				walk(path, depth+1)
			case slices.Contains([]string{".yaml", ".yml", ".json"}, filepath.Ext(path)):
				p := readFile(path, info, before[path])
				f.files[path] = p
				if p.err != nil {
					problems = append(problems, fmt.Errorf("%s: %w", path, p.err))
				}
				objects = append(objects, p.objects...)
			}
		}
	}
	walk(root, 0)
	return objects, problems
}

func readFile(path string, info fs.FileInfo, before parsed) parsed {
	if !info.Mode().IsRegular() || info.Size() > maxFileSize {
		return parsed{err: fmt.Errorf("must be a regular file of at most %d MiB", maxFileSize>>20)}
	}
	text, err := os.ReadFile(path)
	if err != nil {
		return parsed{err: err}
	} else if len(text) == 0 { // as after a write to a full disk
		return parsed{err: errors.New("the file is empty: restore or delete it")}
	}
	p := parsed{sum: sha256.Sum256(text)}
	if p.sum == before.sum {
		return before
	}
	for o, err := range documents.Parse(text) {
		number := o.Document
		if err == nil {
			o, err = o.Without("resourceVersion") // the file is applied again and again
		}
		if err != nil {
			return parsed{sum: p.sum, err: fmt.Errorf("document %d: %w", number, err)}
		}
		sum := sha256.Sum256(o.JSON)
		p.objects = append(p.objects, object{path, o.GVK, o.Namespace, o.Name, o.JSON, fmt.Sprintf("%x", sum[:16])})
	}
	return p
}

package bugreport

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"maps"
	"path"
	"slices"
	"strings"
	"sync"
	"time"
)

// root is the directory of all files in the archive.
const root = "wherry-report"

// archive writes a compressed tar file, and records what it has and lacks. It is safe for concurrent use.
type archive struct {
	mu      sync.Mutex
	zip     *gzip.Writer
	tar     *tar.Writer
	err     error               // of the first write that failed
	files   map[string][]string // by directory
	missing []string
}

func newArchive(w io.Writer) *archive {
	zip := gzip.NewWriter(w)
	return &archive{zip: zip, tar: tar.NewWriter(zip), files: map[string][]string{}}
}

// add adds a file or, if err is not nil, records why it is missing.
func (a *archive) add(name, text string, err error) {
	if err != nil {
		a.lack(name, err)
		return
	}
	text = printable(text)
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.err == nil {
		a.err = a.tar.WriteHeader(&tar.Header{Name: root + "/" + name, Mode: 0o600, Size: int64(len(text)), ModTime: time.Now()})
	}
	if a.err == nil {
		_, a.err = io.WriteString(a.tar, text)
	}
	dir, file := path.Split(name)
	a.files[dir] = append(a.files[dir], file)
}

// lack records why something is missing.
func (a *archive) lack(what string, why error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.missing = append(a.missing, printable(singleLine(what+": "+withoutCredentials(why.Error()))))
}

const notice = `The report has no Secret, token, key, value of a variable or pod's log: a text that could quote them is
replaced by ` + removed + `. It does have the names of machines, images and objects, and IP addresses.
Read it before you publish it.
`

// finish adds the table of contents, and returns it.
func (a *archive) finish(version string) (contents string, err error) {
	var out strings.Builder
	fmt.Fprintf(&out, "Written by wherry %s at %s.\n\nContents:\n", version, time.Now().UTC().Format(time.RFC3339))
	for _, dir := range slices.Sorted(maps.Keys(a.files)) {
		fmt.Fprintf(&out, "  %s\n", strings.TrimSpace(dir+" "+strings.Join(slices.Sorted(slices.Values(a.files[dir])), ", ")))
	}
	if len(a.files) == 0 {
		fmt.Fprintln(&out, "  nothing but this text")
	}
	if len(a.missing) > 0 {
		slices.Sort(a.missing)
		fmt.Fprintf(&out, "\nMissing:\n  %s\n", strings.Join(a.missing, "\n  "))
	}
	fmt.Fprintf(&out, "\n%s", notice)
	a.add("README.txt", out.String(), nil)
	if a.err != nil {
		return "", a.err
	}
	return out.String(), errors.Join(a.tar.Close(), a.zip.Close())
}

package inventory

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/wherry-project/wherry/internal/api"
	"github.com/wherry-project/wherry/internal/api/documents"
	"github.com/wherry-project/wherry/internal/base/safeyaml"
)

const (
	maxInput = 256 << 20

	empty     = "empty; see whether the command that renders it has failed"
	template  = "a template; pass its rendered output"
	encrypted = "encrypted; unless it has only Secrets, pass it decrypted, as by `sops -d`"
)

// ReadPath adds a file, or all files below a directory. It fails only if the path does not exist.
func (v *Inventory) ReadPath(root string) error {
	info, err := os.Stat(root)
	if err != nil {
		return err
	}
	if !info.IsDir() {
		v.readFile(root)
		return nil
	}
	var files int
	// The separator makes the walk follow a root that is a link.
	err = filepath.WalkDir(root+string(filepath.Separator), func(path string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			v.addUnreadable(path, err)
		case !entry.IsDir():
			files++
			v.readEntry(path)
		case entry.Name() == ".git":
			return fs.SkipDir
		}
		return nil
	})
	if files == 0 {
		v.addGap(root, empty)
	}
	return err
}

func (v *Inventory) readEntry(path string) {
	extension := strings.ToLower(filepath.Ext(path))
	isOneOf := func(list string) bool { return slices.Contains(strings.Fields(list), extension) }
	switch info, err := os.Stat(path); {
	case err != nil:
		v.addUnreadable(path, err)
	case !info.Mode().IsRegular():
		v.addGap(path, "a link to a directory, or a special file; name it with a -f of its own")
	case isOneOf(".yaml .yml .json"):
		v.readFile(path)
	case isOneOf(".j2 .jinja .tpl .tmpl .gotmpl .template .jsonnet .libsonnet .cue .tf .nix .tgz"):
		v.addGap(path, template)
	case isOneOf(".age .enc .gpg .sops"):
		v.addGap(path, encrypted)
	case extension == "":
		v.addOtherFile(filepath.Base(path))
	default:
		v.addOtherFile("*" + extension)
	}
}

func (v *Inventory) addOtherFile(pattern string) {
	v.addGap(pattern, "not named *.yaml, *.yml or *.json; if such a file has manifests, name it with a -f of its own")
}

func (v *Inventory) addUnreadable(name string, err error) {
	v.addGap(name, "%v; make it readable", err)
}

func (v *Inventory) readFile(path string) {
	f, err := os.Open(path)
	if err != nil {
		v.addUnreadable(path, err)
		return
	}
	defer f.Close()
	v.Read(path, f)
}

// Read adds the documents of one file. A bad document does not end the file.
func (v *Inventory) Read(name string, r io.Reader) {
	text, err := io.ReadAll(io.LimitReader(r, maxInput+1))
	if err != nil {
		v.addUnreadable(name, err)
		return
	}
	if len(text) > maxInput {
		v.addGap(name, "larger than %d MiB; split it", maxInput>>20)
		return
	}
	switch {
	case len(bytes.TrimSpace(text)) == 0:
		v.addGap(name, empty)
	case bytes.Contains(text, []byte("#@ ")): // ytt's templates are valid YAML, with their code in comments
		v.addGap(name, template)
	}
	var document []byte
	var number int
	place := name
	for line := range bytes.Lines(text) {
		number++
		if rest, ok := bytes.CutPrefix(line, []byte("---")); ok && len(document) > 0 && !bytes.HasPrefix(rest, []byte("-")) {
			v.readDocument(place, document)
			document = nil
			place = fmt.Sprintf("%s:%d", name, number)
		}
		document = append(document, line...)
	}
	v.readDocument(place, document)
}

func (v *Inventory) readDocument(place string, text []byte) {
	for parsed, err := range documents.Parse(text) {
		obj := &api.Dynamic{}
		if err == nil {
			err = obj.UnmarshalJSON(parsed.JSON)
		}
		switch {
		case err != nil, parsed.GVK.Group == "kustomize.config.k8s.io":
			v.addGap(place, "%s", diagnose(place, text)) // without err, which may quote a Secret
		case obj.Content["sops"] != nil:
			v.addGap(place, encrypted)
		case obj.Kind != "Secret":
			v.Objects = append(v.Objects, obj)
		}
	}
}

// diagnose says why a document is no object, and the remedy.
func diagnose(place string, text []byte) string {
	has := func(part string) bool { return bytes.Contains(text, []byte(part)) }
	switch name := filepath.Base(place); {
	case has("ENC["), has("GITCRYPT"), has("$ANSIBLE_VAULT"):
		return encrypted
	case has("kustomize.config.k8s.io/"), strings.HasPrefix(name, "kustomization."):
		return "its namespace, patches, components and charts are not applied; pass the output of `wherry kustomize DIRECTORY`"
	case strings.HasPrefix(name, "Chart."), strings.Contains(name, "values"):
		return "part of a chart; pass the output of `helm template`"
	case hasUnquotedMetadata(text):
		return "a label or an annotation is a number or a boolean; put its value in quotes"
	case has("{{"), has("{%"), has("#@"):
		return template
	}
	return "not a valid object with apiVersion, kind and metadata.name; correct it, or pass the output of the tool that reads it"
}

// hasUnquotedMetadata reports whether a document is valid YAML, with a number or a boolean as a label or an annotation.
func hasUnquotedMetadata(text []byte) bool {
	var document struct {
		Metadata struct{ Labels, Annotations map[string]string }
	}
	data, err := safeyaml.ToJSON(text)
	if err != nil {
		return false
	}
	mismatch, ok := errors.AsType[*json.UnmarshalTypeError](json.Unmarshal(data, &document))
	return ok && (mismatch.Value == "number" || mismatch.Value == "bool")
}

package configfile

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"strings"

	"sigs.k8s.io/yaml"
)

// Set writes keys into a configuration file, which may be missing. The other keys and the comments stay.
// undo restores the former state.
func Set(file string, keys map[string]any) (undo func() error, err error) {
	if target, err := filepath.EvalSymlinks(file); err == nil {
		file = target
	}
	info, err := os.Stat(file)
	if errors.Is(err, fs.ErrNotExist) {
		_, noDir := os.Stat(filepath.Dir(file))
		undo = func() error {
			err := os.Remove(file)
			if noDir != nil {
				_ = os.Remove(filepath.Dir(file)) // fails if the directory has other files by now
			}
			return err
		}
		return undo, merge(file, []byte(header), keys, 0o644)
	} else if err != nil {
		return nil, err
	}
	old, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	return func() error { return write(file, old, info.Mode().Perm()) }, merge(file, old, keys, info.Mode().Perm())
}

// merge edits the text, because encoding the decoded file would lose its comments.
func merge(file string, old []byte, keys map[string]any, perm fs.FileMode) error {
	var text []byte
	replaced := false // the line belongs to one of the keys
	for line := range strings.Lines(string(old)) {
		comment := strings.HasPrefix(line, "#")
		if !comment && !strings.ContainsAny(line[:1], " -\r\n") {
			key, _, _ := strings.Cut(line, ":")
			_, replaced = keys[key]
		}
		if !replaced || comment || strings.TrimSpace(line) == "" {
			text = append(text, strings.TrimSuffix(line, "\n")+"\n"...)
		}
	}
	added, err := yaml.Marshal(keys)
	if err != nil {
		return fmt.Errorf("encode the configuration: %w", err)
	}
	text = append(text, added...)
	var before, set, after map[string]any
	err = errors.Join(yaml.Unmarshal(old, &before), yaml.Unmarshal(added, &set), yaml.UnmarshalStrict(text, &after))
	want := map[string]any{}
	maps.Copy(want, before)
	maps.Copy(want, set)
	if err != nil || !reflect.DeepEqual(after, want) {
		return fmt.Errorf("%s cannot be edited: begin a line with each key, as in `name: n1`", file)
	}
	return write(file, text, perm)
}

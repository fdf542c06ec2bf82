// Package configfile reads the YAML configuration file of a daemon, whose keys are also flags, and
// writes it on a new machine.
package configfile

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/spf13/pflag"
	"sigs.k8s.io/yaml"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// Load decodes a YAML file into config, a pointer to the struct that the flags set. Flags given on
// the command line take precedence over the file. The file may be missing unless it is required.
func Load(file string, required bool, config any, flags *pflag.FlagSet) error {
	text, err := os.ReadFile(file)
	if errors.Is(err, fs.ErrNotExist) && !required {
		return nil
	} else if err != nil {
		return fmt.Errorf("read the configuration: %w", err)
	}
	restore := given(flags)
	if err := yaml.UnmarshalStrict(text, config); err != nil {
		return fmt.Errorf("%s: %s; --help lists the keys", file, yamlTerms.Replace(err.Error()))
	}
	return restore()
}

// yamlTerms rewords the decoder's errors for a reader who has written YAML, not JSON.
var yamlTerms = strings.NewReplacer(
	"error unmarshaling JSON: while decoding JSON: json: ", "",
	"unknown field", "unknown key",
)

// given returns a function that restores the current values of the flags set on the command line.
func given(flags *pflag.FlagSet) (restore func() error) {
	var all []func() error
	flags.Visit(func(f *pflag.Flag) {
		if list, ok := f.Value.(pflag.SliceValue); ok {
			values := slices.Clone(list.GetSlice()) // decoding may reuse the memory
			all = append(all, func() error { return list.Replace(values) })
			return
		}
		value := f.Value.String()
		all = append(all, func() error { return f.Value.Set(value) })
	})
	return func() error {
		for _, set := range all {
			if err := set(); err != nil {
				return err
			}
		}
		return nil
	}
}

// Create writes a configuration file, unless it exists. The file contains only the keys whose
// values differ from the defaults, because these may change between versions.
func Create(file string, config, defaults any) error {
	if _, err := os.Stat(file); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	keys, err := toMap(config)
	if err != nil {
		return err
	}
	usual, err := toMap(defaults)
	if err != nil {
		return err
	}
	maps.DeleteFunc(keys, func(key string, value any) bool { return reflect.DeepEqual(value, usual[key]) })
	text, err := yaml.Marshal(keys)
	if err != nil {
		return fmt.Errorf("encode the configuration: %w", err)
	}
	return write(file, append([]byte(header), text...), 0o644)
}

const header = "# Each key is also a flag; --help describes them.\n"

func write(file string, text []byte, perm fs.FileMode) error {
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		return fmt.Errorf("create the configuration's directory: %w", err)
	}
	return atomicfile.Write(file, text, perm)
}

func toMap(config any) (map[string]any, error) {
	var keys map[string]any
	b, err := json.Marshal(config)
	if err == nil {
		err = json.Unmarshal(b, &keys)
	}
	if err != nil {
		return nil, fmt.Errorf("encode the configuration: %w", err)
	}
	return keys, nil
}

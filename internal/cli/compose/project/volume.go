package project

import (
	"errors"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/format"
	"github.com/compose-spec/compose-go/v2/types"
)

// AddVolume gives a service the mount of `run -v`, in place of another mount at its target. It returns that target.
func (p *Project) AddVolume(service, text string) (string, error) {
	v, err := format.ParseVolume(text)
	switch {
	case err != nil:
		return "", fmt.Errorf("%w; write SOURCE:TARGET[:ro]", err)
	case v.Source == "":
		return "", fmt.Errorf("the volume has no name; write NAME:%s", v.Target)
	case v.Type == types.VolumeTypeBind:
		if v.Source, err = p.addPath(v.Source); err != nil {
			return "", err
		}
	default:
		v.Source = p.addNamedVolume(v.Source)
	}
	v.Target = path.Clean(v.Target)
	s := p.Services[service]
	s.Volumes = append(slices.Clip(s.Volumes), v) // the translation takes the last mount at a target
	p.Services[service] = s
	return v.Target, nil
}

// addPath describes the source of a bind mount, and returns its absolute path. A relative path starts at the current directory.
func (p *Project) addPath(source string) (string, error) {
	if strings.HasPrefix(source, "~") {
		return "", errors.New("the shell has not replaced ~; write $HOME")
	}
	absolute, err := filepath.Abs(source)
	if _, known := p.Paths[absolute]; known || err != nil {
		return absolute, err
	}
	relative := !filepath.IsAbs(source)
	local := describe(absolute, relative)
	local.Relative = relative
	p.Paths[absolute] = local
	return absolute, nil
}

// addNamedVolume returns the key of the volume with a key or a name in Docker. It declares the volume if the file does not.
func (p *Project) addNamedVolume(name string) string {
	if _, declared := p.Volumes[name]; declared {
		return name
	}
	for _, key := range p.VolumeNames() {
		if p.Volumes[key].Name == name {
			return key
		}
	}
	if p.Volumes == nil {
		p.Volumes = types.Volumes{}
	}
	p.Volumes[name] = types.VolumeConfig{Name: name}
	return name
}

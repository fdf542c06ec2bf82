package docker

import (
	"path/filepath"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// Needs returns the local paths that the build of an image reads, and the build arguments that reach further: into
// the network, the user's keys, other images or other paths. An argument counts unless it is known to be harmless.
func Needs(p *types.Project, b *types.BuildConfig, image string) (paths, arguments []string) {
	context := func(argument, source string) {
		if filepath.IsAbs(source) && source == filepath.Clean(source) {
			paths = append(paths, source)
		} else {
			arguments = append(arguments, argument)
		}
	}
	all := buildArgs(p, b, image, "")
	last := len(all) - 1
	context(all[last], all[last])
	for _, argument := range all[1 : last-1] {
		switch name, value, _ := strings.Cut(argument, "="); name {
		case "--target", "--no-cache-filter", "--add-host", "--build-arg", "--label", "--shm-size", "--no-cache", "--pull":
		case "--file":
			if value != "-" {
				context(argument, value)
				context(argument, filepath.Dir(value)) // BuildKit gives the build this whole directory
			}
		case "--build-context":
			_, source, _ := strings.Cut(value, "=")
			if !strings.HasPrefix(source, "docker-image://") { // in any other argument, this would begin a relative path
				context(argument, source)
			}
		default:
			fromRegistry := name == "--cache-from" && !strings.Contains(value, "=")
			ordinaryNetwork := argument == "--network=none" || argument == "--network=default"
			if !fromRegistry && !ordinaryNetwork && argument != "--tag="+image {
				arguments = append(arguments, argument)
			}
		}
	}
	for _, ref := range b.Secrets { // the argument names the file, but not where a link leads
		if file := p.Secrets[ref.Source].File; file != "" {
			paths = append(paths, file)
		}
	}
	return paths, arguments
}

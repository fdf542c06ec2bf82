package libct

import (
	"cmp"
	"encoding/json"
	"os"
	"path/filepath"

	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/wherry-project/wherry/internal/runtime"
	"github.com/wherry-project/wherry/internal/runtime/shim"
)

// hookTimeout is the default limit of a hook, in seconds.
const hookTimeout = 60

// addHooks adds hooks to the spec, and makes dir the container's bundle: hooks find the root file system through its
// config.json, and libcontainer takes the working directory for the bundle.
func addHooks(spec *specs.Spec, hooks []runtime.Hook, dir string) error {
	if len(hooks) == 0 {
		return nil
	}
	h := &specs.Hooks{}
	stages := map[string]*[]specs.Hook{
		"prestart": &h.CreateRuntime, "createRuntime": &h.CreateRuntime, "createContainer": &h.CreateContainer,
		"startContainer": &h.StartContainer, "poststart": &h.Poststart,
	}
	for _, hook := range hooks {
		list := stages[hook.Stage]
		if list == nil {
			return shim.Errorf(shim.KindInvalid, "hook %s: the stage %q is not supported", hook.Path, hook.Stage)
		}
		timeout := cmp.Or(hook.TimeoutSeconds, hookTimeout)
		*list = append(*list, specs.Hook{Path: hook.Path, Args: hook.Args, Env: hook.Env, Timeout: &timeout})
	}
	spec.Hooks = h
	config, err := json.Marshal(spec)
	if err != nil {
		return err
	}
	if err := os.WriteFile(filepath.Join(dir, "config.json"), config, 0o600); err != nil {
		return err
	}
	return os.Chdir(dir)
}

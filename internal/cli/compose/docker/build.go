package docker

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
)

// Build builds the image of a service for a platform, such as linux/arm64, and names it image. The engine's output
// goes to log.
func (e Engine) Build(ctx context.Context, p *types.Project, s types.ServiceConfig, image, platform string, log io.Writer) error {
	if e.Program == "" {
		return ErrMissing
	}
	cmd := exec.CommandContext(ctx, e.Program, buildArgs(p, s.Build, image, platform)...)
	// buildx would run git in the context, and a Git directory there can make git run any program.
	cmd.Env = append(os.Environ(), "BUILDX_GIT_INFO=false", "BUILDX_GIT_LABELS=false")
	for i, ref := range s.Build.Secrets { // only these: .env must not configure the engine
		if variable := p.Secrets[ref.Source].Environment; variable != "" {
			cmd.Env = append(cmd.Env, secretVariable(i)+"="+p.Environment[variable])
		}
	}
	cmd.Stdin = strings.NewReader(s.Build.DockerfileInline)
	cmd.Stdout = log
	cmd.Stderr = log
	if err := cmd.Run(); err != nil {
		return fmt.Errorf("%s build: %w", filepath.Base(e.Program), cmp.Or(ctx.Err(), err))
	}
	return nil
}

func secretVariable(index int) string { return "COMPOSE_BUILD_SECRET_" + strconv.Itoa(index) }

// buildArgs joins each flag to its value, so that no value of the file can become a flag.
func buildArgs(p *types.Project, b *types.BuildConfig, image, platform string) []string {
	args := []string{"build"}
	flag := func(name string, values ...string) {
		for _, value := range values {
			if value != "" {
				args = append(args, "--"+name+"="+value)
			}
		}
	}
	flag("tag", image)
	flag("tag", b.Tags...)
	flag("platform", platform)
	flag("file", dockerfile(b))
	flag("target", b.Target)
	flag("network", b.Network)
	flag("cache-from", b.CacheFrom...)
	flag("cache-to", b.CacheTo...)
	flag("no-cache-filter", b.NoCacheFilter...)
	flag("add-host", slices.Sorted(slices.Values(b.ExtraHosts.AsList(":")))...)
	flag("build-arg", pairs(b.Args.ToMapping())...)
	flag("label", pairs(b.Labels)...)
	flag("build-context", pairs(b.AdditionalContexts)...)
	flag("allow", b.Entitlements...)
	for _, key := range b.SSH {
		flag("ssh", key.ID) // package project has appended the path
	}
	for i, ref := range b.Secrets {
		source := "env=" + secretVariable(i)
		if file := p.Secrets[ref.Source].File; file != "" {
			source = "src=" + file
		}
		flag("secret", "id="+cmp.Or(ref.Target, ref.Source)+","+source)
	}
	if b.ShmSize > 0 {
		flag("shm-size", strconv.FormatInt(int64(b.ShmSize), 10))
	}
	if b.NoCache {
		args = append(args, "--no-cache")
	}
	if b.Pull {
		args = append(args, "--pull")
	}
	return append(args, "--", cmp.Or(b.Context, "."))
}

// dockerfile returns the value of --file. The engine resolves it from the working directory, unless the context is
// remote.
func dockerfile(b *types.BuildConfig) string {
	switch {
	case b.DockerfileInline != "":
		return "-"
	case b.Dockerfile == "" || filepath.IsAbs(b.Dockerfile) || !filepath.IsAbs(b.Context):
		return b.Dockerfile
	default:
		return filepath.Join(b.Context, b.Dockerfile)
	}
}

func pairs(values map[string]string) []string {
	var out []string
	for _, key := range slices.Sorted(maps.Keys(values)) {
		out = append(out, key+"="+values[key])
	}
	return out
}

// Save passes the archive of an image to read.
func (e Engine) Save(ctx context.Context, image string, read func(io.Reader) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var messages strings.Builder
	from, to := io.Pipe()
	cmd := exec.CommandContext(ctx, e.Program, "save", "--", image)
	cmd.Stdout = to
	cmd.Stderr = &messages
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		err := cmd.Run()
		if err != nil {
			err = fmt.Errorf("%s save: %w: %.1000s", filepath.Base(e.Program), err, strings.TrimSpace(messages.String()))
		}
		to.CloseWithError(err)
	}()
	err := read(from)
	from.Close()
	cancel()
	<-ended
	return err
}

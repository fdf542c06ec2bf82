package translate

import (
	"cmp"
	"fmt"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/compose-spec/compose-go/v2/types"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/wherry-project/wherry/internal/api/projects"
	"github.com/wherry-project/wherry/internal/base/filter"
	"github.com/wherry-project/wherry/internal/cli/compose/names"
	"github.com/wherry-project/wherry/internal/cli/compose/project"
)

// addSecret gives the workload a Secret, and returns its name. Other data get another name, so a change replaces the pod.
func (p *pod) addSecret(purpose string, data map[string]string) string {
	secret := &corev1.Secret{TypeMeta: core("Secret"), StringData: map[string]string{}, Data: map[string][]byte{}}
	parts := []string{p.name}
	for _, key := range sortedKeys(data) {
		parts = append(parts, key, data[key])
		if utf8.ValidString(data[key]) && !strings.Contains(data[key], "\x00") {
			secret.StringData[key] = data[key]
		} else {
			secret.Data[key] = []byte(data[key])
		}
	}
	stem := p.name + "-" + purpose
	content := names.Hashed(stem, parts...)
	secret.ObjectMeta = p.objectMeta(content)
	if p.opts.Salt != "" {
		secret.Name = cmp.Or(p.opts.SecretNames[content], names.Hashed(stem, content, p.opts.Salt))
		secret.Labels[projects.ContentLabel] = content
	}
	if !slices.ContainsFunc(p.support, func(o Object) bool { return o.GetName() == secret.Name }) {
		p.support = append(p.support, secret)
	}
	return secret.Name
}

func isSecretKey(name string) bool { return len(validation.IsConfigMapKey(name)) == 0 }

// secretKeys returns a key for each name: the names themselves, unless a Secret cannot have one of them.
func secretKeys(list []string) []string {
	if !slices.ContainsFunc(list, func(name string) bool { return !isSecretKey(name) }) {
		return list
	}
	var keys []string
	for i, name := range list {
		keys = append(keys, strconv.Itoa(i+1)+"-"+names.Label(name))
	}
	return keys
}

func (c *container) addEnvironment() {
	for _, file := range c.pod.project.EnvFiles[c.service] {
		if c.prefix == "" && c.pod.project.Paths[file].Kind != project.Missing { // the list includes the hooks' files
			c.checkRead("env_file", file)
		}
	}
	variables := filter.Slice(sortedKeys(c.config.Environment), func(name string) bool { return c.config.Environment[name] != nil })
	if len(variables) == 0 {
		return
	}
	keys := secretKeys(variables)
	data := map[string]string{}
	for i, name := range variables {
		if len(validation.IsRelaxedEnvVarName(name)) > 0 {
			c.refuse("environment", fmt.Sprintf("%q is no name of a variable", name), "use printable ASCII characters")
		}
		data[keys[i]] = *c.config.Environment[name]
	}
	secret := corev1.LocalObjectReference{Name: c.pod.addSecret("env", data)}
	if slices.Equal(keys, variables) {
		c.out.EnvFrom = []corev1.EnvFromSource{{SecretRef: &corev1.SecretEnvSource{LocalObjectReference: secret}}}
		return
	}
	for i, name := range variables {
		source := &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{LocalObjectReference: secret, Key: keys[i]}}
		c.out.Env = append(c.out.Env, corev1.EnvVar{Name: name, ValueFrom: source})
	}
}

// mountFiles mounts a read-only copy of a file or directory. A nil mode lets all users read it.
func (c *container) mountFiles(purpose string, source project.Path, target string, mode *int32) {
	var paths []string
	for _, f := range source.Files {
		paths = append(paths, f.Name)
	}
	single := source.Kind == project.RegularFile
	if single && !isSecretKey(paths[0]) {
		paths[0] = "file"
	}
	keys := secretKeys(paths)
	data := map[string]string{}
	volume := &corev1.SecretVolumeSource{DefaultMode: mode}
	plain := slices.Equal(keys, paths)
	for i, f := range source.Files {
		data[keys[i]] = string(f.Data)
		item := corev1.KeyToPath{Key: keys[i], Path: paths[i]}
		if f.Executable && mode == nil {
			item.Mode = new(int32(0o755))
			plain = false
		}
		volume.Items = append(volume.Items, item)
	}
	if plain {
		volume.Items = nil
	}
	volume.SecretName = c.pod.addSecret(purpose, data)
	mount := corev1.VolumeMount{MountPath: target, ReadOnly: true}
	if single {
		mount.SubPath = paths[0]
	}
	c.mountVolume(purpose, corev1.VolumeSource{Secret: volume}, mount)
}

func (c *container) mountSecrets() {
	p := c.pod.project
	for _, ref := range c.config.Secrets {
		source, ok := p.Secrets[ref.Source]
		c.pod.used.Secrets[ref.Source] = source
		c.mountSecret("secrets", "/run/secrets", types.FileReferenceConfig(ref), types.FileObjectConfig(source), ok)
	}
	for _, ref := range c.config.Configs {
		source, ok := p.Configs[ref.Source]
		c.pod.used.Configs[ref.Source] = source
		c.mountSecret("configs", "/", types.FileReferenceConfig(ref), types.FileObjectConfig(source), ok)
	}
}

// mountSecret mounts a secret or config. A relative target is below dir.
func (c *container) mountSecret(key, dir string, ref types.FileReferenceConfig, source types.FileObjectConfig, defined bool) {
	target := path.Clean(cmp.Or(ref.Target, ref.Source))
	if !path.IsAbs(target) {
		target = path.Join(dir, target)
	}
	var mode *int32
	if source.File == "" {
		mode = new(int32(0o444)) // Docker's default
	}
	namesOwner := ref.UID != "" || ref.GID != "" // the file belongs to root, so the mode could lock that owner out
	if ref.Mode != nil && source.File == "" && !namesOwner {
		mode = new(int32(*ref.Mode & 0o777))
	} else if ref.Mode != nil {
		c.warn(key+".mode", "ignored, because the file belongs to root; all users of the container can read it", "")
	}
	inline := project.File{Name: ref.Source, Data: []byte(source.Content)}
	contents := project.Path{Kind: project.RegularFile, Small: true, Files: []project.File{inline}}
	missing := ""
	if source.File != "" {
		contents = c.pod.project.Paths[filepath.Clean(source.File)]
		c.checkRead(key, filepath.Clean(source.File))
		if contents.Kind == project.Missing {
			missing = "the file " + source.File + " does not exist"
		}
	} else if _, set := c.pod.project.Environment[source.Environment]; source.Environment != "" && !set && source.Content == "" {
		missing = "the variable " + source.Environment + " is not set"
	}
	switch {
	case !defined:
		c.refuse(key, ref.Source+" is not defined", "add it to the file's `"+key+"`")
	case bool(source.External):
		c.mountExistingSecret(key, source.Name, target, mode)
	case missing != "" && c.pod.opts.Draft:
		c.warn(key, missing, "")
		c.mountExistingSecret(key, ref.Source, target, mode)
	case missing != "":
		c.refuse(key, missing, "create it")
	case !contents.Small:
		c.refuse(key, source.File+" cannot be read, or is larger than 1 MiB", "make it readable, or mount it with `volumes`")
	default:
		c.mountFiles(ref.Source, contents, target, mode)
	}
}

// mountExistingSecret mounts a Secret that the user creates.
func (c *container) mountExistingSecret(key, name, target string, mode *int32) {
	secret := names.Label(name)
	if !isSecretKey(name) {
		name = secret
	}
	c.warn(key, "the service waits until the Secret "+secret+" exists",
		fmt.Sprintf("create it with `wherry -n %s create secret generic %s --from-file=%s=FILE`", c.pod.opts.Namespace, secret, name))
	// Naming the item makes the pod wait for the key too.
	volume := &corev1.SecretVolumeSource{SecretName: secret, DefaultMode: mode, Items: []corev1.KeyToPath{{Key: name, Path: name}}}
	c.mountVolume(secret, corev1.VolumeSource{Secret: volume}, corev1.VolumeMount{MountPath: target, SubPath: name, ReadOnly: true})
}

package podworker

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/wherry-project/wherry/internal/base/execsize"
	"github.com/wherry-project/wherry/internal/base/messages"
)

// maxArguments limits the total size in bytes of a container's environment and arguments. With
// the default limits the kernel refuses to start a program that gets more.
const maxArguments = 2 << 20

// maxVariables limits a container's variables, each of which takes about 200 bytes in noded, however short it is.
const maxVariables = 20_000

// environment holds variables in the order in which they were first set.
type environment struct {
	names  []string
	values map[string]string
	// named holds the variables that $(NAME) can refer to: all but the image's own.
	named map[string]string
	size  int // total bytes of variables and arguments so far, at most maxArguments
	read  int // total bytes read from files so far, at most maxEnvRead
}

func newEnvironment() *environment {
	return &environment{values: map[string]string{}, named: map[string]string{}}
}

// grow adds a variable or an argument to the total size. what names it in the error. The text counts as JSON, in which podshim and
// podrun read it for every exec: a control character takes six bytes there.
func (e *environment) grow(what, text string) error {
	e.size += execsize.Of(text)
	if e.size > maxArguments {
		return tooLong(what)
	}
	return nil
}

func tooLong(what string) error {
	return fmt.Errorf("%s makes the container's environment and arguments longer than %d bytes as JSON",
		what, maxArguments)
}

// base sets a variable that the program gets but $(NAME) cannot refer to.
func (e *environment) base(name, value string) error {
	if _, ok := e.values[name]; !ok {
		e.names = append(e.names, name)
	}
	if len(e.names) > maxVariables {
		return fmt.Errorf("with env %q, the container has more than %d variables; remove some, or set enableServiceLinks: false",
			name, maxVariables)
	}
	e.values[name] = value
	return e.grow(fmt.Sprintf("env %q", name), name+value)
}

// set sets a variable that $(NAME) can refer to.
func (e *environment) set(name, value string) error {
	e.named[name] = value
	return e.base(name, value)
}

func (e *environment) list() []string {
	out := make([]string, 0, len(e.names))
	for _, n := range e.names {
		out = append(out, n+"="+e.values[n])
	}
	return out
}

// expand replaces $(NAME) by its value and $$ by $; references to unknown variables stay as they
// are. If the result is too long, the error refers to the text as what.
func (e *environment) expand(what, s string) (string, error) {
	var b strings.Builder
	last := strings.LastIndexByte(s, ')')
	for i := 0; i < len(s); i++ {
		if s[i] != '$' || i+1 == len(s) {
			b.WriteByte(s[i])
			continue
		}
		switch s[i+1] {
		case '$':
			b.WriteByte('$')
			i++
		case '(':
			if last < i {
				b.WriteString("$(") // never closed: no reference
				i++
				continue
			}
			end := strings.IndexByte(s[i:], ')')
			v, ok := e.named[s[i+2:i+end]]
			if !ok {
				v = s[i : i+end+1]
			}
			if e.size+b.Len()+len(v) > maxArguments {
				return "", tooLong(what)
			}
			b.WriteString(v)
			i += end
		default:
			b.WriteByte('$')
		}
	}
	return b.String(), nil
}

// expandAll expands the strings of a field and counts them as arguments.
func (e *environment) expandAll(field string, texts []string) ([]string, error) {
	out := make([]string, 0, len(texts))
	for i, text := range texts {
		what := fmt.Sprintf("%s[%d]", field, i)
		arg, err := e.expand(what, text)
		if err == nil {
			err = e.grow(what, arg)
		}
		if err != nil {
			return nil, err
		}
		out = append(out, arg)
	}
	return out, nil
}

// envSources has the sources of the variables in one version of a pod.
type envSources struct {
	pod         *corev1.Pod
	hostname    string
	cluster     Cluster
	downward    downwardAPI
	volumePaths map[string]string
}

// environment returns the container's variables from the host name, the image, the services, envFrom and
// env, in this order; later ones override earlier ones.
func (s envSources) environment(spec *corev1.Container, image []string) (*environment, error) {
	e := newEnvironment()
	if err := e.base("HOSTNAME", s.hostname); err != nil {
		return nil, err
	}
	for _, kv := range image {
		if name, value, ok := strings.Cut(kv, "="); ok && name != "" {
			if err := e.base(name, value); err != nil {
				return nil, err
			}
		}
	}
	for v := range s.cluster.ServiceEnv(s.pod) {
		if err := e.set(v.Name, v.Value); err != nil {
			return nil, err
		}
	}
	for _, from := range spec.EnvFrom {
		values, err := s.envFrom(from)
		if err != nil {
			return nil, err
		}
		for _, name := range sortedKeys(values) {
			if err := e.set(from.Prefix+name, values[name]); err != nil {
				return nil, err
			}
		}
	}
	for _, v := range spec.Env {
		value, ok, err := s.variable(spec, v, e)
		if err == nil && ok {
			err = e.set(v.Name, value)
		}
		if err != nil {
			return nil, err
		}
	}
	if _, ok := e.values["PATH"]; !ok {
		return e, e.base("PATH", "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin")
	}
	return e, nil
}

func sortedKeys[V any](m map[string]V) []string { return slices.Sorted(maps.Keys(m)) }

func (s envSources) envFrom(from corev1.EnvFromSource) (map[string]string, error) {
	out := map[string]string{}
	switch {
	case from.ConfigMapRef != nil:
		cm, ok := s.cluster.ConfigMap(s.pod.Namespace, from.ConfigMapRef.Name)
		if !ok && !ptr.Deref(from.ConfigMapRef.Optional, false) {
			return nil, messages.MissingConfig(messages.ConfigMap, from.ConfigMapRef.Name)
		}
		if ok {
			out = cm.Data
		}
	case from.SecretRef != nil:
		secret, ok := s.cluster.Secret(s.pod.Namespace, from.SecretRef.Name)
		if !ok && !ptr.Deref(from.SecretRef.Optional, false) {
			return nil, messages.MissingConfig(messages.Secret, from.SecretRef.Name)
		}
		if ok {
			for k, v := range secret.Data {
				out[k] = string(v)
			}
		}
	}
	return out, nil
}

// variable returns the value of one entry of env; ok is false if an optional source is missing.
func (s envSources) variable(
	spec *corev1.Container, v corev1.EnvVar, known *environment,
) (string, bool, error) {
	from := v.ValueFrom
	switch {
	case from == nil:
		value, err := known.expand(fmt.Sprintf("env %q", v.Name), v.Value)
		return value, true, err
	case from.FieldRef != nil:
		value, err := s.downward.field(from.FieldRef.FieldPath)
		return value, true, err
	case from.ResourceFieldRef != nil:
		value, err := s.downward.resource(spec, from.ResourceFieldRef)
		return value, true, err
	case from.FileKeyRef != nil:
		return s.fileVariable(from.FileKeyRef, known)
	case from.ConfigMapKeyRef != nil:
		r := from.ConfigMapKeyRef
		cm, ok := s.cluster.ConfigMap(s.pod.Namespace, r.Name)
		if !ok {
			return "", false, unless(r.Optional, messages.MissingConfig(messages.ConfigMap, r.Name))
		}
		value, ok := cm.Data[r.Key]
		if !ok {
			return "", false, unless(r.Optional,
				fmt.Errorf("couldn't find key %s in ConfigMap %s/%s", r.Key, s.pod.Namespace, r.Name))
		}
		return value, true, nil
	case from.SecretKeyRef != nil:
		r := from.SecretKeyRef
		secret, ok := s.cluster.Secret(s.pod.Namespace, r.Name)
		if !ok {
			return "", false, unless(r.Optional, messages.MissingConfig(messages.Secret, r.Name))
		}
		value, ok := secret.Data[r.Key]
		if !ok {
			return "", false, unless(r.Optional,
				fmt.Errorf("couldn't find key %s in Secret %s/%s", r.Key, s.pod.Namespace, r.Name))
		}
		return string(value), true, nil
	}
	return "", false, fmt.Errorf("env %q: unsupported valueFrom source", v.Name)
}

func unless(optional *bool, err error) error {
	if ptr.Deref(optional, false) {
		return nil
	}
	return err
}

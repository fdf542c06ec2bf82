package project

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
)

// watchOpens returns a function that lists which of the files have been opened since, by the kernel's account.
func watchOpens(t *testing.T, files []string) func() []string {
	fd, err := syscall.InotifyInit1(syscall.IN_NONBLOCK | syscall.IN_CLOEXEC)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = syscall.Close(fd) })
	byWatch := map[uint32]string{}
	for _, file := range files {
		watch, err := syscall.InotifyAddWatch(fd, file, syscall.IN_OPEN|syscall.IN_ONESHOT)
		if err != nil {
			t.Fatal(err)
		}
		byWatch[uint32(watch)] = file
	}
	return func() (opened []string) {
		events := make([]byte, 2*len(files)*syscall.SizeofInotifyEvent) // each watch also reports its end
		n, err := syscall.Read(fd, events)
		if err != nil {
			t.Fatalf("no file was opened: %v", err)
		}
		for event := range slices.Chunk(events[:n], syscall.SizeofInotifyEvent) {
			opened = append(opened, byWatch[binary.NativeEndian.Uint32(event)])
		}
		return slices.Compact(opened)
	}
}

// maze writes a project whose files refer to each other in all the ways that the loader knows. Its directories are siblings with
// the same names of files, so a name that is resolved from the wrong directory gives another file.
type maze struct {
	root    string
	choices []byte
}

func (m *maze) pick(options ...string) string {
	if len(m.choices) == 0 {
		return options[0]
	}
	choice := int(m.choices[0])
	m.choices = m.choices[1:]
	return options[choice%len(options)]
}

func (m *maze) path(name string) string {
	return fmt.Sprintf("%q", m.pick(".", "../b", "../c", "../app", "${DIR}", m.root+"/c", "none/../../b", "1")+"/"+name)
}

func (m *maze) composeFile(level int) string {
	service := fmt.Sprintf("services: {s%d: {image: a%s}}\n", level, m.pick("",
		", extends: {service: base, file: "+m.path("base.yaml")+"}", ", env_file: "+m.path("env"), ", label_file: "+m.path("labels")))
	if level == 3 {
		return service
	}
	next := fmt.Sprint(level+1, ".yaml")
	entry := m.pick("path: ", "PATH: ") + m.pick(m.path(next), "["+m.path("empty.yaml")+", "+m.path(next)+"]") +
		m.pick("", ", env_file: "+m.path("vars"), ", Env_File: [/dev/null, "+m.path("vars")+"]", ", <<: {env_file: "+m.path("vars")+"}") +
		m.pick("", ", project_directory: ''", ", project_directory: "+m.path(""), ", project_directory: 1")
	include := m.pick("[{"+entry+"}]", "[{"+entry+", 1: !reset null}]", "!override [{"+entry+"}]", "["+m.path(next)+", {"+entry+"}]")
	return service + m.pick("", "---\n") + "include: " + include + "\n"
}

func (m *maze) write(t *testing.T) (files []string) {
	dirs := []string{"app", "b", "c"}
	for i, dir := range dirs {
		other := "../" + dirs[(i+1)%len(dirs)]
		texts := map[string]string{
			".env": "DIR=" + other, "vars": "A=b", "env": "A=b", "labels": "a=b", "empty.yaml": "",
			"compose.yaml": m.composeFile(0), "1.yaml": m.composeFile(1), "2.yaml": m.composeFile(2), "3.yaml": m.composeFile(3),
			"base.yaml": "services: {base: {extends: {service: end, file: " + m.path("end.yaml") + "}}}",
			"end.yaml":  "services: {end: {env_file: " + m.path("env") + "}}",
		}
		dir = filepath.Join(m.root, dir)
		err := errors.Join(os.Mkdir(dir, 0o755), os.Symlink(other, filepath.Join(dir, "1")))
		for _, sibling := range dirs { // so that ../b exists below the link too
			err = errors.Join(err, os.Symlink("../"+sibling, filepath.Join(dir, sibling)))
		}
		for name, text := range texts {
			files = append(files, filepath.Join(dir, name))
			err = errors.Join(err, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644))
		}
		if err != nil {
			t.Fatal(err)
		}
	}
	return files
}

func FuzzOpenedFilesAreListed(f *testing.F) {
	for seed := range byte(40) {
		choices := make([]byte, 256)
		_, _ = rand.NewChaCha8([32]byte{seed}).Read(choices) // it cannot fail
		f.Add(choices)
	}
	f.Fuzz(func(t *testing.T, choices []byte) {
		m := &maze{root: describe(t.TempDir(), false).Resolved, choices: choices}
		opened := watchOpens(t, m.write(t))
		p := load(t, Options{Directory: filepath.Join(m.root, "app")})
		listed := slices.Clone(p.Inputs)
		for _, files := range p.EnvFiles {
			listed = append(listed, files...)
		}
		for _, file := range opened() {
			if !slices.ContainsFunc(listed, func(name string) bool { return describe(name, false).Resolved == file }) {
				t.Errorf("%s was opened, but is not among:\n%s", file, strings.Join(listed, "\n"))
			}
		}
	})
}

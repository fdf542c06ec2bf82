package deploy

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/wherry-project/wherry/internal/cli/compose/project"
)

func TestConsentIsAboutWhatWasRead(t *testing.T) {
	t.Parallel()
	const compose = "services: {b: {image: app}}"
	for _, c := range []struct{ name, link, text, keys, rest string }{
		{name: "a secret", link: "k", text: "secret", keys: ", secrets: [k]", rest: "secrets: {k: {file: k}}"},
		{name: "env_file", link: "k", text: "A=b", keys: ", env_file: k"},
		{name: "label_file", link: "k", text: "A=b", keys: ", label_file: k"},
		{name: ".env", link: ".env", text: "A=b"},
		{name: "include", link: "k", text: compose, rest: "include: [k]"},
		{name: "extends", link: "k", text: compose, keys: ", extends: {file: k, service: b}"},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			w.decline()
			foreign := filepath.Join(t.TempDir(), "foreign")
			w.write(foreign, c.text)
			w.link(c.link, foreign)
			file := w.load("services: {a: {image: app" + c.keys + "}}\n" + c.rest)
			w.must(os.Remove(filepath.Join(w.dir, c.link)))
			w.write(c.link, "")
			_, err := w.project().Up(t.Context(), file, UpOptions{})
			w.refused(err, "the answer was not yes")
			w.printed(`which leads to "` + foreign)
		})
	}
}

// onRead creates an empty pipe, and calls do while the loader waits for its contents. wait checks the result.
func (w *fixture) onRead(name string, do func() error) (wait func()) {
	path := filepath.Join(w.dir, name)
	w.must(syscall.Mkfifo(path, 0o600))
	done := make(chan error, 1)
	go func() {
		pipe, err := os.OpenFile(path, os.O_WRONLY, 0)
		if err == nil {
			err = errors.Join(do(), pipe.Close())
		}
		done <- err
	}()
	return func() { w.must(<-done) }
}

func TestLinkDuringTheLoadNeedsConsent(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"data/sub/env", "data/sub"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			w.decline()
			other := t.TempDir()
			w.write(filepath.Join(other, "data/sub/env"), "A=secret")
			w.write("data/sub/env", "A=b")
			path := filepath.Join(w.dir, name)
			swapped := w.onRead("first", func() error {
				return errors.Join(os.Rename(path, path+".old"), os.Symlink(filepath.Join(other, name), path))
			})
			restored := w.onRead("last", func() error { return errors.Join(os.Remove(path), os.Rename(path+".old", path)) })
			err := w.tryUp("services: {a: {image: app, env_file: [first, data/sub/env, last]}}", UpOptions{})
			swapped()
			restored()
			w.refused(err, "the answer was not yes")
			w.printed("changed while it was read")
		})
	}
}

func TestBusyDirectoryNeedsNoConsent(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	w.decline()
	w.write(".env", "A=b")
	w.write("data/k", "key")
	written := w.onRead("pipe", func() error { return os.Mkdir(filepath.Join(w.dir, "new"), 0o755) })
	w.write("new.env", "B=c")
	w.up(`services: {a: {image: app, volumes: ['.:/app'], secrets: [k], env_file: [new.env, pipe, {path: absent, required: false}]}}
secrets: {k: {file: data/k}}`, UpOptions{})
	written()
}

func TestImportFollowsNoNewLink(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"data/sub", "data"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newFixture(t)
			w.decline()
			other := t.TempDir()
			w.write(filepath.Join(other, "data/sub/key"), "secret")
			o := UpOptions{Copy: []string{w.write("data/sub/key", "own")}}
			pl, err := w.project().newPlan(t.Context(), w.load(database("./data/sub:/d")), o)
			w.must(err)
			w.must(pl.complete(t.Context()))
			w.must(os.RemoveAll(filepath.Join(w.dir, name)))
			w.link(name, filepath.Join(other, name))
			if err := pl.rollout.carryOut(t.Context()); err == nil || !strings.Contains(err.Error(), "without symbolic links") {
				t.Errorf("got %v, want an error about the link", err)
			}
			w.has(claimsResource)
		})
	}
}

// A service that mounts the parent makes the Compose file a FIFO, and so learns when the loader has opened it.
func TestHomeCannotMoveDuringTheLoad(t *testing.T) {
	t.Parallel()
	w := newFixture(t)
	home := filepath.Join(w.dir, "tools")
	file := filepath.Join(home, "compose.yaml")
	w.must(errors.Join(os.Mkdir(home, 0o755), syscall.Mkfifo(file, 0o644)))
	moved := make(chan error, 1)
	go func() {
		f, err := os.OpenFile(file, os.O_WRONLY, 0)
		if err == nil {
			err = errors.Join(os.Rename(home, home+".old"), os.Symlink("/etc", home))
			_, _ = f.WriteString(mounting("a", "'/etc:/e'")) // without it, Load fails with another error
			f.Close()
		}
		moved <- err
	}()
	_, err := project.Load(t.Context(), project.Options{Name: w.Name, Files: []string{file}})
	w.refused(err, "was replaced while its files were read")
	w.must(<-moved)
}

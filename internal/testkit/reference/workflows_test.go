package reference

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestWorkflows checks what CONTRIBUTING.md says about the workflows.
func TestWorkflows(t *testing.T) {
	root := os.DirFS(Root(t))
	read := func(file string) string {
		text, err := fs.ReadFile(root, file)
		if err != nil {
			t.Fatal(err)
		}
		return string(text)
	}
	files, err := fs.Glob(root, ".github/workflows/*")
	if err != nil || len(files) == 0 {
		t.Fatalf("found the workflows %v: %v", files, err)
	}
	targets := submatches(`(?m)^([a-z0-9-]+):.*## `, read("Makefile"))
	pinned := regexp.MustCompile(`^(\./\S+|\S+@[0-9a-f]{40} # v\S+)$`)
	callsMake := regexp.MustCompile(`^(sudo env( \S+=\S+)+ )?make [^;&|]+$`)
	for _, file := range files {
		text := read(file)
		for _, action := range submatches(`\buses: (.*)`, text) {
			if !pinned.MatchString(action) {
				t.Errorf("%s: %s: pin the action to a commit, with its version as a comment", file, action)
			}
		}
		for _, command := range submatches(`\brun: (.*)`, text) {
			if !callsMake.MatchString(command) {
				t.Errorf("%s: %s: put the command into the Makefile", file, command)
			}
		}
		inMatrix := submatches(`([a-z0-9-]+)`, strings.Join(submatches(`\btarget: (\[.*\]|[a-z0-9-]+)`, text), " "))
		for _, target := range slices.Concat(inMatrix, submatches(`\brun: .*?\bmake ([a-z0-9-]+)`, text)) {
			if !slices.Contains(targets, target) {
				t.Errorf("%s: the Makefile has no target %s", file, target)
			}
		}
		if !strings.Contains(text, "\npermissions:\n  contents: read\n\n") {
			t.Errorf("%s: the workflow's token may only read the contents; give further rights to single jobs", file)
		}
		privileged := regexp.MustCompile(`\bsecrets\b|: write\b|pull_request_target`).FindString(text)
		if privileged != "" && (file != ".github/workflows/release.yml" || strings.Contains(text, "pull_request")) {
			t.Errorf("%s has %q: only the release, which no pull request starts, may have secrets or write", file, privileged)
		}
	}
}

func TestDependabotListsEveryModule(t *testing.T) {
	root := os.DirFS(Root(t))
	config, err := fs.ReadFile(root, ".github/dependabot.yml")
	if err != nil {
		t.Fatal(err)
	}
	listed := submatches(`(/[\w/]*)`, strings.Join(submatches(`\bdirectories: (.*)`, string(config)), " "))
	var modules []string
	for _, pattern := range []string{"go.mod", "[a-z]*/go.mod", "[a-z]*/*/go.mod"} {
		files, err := fs.Glob(root, pattern)
		if err != nil {
			t.Fatal(err)
		}
		for _, file := range files {
			modules = append(modules, path.Dir("/"+file))
		}
	}
	slices.Sort(listed)
	slices.Sort(modules)
	if !slices.Equal(listed, modules) {
		t.Errorf(".github/dependabot.yml lists the directories %v, but the modules are in %v", listed, modules)
	}
}

// submatches returns the first group of every match of the pattern.
func submatches(pattern, text string) (groups []string) {
	for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		groups = append(groups, m[1])
	}
	return groups
}

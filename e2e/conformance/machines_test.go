package main

import (
	"fmt"
	"path/filepath"
	"regexp"
	"slices"
	"testing"

	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

// started returns the tests that ginkgo starts with the patterns of a run.
func started(s *suite, names []string) []string {
	focus := regexp.MustCompile(s.focusOrAll())
	skip := regexp.MustCompile(s.skip)
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		text := "Kubernetes e2e suite " + name
		return !focus.MatchString(text) || skip.MatchString(text)
	})
}

// Each test runs either in the area of its group or in an area of the virtual machines.
func TestMachineAreas(t *testing.T) {
	names := []string{"[sig-storage] EmptyDir works", "[sig-storage] In-tree Volumes [Driver: nfs3] (default fs) works"}
	s := suite{skip: fullSkip, oneIn: 1}
	for i, area := range []string{"sig-storage", "vm-nfs"} {
		own := names[i : i+1]
		if got := areaOf(own[0]); got != area {
			t.Errorf("%s is in the area %s, want %s", own[0], got, area)
		}
		if got := started(s.only(area, own), names); !slices.Equal(got, own) {
			t.Errorf("the area %s starts %q, want %q", area, got, own)
		}
	}
}

func TestSample(t *testing.T) {
	var names []string
	for n := range 10 {
		names = append(names, fmt.Sprintf("[sig-storage] PersistentVolumes NFS (%d) works", n))
	}
	run := suite{skip: fullSkip, oneIn: 3}.only("vm-nfs", names)
	chosen := started(run, names)
	if len(chosen) != 4 || slices.Equal(chosen, names[:4]) {
		t.Errorf("the sample is %q, want 4 tests that are not the first", chosen)
	}
	ran := map[string]testcase{}
	for _, name := range chosen {
		ran[name] = testcase{Status: "passed"}
	}
	r := report{tests: evaluate(names, ran, run.excluded)}
	if want := []string{"*not run here:* outside the sample of one test in 3 (6)"}; !slices.Equal(r.reasons(), want) || r.verdict() != nil {
		t.Errorf("the report has %q and the verdict %v, want %q", r.reasons(), r.verdict(), want)
	}
}

func TestReadImages(t *testing.T) {
	image, err := testimage.Build(testimage.Spec{Layers: []testimage.Layer{{{Name: "file"}}}})
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	const driver, server = "example.com/storage/driver:v1", "example.com:5000/server:2"
	if err := testimage.WriteFile(filepath.Join(dir, "a.tar"), testimage.WriteOCI, map[string]*testimage.Image{driver: image}); err != nil {
		t.Fatal(err)
	}
	if err := testimage.WriteFile(filepath.Join(dir, "b.tar"), testimage.WriteDocker,
		map[string]*testimage.Image{server: image}); err != nil {
		t.Fatal(err)
	}
	files, found, err := readImages(dir)
	if err != nil || len(files) != 2 || len(found) != 2 || found["driver"] != driver || found["server"] != server {
		t.Errorf("got the files %q and the images %q: %v", files, found, err)
	}
}

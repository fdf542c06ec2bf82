package project

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestInputs(t *testing.T) {
	dir := enter(t, map[string]string{
		"compose.yaml": `
services: {a: {image: a, label_file: ../labels, ports: !reset [], extends: {file: base/one.yaml, service: one}}}
---
include: [{path: ["${PART}/part.yaml"], env_file: ../variables}, {path: plain.yaml, project_directory: ../other}]`,
		".env":           "PART=part",
		"base/one.yaml":  "services: {one: {extends: {file: ../../two.yaml, service: two}}}",
		"../two.yaml":    "services: {two: {image: a}, unused: {extends: {file: two.yaml, service: two}}}",
		"part/part.yaml": "include: ['${HIDDEN}']",
		"../variables":   "HIDDEN=../../hidden.yaml",
		"../hidden.yaml": "services: {b: {image: a}}",
		"plain.yaml":     "services: {c: {image: a}}",
		"../other/.env":  "A=b",
		"../labels":      "a=b",
	})
	var got []string
	p := load(t, Options{})
	for _, file := range p.Inputs {
		got = append(got, strings.TrimPrefix(file, filepath.Dir(dir)+"/"))
	}
	want := strings.Fields(`My.App/.env My.App/base/one.yaml My.App/compose.yaml My.App/part/part.yaml My.App/plain.yaml
		hidden.yaml labels other/.env two.yaml variables`)
	if diff := cmp.Diff(want, got); diff != "" || p.Home != dir {
		t.Errorf("the home is %s, and the inputs are (-want +got):\n%s", p.Home, diff)
	}
}

func TestEnvFileCannotMoveTheHome(t *testing.T) {
	dir := enter(t, map[string]string{
		".env":                  "COMPOSE_FILE=../other/compose.yaml",
		"../other/compose.yaml": "services: {a: {image: a}}",
	})
	if p := load(t, Options{}); p.Home != dir {
		t.Errorf("the home is %s, want %s", p.Home, dir)
	}
	if p := load(t, Options{Files: []string{"../other/compose.yaml"}}); p.Home != p.WorkingDir || len(p.Inputs) > 0 {
		t.Errorf("with -f, the home is %s and the inputs are %q, want %s and none", p.Home, p.Inputs, p.WorkingDir)
	}
}

func TestIncludedFilesKeepTheirDirectories(t *testing.T) {
	dir := enter(t, map[string]string{
		"compose.yaml": "include: [a/one.yaml, {path: a/three.yaml, project_directory: '${HERE}/c'}]",
		"a/one.yaml":   "include: [b/two.yaml]\nservices: {one: {image: a, volumes: ['./x:/x', '${HERE}/fixed:/y']}}",
		"a/b/two.yaml": "services: {two: {image: a, volumes: [{type: bind, source: x, target: /x}]}}",
		"a/three.yaml": "include: [four.yaml]",
		"c/four.yaml":  "services: {four: {image: a, volumes: ['./x:/x', '${HERE}/c/x:/y']}}",
	})
	got := map[string]bool{}
	for name, path := range load(t, Options{Environ: []string{"HERE=" + dir}}).Paths {
		got[strings.TrimPrefix(name, dir)] = path.Relative
	}
	if diff := cmp.Diff(map[string]bool{"/a/x": true, "/fixed": false, "/a/b/x": true, "/c/x": true}, got); diff != "" {
		t.Errorf("the sources, and whether they are relative (-want +got):\n%s", diff)
	}
}

func TestIncludeCycleEnds(t *testing.T) {
	for _, text := range []string{"include: [compose.yaml]", "include: [{path: [empty.yaml, compose.yaml]}]"} {
		enter(t, map[string]string{"compose.yaml": text, "empty.yaml": ""})
		if _, err := Load(t.Context(), Options{}); err == nil || !strings.Contains(err.Error(), "cycle") {
			t.Errorf("%s: got %v, want an error about the cycle", text, err)
		}
	}
}

func TestSelfNamed(t *testing.T) {
	for _, c := range []struct {
		key, env, flag string
		want           bool
	}{
		{}, {key: "name: myapp"}, {key: "name: vault", flag: "vault"},
		{key: "name: vault", want: true}, {env: "COMPOSE_PROJECT_NAME=vault", want: true},
	} {
		enter(t, map[string]string{"compose.yaml": c.key + "\nservices: {a: {image: a}}", ".env": c.env})
		if got := load(t, Options{Name: c.flag}).SelfNamed; got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

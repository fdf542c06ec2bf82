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

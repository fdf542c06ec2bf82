package main

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestConfigFileIsMissing(t *testing.T) {
	cmd := command()
	cmd.SetArgs([]string{"--config", filepath.Join(t.TempDir(), "none.yaml")})
	if err := cmd.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), "read the configuration") {
		t.Errorf("got %v", err)
	}
}

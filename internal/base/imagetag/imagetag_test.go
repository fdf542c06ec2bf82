package imagetag

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestFind(t *testing.T) {
	tests := []struct {
		name, current, tags string
		want                Newer
	}{
		{"each step", "1.24.3", "1.24.2 1.24.4 1.24.10 1.25.0 1.26.1 2.0.0 3.1.0 latest", Newer{"1.24.10", "1.26.1", "3.1.0"}},
		{"up to date", "1.24.3", "1.24.3 1.24.2 1.9.9 0.99.0", Newer{}},
		{"suffix", "1.24.3-alpine", "1.24.5-alpine 1.24.6 1.24.7-slim 1.24.8-alpine3.19 1.24.9-alpine-slim", Newer{Patch: "1.24.5-alpine"}},
		{"no suffix", "1.24.3", "1.24.5-alpine", Newer{}},
		{"variant", "1.2.3-alpine3.19", "1.2.4-alpine3.19 1.2.5-alpine3.20 1.2.3-alpine3.21", Newer{Patch: "1.2.4-alpine3.19"}},
		{"database in the suffix", "2.1.0-pg16", "2.1.1-pg17 2.2.0-pg16", Newer{Minor: "2.2.0-pg16"}},
		{"runtime in the suffix", "2.1.0-jdk-17", "2.1.0-jdk-21", Newer{}},
		{"build counter", "4.6.0-r0-ls290", "4.6.0-r0-ls291 4.7.0-r0-ls300", Newer{Patch: "4.6.0-r0-ls291", Minor: "4.7.0-r0-ls300"}},
		{"revision", "16.2.0-debian-12-r5", "16.2.0-debian-12-r11 16.2.1-debian-13-r0", Newer{Patch: "16.2.0-debian-12-r11"}},
		{"bare revision", "1.2.3-1", "1.2.3-2", Newer{Patch: "1.2.3-2"}},
		{"prefix v", "v1.2.3", "1.2.9 v1.2.4", Newer{Patch: "v1.2.4"}},
		{"no prefix", "1.2.3", "v1.2.4 arm64-1.2.5 version-1.2.6", Newer{}},
		{"word as prefix", "version-v1.2", "version-v1.3 v1.4", Newer{Minor: "version-v1.3"}},
		{"one number", "16", "17 16.4 15", Newer{Major: "17"}},
		{"two numbers", "16.2", "16.4 16.4.1 17.0 17", Newer{Minor: "16.4", Major: "17.0"}},
		{"four numbers", "4.0.9.2421", "4.0.9.2500 4.0.10.2544 4.1.0.3", Newer{Patch: "4.0.10.2544", Minor: "4.1.0.3"}},
		{"later numbers start again", "1.2.150", "1.3.0", Newer{Minor: "1.3.0"}},
		{"dates among versions", "3", "20240101 240101 2024 4", Newer{Major: "4"}},
		{"dotted dates among versions", "4.6.0", "2021.11.10 4.6.20240101", Newer{}},
		{"build numbers among versions", "8", "731 10452", Newer{}},
		{"calendar versions", "2024.12.3", "2024.12.5 2025.1.0 20250101.1.0", Newer{Patch: "2024.12.5", Major: "2025.1.0"}},
		{"dates", "20240101", "20240301 202403011200", Newer{Major: "20240301"}},
		{"pre-releases", "1.2.3", "1.2.4-rc1 1.3.0-beta.1 1.3.0rc1 1.3.0b2 2.0.0-dev", Newer{}},
		{"from a pre-release", "1.2.3-rc1", "1.2.4-rc1 1.2.3-rc2", Newer{}},
		{"commits", "1.2.3-a1b2c3d", "1.2.4-a1b2c3d", Newer{}},
		{"no version", "latest", "1.2.3 stable", Newer{}},
		{"hostile tags", "1.2", "1.99999999999999999999999 1.3\x1b[2J 1.4/x 1." + strings.Repeat("0", 200) + "5", Newer{}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			tags := strings.Fields(tt.tags)
			if got := Find(tt.current, tags); got != tt.want {
				t.Errorf("Find(%q, %q) = %+v, want %+v", tt.current, tags, got, tt.want)
			}
			slices.Reverse(tags)
			if got := Find(tt.current, tags); got != tt.want {
				t.Errorf("Find(%q) of %q = %+v, want %+v", tt.current, tags, got, tt.want)
			}
		})
	}
}

func TestIsVersion(t *testing.T) {
	for tag, want := range map[string]bool{"1": true, "v1.2-alpine": true, "latest": false, "pg16": false, "3f9a2c1": false, "": false} {
		if got := IsVersion(tag); got != want {
			t.Errorf("IsVersion(%q) = %v, want %v", tag, got, want)
		}
	}
}

func TestSuccessorsAreLimited(t *testing.T) {
	tags := []string{"2.0.0"}
	for minor := range 50 {
		for patch := range 100 {
			tags = append(tags, fmt.Sprintf("1.%d.%d", minor, patch))
		}
	}
	all := Successors("1.0.0", tags)
	if got := all[Minor]; len(got) != MaxSuccessors || got[0] != "1.49.99" || got[MaxSuccessors-1] != "1.40.0" {
		t.Errorf("got %d minor steps, from %s to %s", len(got), got[0], got[len(got)-1])
	}
	if len(all[Patch]) != 99 || len(all[Major]) != 1 {
		t.Errorf("got %d patches and %d major steps, want 99 and 1", len(all[Patch]), len(all[Major]))
	}
}

package inplace

import (
	"os"
	"strings"
	"testing"
)

func TestLongMountTableIsReadInPart(t *testing.T) {
	line := func(root string) string { return "2 1 8:1 /" + root + " /mnt rw - ext4 /dev/sda1 rw\n" }
	medium := line(strings.Repeat("x", 32<<10))
	for _, c := range []struct {
		name, text string
		want       int
	}{
		{"many lines", strings.Repeat(medium, 2*maxTable/len(medium)), maxTable / len(medium)},
		{"a long line", line("a") + line(strings.Repeat("x", 1<<20)), 1},
	} {
		process := t.TempDir()
		if err := os.WriteFile(process+"/mountinfo", []byte(c.text), 0o644); err != nil {
			t.Fatal(err)
		}
		if table, hasEnded := mountsOf(process); len(table) != c.want || hasEnded {
			t.Errorf("%s: %d mounts and the end %v, want %d and false", c.name, len(table), hasEnded, c.want)
		}
	}
}

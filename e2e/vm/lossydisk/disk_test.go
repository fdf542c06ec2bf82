package main

import (
	"os"
	"path/filepath"
	"testing"
)

func newDisk(t *testing.T, content string) *disk {
	t.Helper()
	file, err := os.Create(filepath.Join(t.TempDir(), "disk"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { file.Close() })
	if _, err := file.WriteString(content); err != nil {
		t.Fatal(err)
	}
	return &disk{file: file, faults: file.Name() + ".faults"}
}

func TestPowerCut(t *testing.T) {
	for _, c := range []struct {
		name     string
		survives bool
		want     string
		lost     int
	}{
		{"the cache is lost", false, "aa....", 2},
		{"the cache was written back", true, "abbcc.", 0},
	} {
		t.Run(c.name, func(t *testing.T) {
			d := newDisk(t, "......")
			write := func(offset int64, data string) {
				t.Helper()
				if err := d.write(offset, []byte(data)); err != nil {
					t.Fatal(err)
				}
			}
			write(0, "aa")
			d.flush()
			write(1, "bbb")
			write(3, "cc")
			if lost, err := d.cutPower(func() bool { return c.survives }); err != nil || lost != c.lost {
				t.Errorf("cutPower = %d, %v, want %d", lost, err, c.lost)
			}
			if got, err := d.read(0, 6); err != nil || string(got) != c.want {
				t.Errorf("the disk has %q, %v, want %q", got, err, c.want)
			}
		})
	}
}

func TestFaults(t *testing.T) {
	d := newDisk(t, "......")
	if err := os.WriteFile(d.faults, []byte("2 2\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for offset, fails := range []bool{false, true, true, true, false} {
		if err := d.write(int64(offset), []byte("xx")); (err != nil) != fails {
			t.Errorf("write at %d: %v, want a failure: %v", offset, err, fails)
		}
		if _, err := d.read(int64(offset), 2); (err != nil) != fails {
			t.Errorf("read at %d: %v, want a failure: %v", offset, err, fails)
		}
	}
}

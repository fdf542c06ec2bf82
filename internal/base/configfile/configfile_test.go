package configfile_test

import (
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/spf13/pflag"

	"github.com/wherry-project/wherry/internal/base/configfile"
)

type settings struct {
	Name  string        `json:"name"`
	Ports []int         `json:"ports"`
	Names []string      `json:"names"`
	Wait  time.Duration `json:"wait"`
	Tries int           `json:"tries"`
}

// command returns the settings with their defaults, and flags that were parsed from args.
func command(t *testing.T, args ...string) (*settings, *pflag.FlagSet) {
	t.Helper()
	s := &settings{}
	f := pflag.NewFlagSet("program", pflag.ContinueOnError)
	f.StringVar(&s.Name, "name", "n", "")
	f.IntSliceVar(&s.Ports, "ports", []int{1}, "")
	f.StringSliceVar(&s.Names, "names", nil, "")
	f.DurationVar(&s.Wait, "wait", time.Second, "")
	f.IntVar(&s.Tries, "tries", 3, "")
	if err := f.Parse(args); err != nil {
		t.Fatal(err)
	}
	return s, f
}

func TestLoad(t *testing.T) {
	file := filepath.Join(t.TempDir(), "program.yaml")
	text := "name: of-the-file\nports: [7, 8]\nnames: [e, f, g]\nwait: 5\n"
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, tt := range []struct {
		name string
		args []string
		want settings
	}{
		{"file", nil, settings{"of-the-file", []int{7, 8}, []string{"e", "f", "g"}, 5, 3}},
		{
			"flags take precedence", []string{"--name=a", "--ports=2,3,4", "--names=b,c", "--names=d", "--wait=2s", "--tries=3"},
			settings{"a", []int{2, 3, 4}, []string{"b", "c", "d"}, 2 * time.Second, 3},
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			s, f := command(t, tt.args...)
			if err := configfile.Load(file, true, s, f); err != nil || !reflect.DeepEqual(*s, tt.want) {
				t.Errorf("%v: %+v, want %+v", err, *s, tt.want)
			}
		})
	}
}

func TestMissingFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "none.yaml")
	s, f := command(t, "--name=a")
	if err := configfile.Load(file, false, s, f); err != nil || s.Name != "a" || s.Tries != 3 {
		t.Errorf("%v: %+v", err, *s)
	}
	if err := configfile.Load(file, true, s, f); err == nil || !strings.Contains(err.Error(), "no such file") {
		t.Errorf("a required file: %v", err)
	}
}

func TestBadFile(t *testing.T) {
	for _, tt := range []struct{ text, want string }{
		{"colour: red", `unknown key "colour"; --help lists the keys`},
		{"tries: many", "tries"},
		{"- a: [", "program.yaml"},
	} {
		file := filepath.Join(t.TempDir(), "program.yaml")
		if err := os.WriteFile(file, []byte(tt.text), 0o600); err != nil {
			t.Fatal(err)
		}
		s, f := command(t)
		if err := configfile.Load(file, true, s, f); err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("%q: %v, want %q", tt.text, err, tt.want)
		}
	}
}

func TestCreate(t *testing.T) {
	file := filepath.Join(t.TempDir(), "etc", "program.yaml")
	s, _ := command(t, "--ports=2,3", "--tries=3")
	defaults, _ := command(t)
	defaults.Name = "" // it is always written
	if err := configfile.Create(file, s, defaults); err != nil {
		t.Fatal(err)
	}
	b, err := os.ReadFile(file)
	if _, keys, _ := strings.Cut(string(b), "\n"); err != nil || keys != "name: \"n\"\nports:\n- 2\n- 3\n" {
		t.Errorf("%v:\n%s", err, b)
	}
	if err := configfile.Create(file, defaults, s); err != nil {
		t.Fatal(err)
	}
	if after, err := os.ReadFile(file); err != nil || string(after) != string(b) {
		t.Errorf("%v: an existing file was replaced:\n%s", err, after)
	}
}

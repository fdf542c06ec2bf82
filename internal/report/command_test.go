package report

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/wherry-project/wherry/client/wherryv1"
)

func stepWith(machine, program string, parts ...*wherryv1.ArgumentPart) *wherryv1.Remedy {
	step := &wherryv1.RemedyStep{Machine: machine, Program: program, Args: []*wherryv1.RemedyArgument{{Parts: parts}}}
	return &wherryv1.Remedy{Steps: []*wherryv1.RemedyStep{step}, Command: "reboot"}
}

func namePart(text string) *wherryv1.ArgumentPart {
	return &wherryv1.ArgumentPart{Type: wherryv1.ArgumentPart_TYPE_NAME, Text: text}
}

func TestArgumentSurvivesBothShells(t *testing.T) {
	bin := t.TempDir()
	for name, script := range map[string]string{"ssh": `shift; exec /bin/sh -c "$*"`, "show": `printf '<%s>' "$@"`} {
		if err := os.WriteFile(filepath.Join(bin, name), []byte(script), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	texts := []string{"", "a b", "$(show x)", "`show x`", `';show x;'`, `";show x;"`, `\';show x #`, "~", "/*", "a|b&c>d", "ä"}
	for _, text := range texts {
		for _, machine := range []string{"", "n1"} {
			line := Command(stepWith(machine, "show", namePart(text)))
			cmd := exec.Command("/bin/sh", "-c", line)
			cmd.Dir = bin
			cmd.Env = []string{"PATH=" + bin}
			if out, err := cmd.CombinedOutput(); err != nil || string(out) != "<"+text+">" {
				t.Errorf("%s prints %q (%v), want <%s>", line, out, err, text)
			}
		}
	}
}

func TestUnsafeStepIsWithheld(t *testing.T) {
	tests := []struct {
		name   string
		remedy *wherryv1.Remedy
	}{
		{"line break", stepWith("", "wherry", namePart("a\nreboot"))},
		{"escape sequence", stepWith("", "wherry", namePart("a\x1b[2K"))},
		{"change of direction", stepWith("", "wherry", namePart("a\u202eb"))},
		{"invalid UTF-8", stepWith("", "wherry", namePart("a\x9b"))},
		{"name as an option", stepWith("", "wherry", namePart("--all"))},
		{"option after an empty part", stepWith("", "wherry", namePart(""), namePart("--all"))},
		{"option of an unknown type", stepWith("", "wherry", &wherryv1.ArgumentPart{Type: 99, Text: "--all"})},
		{"machine as an option", stepWith("-oProxyCommand", "df")},
		{"machine with a command", stepWith("n1;reboot", "df")},
		{"program as an option of ssh", stepWith("n1", "-oProxyCommand")},
		{"program as an assignment", stepWith("", "PATH=.")},
		{"no program", stepWith("", "")},
	}
	for _, tt := range tests {
		if got := Command(tt.remedy); got != unsafeCommand {
			t.Errorf("%s: the command is %q, want %q", tt.name, got, unsafeCommand)
		}
	}
}

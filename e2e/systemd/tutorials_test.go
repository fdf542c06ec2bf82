package systemd

import (
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/e2e/harness"
	"github.com/wherry-project/wherry/internal/testkit/testimage"
)

var (
	codeBlock = regexp.MustCompile("(?s)```(\\w*)\n(.*?)```")
	prompt    = regexp.MustCompile(`^(?:h(\d))?\$ (.*)`)
	joinToken = regexp.MustCompile(`wherry1\.\S+`)
	// onHosts replaces the names and addresses of the tutorials' machines, as a reader would.
	onHosts = strings.NewReplacer("c1", "h1", "c2", "h2", "c3", "h3",
		"192.168.1.10", "10.97.0.1", "192.168.1.11", "10.97.0.2", "192.168.1.12", "10.97.0.3")
)

// tutorialStep is a command of a tutorial.
type tutorialStep struct {
	host    int // from 0
	command string
	output  string // as printed below the command
}

// TestTutorials types each page of docs/tutorials on new machines, as an ordinary user, and compares the output.
func TestTutorials(t *testing.T) {
	if os.Getenv("WHERRY_TUTORIALS") == "" {
		t.Skip("`make suite NAME=tutorials` runs this test")
	}
	const pages = "../../docs/tutorials"
	dir := t.TempDir()
	shareDownloads(t, filepath.Join(dir, "share"))
	for _, page := range harness.Must(os.ReadDir(pages))(t) {
		t.Run(page.Name(), func(t *testing.T) {
			text := harness.Must(os.ReadFile(filepath.Join(pages, page.Name())))(t)
			follow(t, dir, parseTutorial(t, onHosts.Replace(string(text))))
		})
	}
}

// shareDownloads writes the package, the archive of the API, and the images: the hosts reach no registry.
func shareDownloads(t *testing.T, dir string) {
	const script = "../../scripts/package.sh"
	env := []string{"COMPRESSION=none", "VERSION=v0.1.0"}
	harness.Must(command(t, env, script, os.Getenv("WHERRY_BIN"), dir, "deb"))(t)
	harness.Must(command(t, env, script, "../..", dir, "api"))(t)
	busybox := harness.Must(testimage.Busybox())(t)
	images := map[string]*testimage.Image{"busybox:latest": busybox, "busybox:1": busybox}
	if err := testimage.WriteFile(filepath.Join(dir, "images.tar"), testimage.WriteDocker, images); err != nil {
		t.Fatal(err)
	}
}

// parseTutorial returns a page's commands. Each block without commands becomes a command that saves the block as a file.
func parseTutorial(t *testing.T, page string) (steps []tutorialStep) {
	for _, block := range codeBlock.FindAllStringSubmatch(page, -1) {
		language := block[1]
		text := block[2]
		first, _, _ := strings.Cut(text, "\n")
		if file, isFile := strings.CutPrefix(first, "# "); isFile {
			save := fmt.Sprintf("base64 -d >%s <<<%s", file, base64.StdEncoding.EncodeToString([]byte(text)))
			steps = append(steps, tutorialStep{command: save})
			continue
		}
		if language != "console" || !prompt.MatchString(first) {
			t.Fatalf("a block must begin with a prompt, or with a comment that names its file:\n%s", text)
		}
		for line := range strings.Lines(text) {
			switch typed := prompt.FindStringSubmatch(line); {
			case typed == nil:
				steps[len(steps)-1].output += line
			case typed[1] == "":
				steps = append(steps, tutorialStep{command: typed[2]})
			default:
				steps = append(steps, tutorialStep{host: int(typed[1][0] - '1'), command: typed[2]})
			}
		}
	}
	if len(steps) == 0 {
		t.Fatal("the page has no commands")
	}
	return steps
}

// follow runs each step once. A tutorial that needs to wait must print a command that waits.
func follow(t *testing.T, dir string, steps []tutorialStep) {
	count := 0
	for _, step := range steps {
		count = max(count, step.host+1)
	}
	hosts := startHosts(t, dir, os.Getenv("WHERRY_HOST_ROOT"), count)
	for _, h := range hosts {
		h.booted()
		h.run(`useradd -m -s /bin/bash ann; echo 'ann ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/ann
			install -o ann /mnt/wherry* ~ann; install -o ann /dev/null ~ann/.session`)
	}
	var token string
	for _, step := range steps {
		h := hosts[step.host]
		out := h.types(strings.ReplaceAll(step.command, "wherry1.…", token))
		t.Logf("%s$ %.130s\n%s", h.name, step.command, out)
		if !isAsPrinted(incidental.ReplaceAllString(out+"\n", ""), step.output) {
			t.Errorf("the page shows this output instead:\n%s", step.output)
		}
		if printed := joinToken.FindString(out); printed != "" {
			token = printed
		}
		if strings.Contains(out, "is Ready at") {
			hosts[0].run("wherry image import /mnt/images.tar --node " + h.name)
		}
	}
}

// types runs a command as the user ann, with the directory and the variables that the previous command has left.
func (h host) types(line string) string {
	h.t.Helper()
	script := ". ~/.session; cd \"$PWD\"\n" + line + " || exit\nexport -p >~/.session"
	out, err := command(h.t, nil, "./hosts.sh", "exec", h.dir, h.name, "runuser", "-l", "ann", "-c", script)
	if line == "sudo poweroff" {
		return "" // the shutdown may kill the shell
	}
	if err != nil {
		h.t.Fatal(err)
	}
	return out
}

// isAsPrinted reports whether a command's output is what a page shows, apart from spacing. "…" stands for any text in its
// line, and for any lines if it stands alone.
func isAsPrinted(output, printed string) bool {
	pattern := "^"
	for line := range strings.Lines(withoutSpacing(printed)) {
		if line == "…\n" {
			pattern += `(.*\n)*`
		} else {
			pattern += strings.ReplaceAll(regexp.QuoteMeta(line), "…", ".*")
		}
	}
	return regexp.MustCompile(pattern + "$").MatchString(withoutSpacing(output))
}

// withoutSpacing removes empty lines, and leaves one space between words.
func withoutSpacing(text string) (plain string) {
	for line := range strings.Lines(text) {
		if words := strings.Fields(line); len(words) > 0 {
			plain += strings.Join(words, " ") + "\n"
		}
	}
	return plain
}

func TestIsAsPrinted(t *testing.T) {
	for _, c := range []struct {
		name, output, printed string
		want                  bool
	}{
		{"other spacing", " a  b\n\nc", "a b\nc\n", true},
		{"omitted lines", "a\nb\nc", "…\nc\n…\n", true},
		{"omitted text", "web-x7 runs", "web-… runs\n", true},
		{"omitted text ends with its line", "web-x7\nerror", "web-…\n", false},
		{"output that the page lacks", "Warning", "", false},
		{"other order", "b\na", "…\na\nb\n…\n", false},
	} {
		if got := isAsPrinted(c.output, c.printed); got != c.want {
			t.Errorf("%s: isAsPrinted(%q, %q) = %t, want %t", c.name, c.output, c.printed, got, c.want)
		}
	}
}

package cli

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/wherry-project/wherry/internal/pki"
	"github.com/wherry-project/wherry/internal/setup"
)

func testMachineCommand(stdin string) (*machineCommand, *strings.Builder) {
	c, out := testConsole(stdin)
	return &machineCommand{session: &session{console: c}, passphraseFile: new(string)}, out
}

func TestJoinToken(t *testing.T) {
	ca, err := pki.NewAuthority("test", time.Now())
	checkError(t, err, "")
	token, err := pki.NewToken(ca.Hash())
	checkError(t, err, "")
	file := write(t, filepath.Join(t.TempDir(), "token"), token.String())
	for _, tt := range []struct{ name, file, stdin, err string }{
		{name: "the first line of standard input", file: "-", stdin: token.String() + "\nmore\n"},
		{name: "a file without a line break", file: file, stdin: "ignored"},
		{name: "an empty line", file: "-", stdin: " \n", err: "the join token is missing"},
		{name: "a missing file", file: file + ".none", err: "read the join token"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m, _ := testMachineCommand(tt.stdin)
			got, err := m.joinToken(tt.file)
			checkError(t, err, tt.err)
			if err == nil {
				checkEqual(t, "token", got.String(), token.String())
			}
		})
	}
}

func TestRestoreOptions(t *testing.T) {
	passphrase := write(t, filepath.Join(t.TempDir(), "passphrase"), "secret\n")
	for _, tt := range []struct {
		name, restore, at, passphraseFile string
		want                              setup.Options
		err                               string
	}{
		{name: "a new cluster"},
		{name: "--at alone must not create a new cluster", at: "2030-01-02", err: "need --restore"},
		{name: "nor --passphrase-file", passphraseFile: passphrase, err: "need --restore"},
		{name: "a restore", restore: "/usb", at: "2030-01-02", passphraseFile: passphrase, want: setup.Options{
			Restore:    []string{"--repository=/usb", "--credentials-file=", "--at=2030-01-02"},
			Passphrase: "secret",
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m, _ := testMachineCommand("")
			m.restore = tt.restore
			m.at = tt.at
			m.passphraseFile = &tt.passphraseFile
			var got setup.Options
			checkError(t, m.addRestore(t.Context(), &got), tt.err)
			checkEqual(t, "options", got, tt.want)
		})
	}
}

func TestInvitation(t *testing.T) {
	t.Setenv("SUDO_USER", "alice")
	for _, tt := range []struct{ name, inUse, want string }{
		{"the new kubeconfig is in use", "/etc/admin", "\n  sudo wherry get nodes\n"},
		{"another takes precedence", "", "\n  sudo wherry --kubeconfig /etc/admin get nodes\n"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			m, out := testMachineCommand("")
			m.printInvitation(setup.Invitation{Address: "c1:7443", Token: "T", Kubeconfig: "/etc/admin"}, tt.inUse)
			for _, want := range []string{"\n  sudo wherry cluster join c1:7443 <<<T\n", tt.want} {
				if !strings.Contains(out.String(), want) {
					t.Errorf("the output lacks %q:\n%s", want, out)
				}
			}
		})
	}
}

package restic

import (
	"errors"
	"strings"
	"testing"

	"github.com/wherry-project/wherry/internal/backup/sandbox"
)

func TestExplain(t *testing.T) {
	exit := func(code int, stderr string) error {
		return &sandbox.ExitError{Program: "restic", Code: code, Stderr: stderr}
	}
	causes := []error{ErrMissing, ErrPassword, ErrLocked, ErrFull, ErrUnfinished, ErrIncomplete}
	for _, c := range []struct {
		name string
		err  error
		// cause is nil for an error that callers must not take for one of the causes.
		cause error
		text  string
	}{
		{
			"a wrong password", exit(1, "Fatal: wrong password or no key found"), ErrPassword,
			"wrong passphrase",
		},
		{"a lock", exit(1, "repository is already locked by PID 1"), ErrLocked, "another restic"},
		{"unreadable files", exit(3, "error: open /data/quota"), ErrIncomplete, "/data/quota"},
		{
			"a key of another repository", exit(1, "Fatal: config or key 12ab is damaged"), ErrUnfinished,
			"is damaged",
		},
		{"a full SFTP server", exit(1, `Save(<data/1>): Write: sftp: "Failure"`), ErrFull, "sftp"},
		{
			"no space for a lock", exit(1, "unable to create lock:\nno space left on device"), ErrFull,
			"a few megabytes",
		},
		{
			"a full directory", &abortError{"the directory", "no space left on device"}, ErrFull,
			"the directory",
		},
		{
			"no repository",
			exit(1, "unable to open config file: <config/> does not exist\nIs there a repository at\nrest:me:secret@nas"),
			ErrMissing, "is its disk mounted?",
		},
		{
			"a refusal is not a missing repository",
			exit(1, "unable to open config file: 401\nIs there a repository at\nrest:me:secret@nas"),
			nil, "401",
		},
		{
			"a missing pack is not a missing repository", exit(1, "Load(<data/1>): file does not exist"), nil,
			"data/1",
		},
		{"too little memory", exit(2, "fatal error: runtime: out of memory"), nil, "backup-memory-limit"},
		{
			"an error that is not restic's", errors.New("create the sandbox: no space left on device"), nil,
			"sandbox",
		},
	} {
		got := Repository{Location: Location{Address: "/mnt"}, Name: "cluster"}.explain(c.err)
		for _, cause := range causes {
			want := errors.Is(c.cause, cause)
			if is := errors.Is(got, cause); is != want {
				t.Errorf("%s: %q is %q: %v, want %v", c.name, got, cause, is, want)
			}
		}
		if text := got.Error(); !strings.Contains(text, c.text) || strings.Contains(text, "secret") {
			t.Errorf("%s: got %q, want %q and no secret", c.name, text, c.text)
		}
	}
}

func TestCondenser(t *testing.T) {
	const (
		save = "Save(<data/1>) returned error, retrying after 1.5s: full\n"
		open = "Stat(<config/>) returned error, retrying after 9s: connection refused\n"
	)
	for _, c := range []struct {
		name, messages, want string
		givesUp              bool
	}{
		{name: "plain text", messages: "Fatal: why\n", want: "Fatal: why\n"},
		{name: "a stack trace", messages: "why\nmain.main\n\tmain.go:1\nruntime.goexit\n", want: "why\n"},
		{name: "JSON", messages: `{"message":"Fatal"}` + "\n", want: "Fatal\n"},
		{name: "retries of a write", messages: strings.Repeat(save, 9), want: "Save(<data/1>): full\n"},
		{
			name: "a few retries to open", messages: strings.Repeat(open, 3),
			want: "Stat(<config/>): connection refused\n",
		},
		{
			name: "many retries to open", messages: strings.Repeat(open, 4),
			want: "Stat(<config/>): connection refused\n", givesUp: true,
		},
	} {
		var cause error
		short := &condenser{giveUp: func(err error) { cause = err }}
		var got string
		for line := range strings.Lines(c.messages) {
			got += short.filter(line)
		}
		if got != c.want || (cause != nil) != c.givesUp {
			t.Errorf("%s: got %q and the cause %v, want %q and a cause: %v",
				c.name, got, cause, c.want, c.givesUp)
		}
	}
}

package restic

import (
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"strings"

	"github.com/wherry-project/wherry/internal/backup/sandbox"
)

// The causes that callers distinguish. Version 0.14 has one exit code for all of them, so this file
// recognizes them by restic's messages.
var (
	ErrMissing  = errors.New("the repository is missing")
	ErrPassword = errors.New("wrong passphrase")
	ErrLocked   = errors.New("another restic has locked the repository, or was killed less than 30 minutes ago")
	ErrFull     = errors.New("no space left")
	// ErrUnfinished means that the creation of the repository was cut off, or that its first files are
	// damaged.
	ErrUnfinished = errors.New("the repository is unusable")
	// ErrIncomplete comes with a snapshot that lacks files, because they vanished or could not be read.
	ErrIncomplete = errors.New("files are missing, because they could not be read or their paths exceed 4096 bytes")
)

// exitIncomplete is restic's exit code for ErrIncomplete.
const exitIncomplete = 3

// The patterns of messages. They are compiled when needed, because most daemons never run restic.
const (
	saysOutOfMemory = `fatal error: .*(out of memory|cannot allocate)|pthread_create failed`
	saysPassword    = `wrong password or no key`
	saysUnfinished  = `config or key .* is damaged|config cannot be loaded: ciphertext`
	saysLocked      = `repository is already locked`
	// SFTP has no code for a full disk.
	saysFull    = `no space left|quota|insufficient storage|storage.*full|Write: sftp: "Failure"`
	saysNoLock  = `unable to create lock`
	saysMissing = `(specified key|specified bucket|file|config/>|repository) does not exist`
)

// abortError is a message of restic or of a directory's server, because of which restic was ended early.
type abortError struct{ source, message string }

// Error implements error.
func (e *abortError) Error() string { return e.source + ": " + e.message }

// explain gives an error of sandbox.Run its cause.
func (r Repository) explain(err error) error {
	if abort, ok := errors.AsType[*abortError](err); ok {
		return r.classify(err, abort.message)
	}
	exit, ok := errors.AsType[*sandbox.ExitError](err)
	if !ok {
		return err
	}
	// That question is followed by the address, which may contain a password.
	exit.Stderr, _, _ = strings.Cut(exit.Stderr, "Is there a repository at")
	if exit.Code == exitIncomplete {
		return fmt.Errorf("%w: %w", ErrIncomplete, err)
	}
	return r.classify(err, exit.Stderr)
}

// classify returns the error that restic's messages describe, or else err.
func (r Repository) classify(err error, messages string) error {
	oneLine := strings.Join(strings.Fields(messages), " ")
	says := func(pattern string) bool { return regexp.MustCompile("(?i)" + pattern).MatchString(oneLine) }
	switch {
	case says(saysOutOfMemory):
		return errors.New("restic needs more memory: raise the setting backup-memory-limit")
	case says(saysPassword):
		return ErrPassword
	case says(saysUnfinished):
		return fmt.Errorf("%w: %w", ErrUnfinished, err)
	case says(saysLocked):
		return ErrLocked
	case says(saysFull) && says(saysNoLock):
		return fmt.Errorf("%w at %s, not even to remove backups: free a few megabytes there",
			ErrFull, r.Location.Address)
	case says(saysFull):
		return fmt.Errorf("%w: %w", ErrFull, err)
	case says(saysMissing) && says("config"):
		return fmt.Errorf("%w: %s has no %s; is its disk mounted?", ErrMissing, r.Location.Address, r.Name)
	default:
		return err
	}
}

// maxRetries is how often restic may retry to open a repository. Newer versions would go on for 15 minutes.
const maxRetries = 4

// condenser removes stack traces, JSON and repetitions from the messages of one restic.
type condenser struct {
	// giveUp is called if the repository cannot be opened.
	giveUp  func(error)
	retries int
}

// filter implements sandbox.Command.Filter.
func (c *condenser) filter(line string) string {
	for _, trace := range []string{"\t", "github.com/", "main.", "runtime."} {
		if strings.HasPrefix(line, trace) {
			return ""
		}
	}
	var structured struct{ Message string }
	if err := json.Unmarshal([]byte(line), &structured); err == nil && structured.Message != "" {
		return structured.Message + "\n"
	}
	operation, rest, isRetry := strings.Cut(line, " returned error, retrying after ")
	if !isRetry {
		return line
	}
	_, cause, _ := strings.Cut(rest, ": ")
	line = operation + ": " + cause
	c.retries++
	if c.retries >= maxRetries && strings.Contains(line, "<config/") {
		c.giveUp(&abortError{source: "restic", message: fmt.Sprintf("%.400s", strings.TrimSpace(line))})
	}
	if c.retries > 1 {
		return ""
	}
	return line
}
